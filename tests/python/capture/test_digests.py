"""Stored digests never change, and stable ones are equal exactly for equal values."""

import json
import re
import subprocess
import sys
from importlib.metadata import version

import pytest

from digest_values import LAMBDAS, LIBRARIES, STANDARD, evaluate
from harness import ROOT, SUPPORT
from hustings._inspect.digests.released import arguments, by_value, digest, layout
from hustings._inspect.digests.stable import Digester
from hustings._runner.stored_steps.calls import of_step
from hustings._serialization.caching.contents import Code, content_digest, content_digests
from hustings._serialization.state.values import Summary

RELEASED = json.loads((ROOT / "tests/stored/digests-0262f728.json").read_text())
STABLE = json.loads((ROOT / "tests/stored/digests-level-14.json").read_text())
OF_GLOBALS = json.loads((ROOT / "tests/stored/digests-of-globals.json").read_text())
ALL = [*STANDARD, *LIBRARIES, *LAMBDAS]


def stable(text):
    """The digests for a workflow, for a child or an id, and for the cache."""
    value = evaluate(text)
    found = [
        Digester(for_replay=True).of(value),
        Digester().of(value),
        content_digests(value, Code.NAMED)[1],
    ]
    return [x[:6].hex() for x in found[: 1 if text in LAMBDAS else 3]]


@pytest.mark.parametrize("text", ALL)
def test_released_digests_are_those_of_the_release(text):
    if (known := RELEASED.get(sys.implementation.cache_tag)) is None:
        pytest.skip("Python version: no released digests are recorded for it")
    if text in LIBRARIES and any(version(x) != was for x, was in known["libraries"].items()):
        pytest.skip("platform: released digests were recorded with other versions of libraries")
    value = evaluate(text)
    step = of_step(len, (value,), {})
    found = [
        digest.call(len, digest.of_global("x", value), (value,), {}),
        layout.call_by_value((len, (value,), {}), {}, {}),
        by_value.ValueDigester().of(value),
        arguments.Digester().of(value),
        step.arguments,
        step.by_value,
        content_digest(value, Code.NAMED),
    ]
    *expected, summary = known["digests"][text].split()
    assert [x[:4].hex() or "-" for x in found] == expected
    # The released summary of Arrow data, which pandas uses for texts, ignored its contents.
    if not text.startswith(("polars", "pyarrow", "pandas.DataFrame", "pandas.Cat", "pandas.Multi")):
        assert f"{Summary(value).digest or 0:032x}"[:8] == summary


@pytest.mark.parametrize("text", ALL)
def test_stable_digests_are_the_same_with_every_python_and_library(text):
    # The cache tells the texts of pandas 3 from those of pandas 2, as a task can.
    count = 2 if text.startswith("pandas") and version("pandas") < "3" else 3
    assert stable(text)[:count] == STABLE[text].split()[:count]


@pytest.mark.slow(versions=True)
def test_the_globals_of_a_script_keep_their_versions_ids_and_cache_keys():
    """A runner compares the versions in a stored function with those that it computes itself."""
    if (known := OF_GLOBALS.get(sys.implementation.cache_tag)) is None:
        pytest.skip("Python version: no digests of globals are recorded for it")
    command = [sys.executable, str(SUPPORT / "script_digests.py")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == known


def test_different_values_have_different_digests():
    ids = "pyarrow.table({'a': [[2**60 + %d], [None]]}).to_pandas(types_mapper=pandas.ArrowDtype)"
    texts = [
        *STANDARD,
        *LIBRARIES,
        *(x % n for x in (ids, "2**20_000 + %d", "{2**20_000 + %d}") for n in (0, 1)),
        *("('Size', 1)", "('class', 'Item')", "('Item', {'id': 1})", "{1: 1}.keys()", "{'a': 1}"),
        *("memoryview(b'1')", "['fraction', 1, 3]", "[('a', 1)]", "0.0", "numpy.array(1.5, 'f4')"),
        *(
            f"{make}({values})"
            for make in ("polars.Series", "pyarrow.array")
            for values in (
                "[1, None]",
                "[None, 1]",
                "[1]",
                "[1.0]",
                "[[1], []]",
                "[[], [1]]",
                "[[1], None]",
                "[[1], [None]]",
                "[{'a': 1}]",
                "[{'a': 2}]",
                "[{'b': 1}]",
                "['a', 'b']",
                "['ab', '']",
                "[None]",
                "[]",
                "[decimal.Decimal(1)]",
                "[decimal.Decimal(2)]",
                "range(65_536)",
                "range(65_537)",
            )
        ),
    ]
    seen = {}
    for text in texts:
        for key in enumerate(stable(text)):
            assert seen.setdefault(key, text) == text
    assert content_digest(evaluate(ids % 0), Code.NAMED) != content_digest(
        evaluate(ids % 1), Code.NAMED
    )


FIELDS = "[('a', 'i1'), ('b', 'i4')]"
DAYS = "pandas.date_range('2024-01-01', periods=2, freq=pandas.offsets.%s)"
TIMES = "pyarrow.array([N], pyarrow.time64('ns'))"
MAPS = "pyarrow.array([[('k', N)]], pyarrow.map_('string', pyarrow.time64('ns')))"


@pytest.mark.parametrize(
    "text",
    [
        f"numpy.dtype({FIELDS}, align=bool(N))",
        f"numpy.zeros(1, numpy.dtype({FIELDS}, align=bool(N)))[0]",
        f"numpy.dtype(([numpy.void, numpy.record][N], {FIELDS}))",
        "numpy.dtype({'names': ['a'], 'formats': ['i1'], 'offsets': [N], 'itemsize': 2})",
        "numpy.dtype({'names': ['a'], 'formats': ['i1'], 'itemsize': 2 + N})",
        "numpy.dtype([(('title N', 'a'), 'i1')])",
        "numpy.zeros(2, numpy.dtype('i4', metadata={'unit': N}))",
        "numpy.ma.array([1, 2], mask=[0, 1], hard_mask=bool(N))",
        DAYS % "CustomBusinessDay(holidays=['2024-05-1N'])",
        DAYS % "CustomBusinessDay(weekmask='11N0000')",
        DAYS % "BDay(normalize=bool(N))",
        "pandas.DataFrame({'a': [1]}).set_flags(allows_duplicate_labels=bool(N))",
        "pandas.arrays.SparseArray([0, 1], kind=['block', 'integer'][N])",
        f"pandas.Index(pandas.arrays.ArrowExtensionArray({TIMES}))",
        MAPS,
        f"pyarrow.table([{MAPS}], ['a']).to_pandas(types_mapper=pandas.ArrowDtype)",
        f"pyarrow.RunEndEncodedArray.from_arrays([1], {TIMES})",
    ],
)
def test_values_that_a_description_takes_for_equal_share_no_cache_key(text):
    values = (evaluate(text.replace("N", x)) for x in "001")
    first, again, other = (content_digests(x, Code.NAMED) for x in values)
    assert first == again
    assert set(first).isdisjoint(other)


def test_a_key_that_dtypes_have_shared_is_not_asked_for_again():
    """The result under it may be that of the aligned dtype."""
    found = content_digests(evaluate(f"numpy.dtype({FIELDS})"), Code.NAMED)
    assert bytes.fromhex("65048e420b6ca4afd9f297b3a143ba94") not in found


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("pathlib.Path('/a/b')", "pathlib.Path('/a') / 'b'"),
        ("numpy.eye(300)", "numpy.eye(300).T"),
        ("{8, 0}", "{0, 8}"),
        ("pyarrow.array(['b', ''])", "pyarrow.array(['a', 'b', '', 'c'])[1:3]"),
        ("pyarrow.array([''])", "pyarrow.array(['a', ''])[1:]"),
        ("polars.DataFrame({'a': [2, None]})", "polars.DataFrame({'a': [1, None]}) + 1"),
        ("polars.Series([[2], None])", "polars.Series([[1], [2], None])[1:]"),
        (
            "pyarrow.array([2, None])",
            "pyarrow.array(numpy.arange(1, 4), mask=numpy.arange(3) > 1)[1:]",
        ),
        ("pyarrow.chunked_array([['a', 'b']])", "pyarrow.chunked_array([['a'], ['b']])"),
    ],
)
def test_the_layout_of_data_does_not_count(one, other):
    assert stable(one) == stable(other)


@pytest.mark.parametrize("table", ["pandas.DataFrame", "polars.DataFrame", "pyarrow.table"])
def test_the_summary_of_a_table_changes_with_its_texts_and_names(table):
    tables = [evaluate(table)({name: [text]}) for name, text in ("ax", "ax", "ay", "bx")]
    first, again, *others = [Summary(x).digest for x in tables]
    assert first == again
    assert first not in others


COLUMNS = [
    *(
        f"polars.Series([N, None]).cast(polars.{x})"
        for x in (
            "UInt64",
            "Int128",
            "Boolean",
            "Float32",
            "Time",
            "Duration",
            "Datetime",
            "Decimal(9, 2)",
        )
    ),
    *(
        f"polars.Series(['N', None]).cast(polars.{x})"
        for x in ("Categorical", "Binary", "Enum(['0', '1'])")
    ),
    "polars.Series([[N, 2], None], dtype=polars.Array(polars.Int8, 2))",
    "polars.Series([[{'a': [N]}, None], [], None])",
    *(
        f"pyarrow.array([N, None], pyarrow.{x})"
        for x in (
            "timestamp('ns', 'UTC')",
            "duration('ns')",
            "time64('ns')",
            "date32()",
            "decimal128(9, 2)",
        )
    ),
    *(
        f"pyarrow.array(['N', None], pyarrow.{x})"
        for x in ("string_view()", "binary(1)", "json_()", "dictionary('int8', 'string')")
    ),
    *(
        f"pyarrow.array([[N], None], pyarrow.{x})"
        for x in ("list_(pyarrow.int8(), 1)", "list_view(pyarrow.int8())")
    ),
    "pyarrow.array([[('a', N)], None], pyarrow.map_('string', 'int8'))",
    "pyarrow.RunEndEncodedArray.from_arrays([2], [N])",
    "pyarrow.UnionArray.from_sparse(pyarrow.array([0], 'int8'), [pyarrow.array([N])])",
    "pyarrow.chunked_array([pyarrow.array([x]).dictionary_encode() for x in 'aN'])",
    "pyarrow.record_batch({'a': [N], 'b': [None]})",
    *(
        f"pandas.Series([N, None], dtype={x!r})"
        for x in (
            "Sparse[float]",
            "boolean",
            "string",
            "category",
            "int8[pyarrow]",
            "timedelta64[ns]",
        )
    ),
    "pandas.interval_range(N, 3)",
    "pandas.period_range('202N', periods=2, freq='D')",
    "numpy.array(['N'], 'T')",
    "numpy.array([([N, 2],)], [('a', 'i1', 2)])[0]",
    "numpy.longdouble(N)",
    "numpy.datetime64(N, 's')",
    "numpy.rec.array([(N, 2)])",
]


@pytest.mark.parametrize("text", COLUMNS)
def test_each_kind_of_column_counts_by_its_values(text):
    first, again, other = (stable(re.sub(r"N(?!one)", x, text)) for x in "001")
    assert first == again
    assert set(first).isdisjoint(other)
