"""The cache tells frames with different list columns apart, and knows equal polars frames."""

import pandas
import polars
import pyarrow

import hustings as hs


@hs.task(cache=True)
def first(frame):
    return frame["ids"][0]


if __name__ == "__main__":
    wrong = []
    with hs.Cluster.local(1, slots=1):
        for number in (2**60, 2**60 + 1):
            frame = pyarrow.table({"ids": [[number], [None]]}).to_pandas(
                types_mapper=pandas.ArrowDtype
            )
            if (got := first.submit(frame).result(timeout=40)) != [number]:
                wrong.append(f"the call for {number} returned {got}")
        for frame in (
            polars.DataFrame({"ids": [2, None]}),
            polars.DataFrame({"ids": [1, None]}) + 1,
        ):
            (future := first.submit(frame)).result(timeout=40)
        if future.attempt:
            wrong.append("an equal polars frame was computed again")
    assert not wrong, "; ".join(wrong)
