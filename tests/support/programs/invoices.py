"""Exceptions of one's own, with arguments of their own."""

from concurrent.futures import ProcessPoolExecutor


class InvoiceError(Exception):
    def __init__(self, number, reason):
        super().__init__(f"invoice {number}: {reason}")
        self.number, self.reason = number, reason

    def __reduce__(self):  # a process pool needs it
        return type(self), (self.number, self.reason)


def check(number):
    if number % 3 == 0:
        raise InvoiceError(number, "no address") from KeyError("address")
    return number


def main():
    with ProcessPoolExecutor() as executor:
        for future in [executor.submit(check, n) for n in range(1, 5)]:
            try:
                print(future.result())
            except InvoiceError as error:
                print(error, error.number, error.reason)


if __name__ == "__main__":
    main()
