"""What a task sees is what the script held when it was submitted."""

import sys

import hustings as hs

FEE = 0
RATES = {"fr": 1.1}
table = [0] * 10_000


def rate():
    return RATES["fr"]


class Tariff:
    base = 1

    def extra(self):
        return 0


@hs.task
def price(x):
    return round(x * rate() + FEE + Tariff.base + Tariff().extra())


def first():
    return table[0]


class Order:
    last = 0

    def __init__(self, n):
        self.n = n
        Order.last = n


def make(n):
    return Order(n)


def seen(x, seen=RATES):
    return len(seen) + x


class Parser:
    def __init__(self):
        self.errors = []

    def parse(self, line):
        if not line.isdigit():
            self.errors.append(line)
        return self.errors


session = None


def connect():
    global session
    session = session or object()
    return id(session)


def check_changes(c):
    """Functions, constants, classes, and what is inside of them."""
    global rate, FEE, Tariff, table
    old = rate, FEE, Tariff

    def ask():
        return price.options(run_in=c._options["run_in"]).submit(100).result(60)

    assert ask() == 111

    def rate():
        return 1.2

    assert ask() == 121, "a function"
    FEE = 5
    assert ask() == 126, "a constant"

    class Tariff:
        base = 2

        def extra(self):
            return 0

    assert ask() == 127, "a class"
    Tariff.base = 3
    Tariff.extra = lambda self: 10
    assert ask() == 138, "what a class holds"
    rate, FEE, Tariff = old
    RATES["fr"] = 2
    assert ask() == 201, "what a dictionary holds"
    RATES["fr"] = 1.1
    futures = []
    for FEE in range(5):  # noqa: B007
        futures.append(c.submit(price, 100))
    assert [f.result(60) for f in futures] == [111, 112, 113, 114, 115]
    FEE = 0
    assert c.submit(first).result(60) == 0
    table[0] = 7
    assert list(c.map(lambda _: first(), range(2))) == [7, 7], "what a large object holds, for map"
    table = [1, *table]
    assert c.submit(first).result(60) == 1
    table = [0] * 10_000


def check_state(c):
    """Each call has its arguments, its object and its variables for itself."""
    parser, held = Parser(), []

    def keep(x):
        held.append(x)
        return len(held)

    lines = ["oops", "12", "13"]
    assert [c.submit(parser.parse, line).result(60) for line in lines] == [["oops"], [], []]
    assert list(c.map(parser.parse, lines)) == [["oops"], [], []]
    assert list(c.map(keep, range(3))) == [1, 1, 1]
    held.append(0)
    assert c.submit(keep, 0).result(60) == 2
    before = Order(5)
    order = c.submit(make, 2).result(60)
    assert (type(order), order.n, type(before)) == (Order, 2, Order)


if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as cluster:
        for way in ("process", "thread"):
            check_changes(cluster.options(run_in=way))
            check_state(cluster.options(run_in=way))
        assert Order.last == 5, "reading a result changes nothing here"
        one = cluster.options(labels={"only": "n1"})
        assert len({one.submit(connect).result(60) for _ in range(8)}) <= 2, "globals live on"
    print("fine")
