"""Arrow's chunks and slices are pickled at their own size."""

from __future__ import annotations

import pickle

import pytest

import hustings as hs
from hustings._serialization import attempts, codec

pa = pytest.importorskip("pyarrow")

ROWS = 20_000
NUMBERS = pa.array(range(ROWS))
TEXTS = pa.array(None if n % 7 == 0 else f"a text that is long: {n}" for n in range(ROWS))
VIEWS = TEXTS.cast(pa.string_view())
OFFSETS = pa.array(range(ROWS + 1), pa.int32())
COLUMNS = {
    "numbers": NUMBERS,
    "texts": TEXTS,
    "views": VIEWS,
    "views in lists": pa.ListArray.from_arrays(OFFSETS, VIEWS),
    "views in maps": pa.MapArray.from_arrays(OFFSETS, NUMBERS, VIEWS),
    "views in structs in arrays": pa.FixedSizeListArray.from_arrays(
        pa.StructArray.from_arrays([NUMBERS, VIEWS], ["n", "t"]), 1
    ),
    "lists": pa.array([n, n] for n in range(ROWS)),
    "structs": pa.StructArray.from_arrays([NUMBERS, TEXTS], ["n", "t"]),
    "extension": pa.array([bytes(16)] * ROWS, pa.uuid()),
}
TABLE = pa.table(COLUMNS)
ENCODINGS = {
    "result": attempts.pickle_value,
    "argument": lambda value: codec.encode_pickle((value,), {})[0],
}


def in_chunks(array):
    return pa.chunked_array(array.slice(at, 1000) for at in range(0, len(array), 1000))


@pytest.mark.parametrize("encode", ENCODINGS.values(), ids=ENCODINGS)
@pytest.mark.parametrize("whole", [*COLUMNS.values(), TABLE, TABLE.to_batches()[0]])
def test_a_slice_travels_without_the_rest(encode, whole):
    part = whole.slice(ROWS // 2 + 3, ROWS // 10)
    body = encode({"nested": [part]})
    assert len(body) < len(pickle.dumps(whole, 5)) / 7
    assert b"hustings" not in body, "any release must read it"
    assert pickle.loads(body) in ({"nested": [part]}, (({"nested": [part]},), {}))


@pytest.mark.parametrize("whole", [*COLUMNS.values(), TEXTS.dictionary_encode()])
def test_chunks_of_one_buffer_take_its_size(whole):
    body = attempts.pickle_value(in_chunks(whole))
    assert len(body) < 1.2 * len(pickle.dumps(whole, 5))
    assert pickle.loads(body).equals(in_chunks(whole))
    assert pickle.loads(body).num_chunks == ROWS // 1000


@pytest.mark.slow
def test_put_repeated_arguments_and_results_stay_below_a_limit_that_the_whole_exceeds():
    part = pa.table({"x": pa.repeat(1, 2 << 20)}).slice(5, 200_000)
    small = part.slice(0, 20_000)
    config = hs.Config.ci(limits=hs.Limits(blob_bytes=4 << 20))
    with hs.Cluster.local(1, slots=1, config=config) as cluster:
        for value in (cluster.put(part), part, small, small, small):
            assert cluster.submit(lambda x: x.slice(0, 9), value).result(60) == part.slice(0, 9)
        made = cluster.submit(lambda: pa.repeat(1, 2 << 20).slice(0, 200_000))
        assert len(made.result(60)) == 200_000
