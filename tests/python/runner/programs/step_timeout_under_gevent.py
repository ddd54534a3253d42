"""A step ends at its timeout also if its module has patched the standard library with
gevent."""

from gevent import monkey

monkey.patch_all()

import time  # noqa: E402

import hustings as hs  # noqa: E402


def hang():
    time.sleep(8)
    return "the step ran for 8 s with a timeout of 1 s"


@hs.workflow
def order():
    try:
        return hs.get_context().options(timeout=1).step(hang)
    except hs.TaskTimeoutError:
        return "timed out"


if __name__ == "__main__":
    with hs.Cluster.local(1, slots=1):
        outcome = order.submit().result(timeout=25)
    assert outcome == "timed out", outcome
