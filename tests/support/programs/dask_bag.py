"""Records that are filtered and counted."""

import dask
import dask.bag

PEOPLE = [
    {"name": f"p{i}", "age": 20 + i % 7, "city": "Rome" if i % 3 else "Oslo"} for i in range(60)
]


def is_old(person):
    return person["age"] > 22


def city_of(person):
    return person["city"]


def main():
    bag = dask.bag.from_sequence(PEOPLE, npartitions=3).filter(is_old).map(city_of).frequencies()
    print(sorted(bag.compute(scheduler="processes")))


if __name__ == "__main__":
    main()
