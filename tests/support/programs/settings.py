"""What the script sets before it starts counts in every process."""

import multiprocessing
from concurrent.futures import ProcessPoolExecutor

SETTINGS = {"currency": "EUR"}
RATE = 1.0


class Format:
    digits = 0


def show(amount):
    return f"{amount * RATE:.{Format.digits}f} {SETTINGS['currency']}"


def main():
    global RATE
    RATE, Format.digits, SETTINGS["currency"] = 1.25, 2, "USD"
    with ProcessPoolExecutor() as executor:
        print(list(executor.map(show, [1, 2, 10])))


if __name__ == "__main__":
    # Only forked processes see the settings, and since Python 3.14 a pool does not fork by default.
    multiprocessing.set_start_method("fork")
    main()
