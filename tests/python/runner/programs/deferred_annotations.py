"""On Python 3.14 and later, annotations that only a type checker can resolve break no step,
per_runner function, cache or callback."""

import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING

import hustings as hs

assert sys.version_info >= (3, 14), "this case needs Python 3.14"
if TYPE_CHECKING:
    from decimal import Decimal


@dataclass
class Order:
    discount: Decimal | None = None


def price(order, rate: Decimal | None = None):
    return 5


@hs.per_runner
def tax() -> Decimal | int:
    return 2


@hs.workflow
def buy():
    return hs.get_context().step(price, order=1)


def job(lead) -> Decimal | None:
    pass


if __name__ == "__main__":
    failed = []
    with hs.Cluster.local(1, slots=1) as cluster:
        for name, use in {
            "step": lambda: buy.submit().result(timeout=30),
            "per_runner": lambda: cluster.submit(lambda: tax()).result(timeout=30),
            "cache": lambda: cluster.options(cache=True).submit(price, Order()).result(timeout=30),
            "on_elected": lambda: hs.Node("a", slots=0).on_elected(job),
        }.items():
            try:
                use()
            except Exception as error:
                failed.append(f"{name} ({type(error).__name__})")
    assert not failed, f"failed: {', '.join(failed)}"
