"""Results as they come, by the future they belong to."""

import concurrent.futures
from concurrent.futures import ProcessPoolExecutor

PAGES = {"home": "a b c", "news": "d e", "gone": None}


def load(name):
    if PAGES[name] is None:
        raise LookupError(f"no page {name!r}")
    return len(PAGES[name].split())


def main():
    lines = []
    with ProcessPoolExecutor() as executor:
        names = {executor.submit(load, name): name for name in PAGES}
        for future in concurrent.futures.as_completed(names):
            try:
                lines.append(f"{names[future]} has {future.result()} words")
            except LookupError as error:
                lines.append(f"{names[future]} raised {error!r}")
    print(*sorted(lines), sep="\n")


if __name__ == "__main__":
    main()
