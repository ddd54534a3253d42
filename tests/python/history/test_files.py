"""A saved history gives the same rows and plots, or says what has damaged it."""

import csv
import io
import json

import pandas as pd
import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

import hustings as hs
from hustings.history import cells
from hustings.history.layout import Layout
from odd_names import LONGEST


@pytest.fixture(scope="module")
def simulated():
    script = [(1, "kill", "leader"), (2, "partition", ["n1", "n2"], ["n3", "n4", "n5"])]
    return hs.Simulation(5, script=script, positions=range(5)).run(seconds=3).events


@pytest.fixture(scope="module")
def live():
    places = {"007": (1, 0), "NA": (2, 0), "=1+é": (3, 0)}
    nodes = [hs.Node(x, slots=0, position=places, config=hs.Config.ci()) for x in places]
    with hs.Node.start_all(nodes) as group:
        group.kill(group.wait_leader())
        group.wait_leader()
    return group.events


def pixels(plot, events):
    canvas = FigureCanvasAgg(Figure(dpi=40))
    plot(events, canvas.figure.add_subplot())
    return canvas.print_to_buffer()


def resave(path, change=lambda _: None, **dialect):
    """As a spreadsheet does, with decimal commas and as many digits as it shows."""
    with path.open(encoding="utf-8-sig", newline="") as file:
        rows = list(csv.DictReader(file))
    for row in rows:
        row["at_us"] = f"{int(row['at_us']):.5E}".replace(".", ",")
        row["score"] = f"{float(row['score']):.9g}".replace(".", ",")
        change(row)
    with path.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file, **dialect).writerows([rows[0], *(row.values() for row in rows)])


@pytest.mark.slow
@pytest.mark.parametrize("source", ["live", "simulated"])
@pytest.mark.parametrize("suffix", ["csv", "jsonl", "parquet"])
def test_rows_and_plots_are_the_same(source, suffix, tmp_path, request):
    events, path = request.getfixturevalue(source), tmp_path / f"events.{suffix}"
    events.save(path)
    loaded = hs.EventLog.load(path)
    assert (list(loaded), loaded.positions) == (list(events), events.positions)
    if suffix == "csv":
        assert len(hs.EventLog(pd.concat([pd.read_csv(path)] * 2))) == len(events)
        for plot in (hs.viz.elections, hs.viz.map):
            assert pixels(plot, events) == pixels(plot, loaded) == pixels(plot, pd.read_csv(path))


def test_the_csv_of_a_data_frame_keeps_its_ids(simulated, tmp_path):
    simulated.to_pandas().to_csv(tmp_path / "x.csv")
    for read in (
        hs.EventLog(pd.read_csv(tmp_path / "x.csv")),
        hs.EventLog.load(tmp_path / "x.csv"),
    ):
        assert (read.reigns(), read.faults()) == (simulated.reigns(), simulated.faults())


@pytest.mark.parametrize("delimiter", ",;\t")
def test_a_spreadsheet_may_round_the_times(live, tmp_path, delimiter):
    live.save(path := tmp_path / "x.csv")
    assert ",=" not in path.read_text()
    resave(path, delimiter=delimiter)
    loaded = hs.EventLog.load(path)
    assert (loaded.reigns(), loaded.nodes) == (live.reigns(), live.nodes)


@pytest.mark.parametrize("cell", [{"node_name": "7"}, {"time": "1.1.2027"}, {"score": "891.234"}])
def test_other_changes_are_named(live, tmp_path, cell):
    live.save(path := tmp_path / "x.csv")
    resave(path, lambda row: row.update(cell))
    with pytest.raises(hs.ConfigError, match=r"row 1: .*spreadsheet"):
        hs.EventLog.load(path)


FORMULAS = [
    *(
        f"Ann{x}{y}"
        for x in ";\t\n\r"
        for y in ("=1+1;", "+1", " -1", '"@x', "'=1", "''", "\uff1d1")
    ),
    ";=;=",
    "a\r\n=1",
    "=1;\n;'",
]


@pytest.mark.parametrize("delimiter", ",;\t")
def test_text_stays_text_at_any_separator(simulated, tmp_path, delimiter):
    rows = [
        {**simulated[0], "seq": i, "detail": x, "groups": [[x]]} for i, x in enumerate(FORMULAS)
    ]
    events = hs.EventLog(rows)._with_layout(Layout(dict.fromkeys(FORMULAS, (1.0, 2.0))))
    events.save(path := tmp_path / "x.csv")
    lines = io.StringIO(path.read_bytes().decode("utf-8-sig"), newline="")
    found = [x.lstrip(' "') for row in csv.reader(lines, delimiter=delimiter) for x in row]
    assert [x for x in found if x.startswith((*"=+-@\uff1d",))] == []
    for loaded in (hs.EventLog.load(path), hs.EventLog(pd.read_csv(path))):
        assert (list(loaded), loaded.positions) == (list(events), events.positions)


def test_apostrophes_within_text_stay_in_a_file_of_an_earlier_release(simulated, tmp_path):
    events = hs.EventLog([{**simulated[0], "detail": "a;'=b;=c"}])
    (row,) = cells.to_cells(events, Layout())
    with (path := tmp_path / "x.csv").open("w", newline="") as file:
        earlier = {**cells.for_csv(row), "detail": row["detail"]}
        csv.writer(file).writerows([earlier, earlier.values()])
    assert list(hs.EventLog.load(path)) == list(events)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_another_unicode_encoding_keeps_the_line_ends_within_cells(simulated, tmp_path, encoding):
    events = hs.EventLog([{**simulated[0], "detail": "é\r\nb\rc"}])
    events.save(path := tmp_path / "x.csv")
    path.write_bytes(path.read_bytes().decode("utf-8-sig").encode(encoding))
    assert list(hs.EventLog.load(path)) == list(events)


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
def test_a_byte_of_another_encoding_is_named(tmp_path, mark):
    (path := tmp_path / "x.csv").write_bytes(mark + b"at_us,detail\n1,caf\xe9\n")
    with pytest.raises(hs.ConfigError) as raised:
        hs.EventLog.load(path)
    assert str(raised.value) == f"{path}, line 2: byte e9 is not UTF-8; save the file as UTF-8"


@pytest.mark.parametrize("suffix", ["csv", "jsonl", "parquet"])
def test_a_file_may_have_any_name(simulated, tmp_path, suffix):
    simulated.save(path := tmp_path / f"{LONGEST[: -len(suffix) - 1]}.{suffix}")
    assert list(hs.EventLog.load(path)) == list(simulated)
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize("depth", [201, 100_000])
@pytest.mark.parametrize("column", ["groups", "layout", None])
def test_json_that_is_nested_too_deeply_is_named(tmp_path, column, depth):
    deep = "[" * depth + "]" * depth
    row = {"at_us": 1, "node": "1", "kind": "fault", column: deep}
    (path := tmp_path / "x.jsonl").write_text(json.dumps(row) if column else f'{{"a": {deep}}}')
    with pytest.raises(hs.ConfigError, match=r"(row|line) 1: .*nested too deeply"):
        hs.EventLog.load(path)


def test_dropped_events_are_a_gap_also_in_a_part_and_in_a_file(simulated, tmp_path):
    dropped = {**simulated[20], "kind": "events_dropped", "cause": "elections"}
    hs.EventLog([*simulated, dropped]).save(tmp_path / "x.jsonl")
    events = hs.EventLog.load(tmp_path / "x.jsonl")
    assert (events[-1:].gaps(), len(events[:5].gaps())) == ([], 1)
    with pytest.warns(hs.HustingsWarning, match="limits.events"):
        ax = hs.viz.elections(events, Figure().add_subplot())
    assert any("Events are missing" in text.get_text() for text in ax.texts)


def test_steals_that_ended_with_a_leader_are_reported_without_a_gap(live):
    events = hs.EventLog(live)._with_layout(Layout(live.positions, missing_steals=3))
    with pytest.warns(hs.HustingsWarning, match="last ones of a leader"):
        assert "and 3 whose" in hs.viz.steals(events, Figure().add_subplot()).get_title("left")
