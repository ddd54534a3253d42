"""One call and its result."""

from concurrent.futures import ProcessPoolExecutor

NUMBERS = (323, 1235)


def main():
    with ProcessPoolExecutor(max_workers=1) as executor:
        future = executor.submit(pow, *NUMBERS)
        print(len(str(future.result())), future.done(), future.exception())


if __name__ == "__main__":
    main()
