"""Data classes in, data classes out, in order and sorted."""

import dataclasses
from concurrent.futures import ProcessPoolExecutor


@dataclasses.dataclass(order=True)
class Item:
    price: float
    name: str = dataclasses.field(compare=False)
    tags: list = dataclasses.field(default_factory=list, compare=False)


def discount(item, percent=10):
    return dataclasses.replace(item, price=item.price * (100 - percent) / 100, tags=["sale"])


def main():
    items = [Item(30.0, "lamp"), Item(10.0, "pen", ["blue"]), Item(20.0, "book")]
    with ProcessPoolExecutor() as executor:
        cheaper = list(executor.map(discount, items))
    print(*sorted(cheaper), items[1].tags, all(type(item) is Item for item in cheaper), sep="\n")


if __name__ == "__main__":
    main()
