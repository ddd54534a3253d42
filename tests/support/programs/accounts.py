"""Objects with methods that change them."""

from concurrent.futures import ProcessPoolExecutor


class Account:
    def __init__(self, owner, balance):
        self.owner, self.balance = owner, balance

    def after(self, payments):
        for payment in payments:
            self.balance += payment
        return self

    def __repr__(self):
        return f"{self.owner}: {self.balance}"


def main():
    account = Account("Ada", 10)
    with ProcessPoolExecutor() as executor:
        print([executor.submit(account.after, [x, -1]).result() for x in range(3)], account)


if __name__ == "__main__":
    main()
