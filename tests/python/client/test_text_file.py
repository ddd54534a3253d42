"""Files as people save them: the same result as the clean file, or a sentence with the cause."""

from __future__ import annotations

from pathlib import Path

import pytest

import hustings as hs
from harness import run_command
from skips import needs_toml

LOAD = "time_s,cpu,memory\n0,0.9,0.8\n10,0.55,0.75\n20,0.25,0.7\n"
KNOBS = "[election]\nheartbeat_s = 0.05\n"


def _points(path: Path) -> dict[str, object]:
    return hs.loads.replay(path).for_node(0)


@pytest.mark.parametrize(
    "saved",
    [
        LOAD.encode("utf-8-sig"),
        LOAD.encode("utf-16"),
        LOAD.encode("utf-16-le"),
        LOAD.encode("utf-32"),
        LOAD.replace("\n", "\r\n").encode(),
        LOAD.replace("\n", "\r").encode(),
        LOAD.replace(",", ";").encode(),
        LOAD.replace(",", ";").replace(".", ",").encode(),
        LOAD.replace(",", "\t").encode(),
        LOAD.replace(",", ", ").encode(),
        LOAD.replace("time_s,cpu", 'Time_S ,"CPU"').encode(),
        LOAD.replace("\n", "\n  \n\n").encode(),
        ("Load of Tuesday;;\n\n" + LOAD.replace(",", ";")).encode(),
    ],
)
def test_a_recording_reads_the_same_however_it_was_saved(saved: bytes, tmp_path: Path) -> None:
    clean, other = tmp_path / "clean.csv", tmp_path / "other.csv"
    clean.write_text(LOAD)
    other.write_bytes(saved)
    assert _points(other) == _points(clean)


@pytest.mark.parametrize(
    ("saved", "words"),
    [
        (LOAD.replace("0.55", "half").encode(), "row 2"),
        (b"0,0.9\n1,0.8\n", "no line names its columns"),
        (LOAD.encode() + b"# caf\xe9\n", "line 5: byte e9 is not UTF-8"),
        (b"", "no line names its columns"),
    ],
)
def test_a_recording_that_cannot_be_read_says_where(
    saved: bytes, words: str, tmp_path: Path
) -> None:
    path = tmp_path / "load.csv"
    path.write_bytes(saved)
    with pytest.raises(hs.ConfigError, match=words):
        hs.loads.replay(path)


@pytest.mark.slow
@pytest.mark.parametrize(
    "saved",
    [
        KNOBS.encode("utf-8-sig"),
        KNOBS.encode("utf-16"),
        KNOBS.replace("\n", "\r\n").encode(),
        (KNOBS + "[tool.other]\nx = 1\n").encode(),
        b"[tool.hustings.election]\nheartbeat_s = 0.05\n[project]\nname = 'mine'\n",
    ],
)
@needs_toml
def test_knobs_are_read_however_they_were_saved(saved: bytes, tmp_path: Path) -> None:
    path = tmp_path / "hustings.toml"
    path.write_bytes(saved)
    shown = run_command("config", "show", "--json", HUSTINGS_CONFIG=str(path))
    assert '"election.heartbeat_s": 0.05' in shown.stdout, shown.stderr


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('tool = "x"', "tool = 'x': it must be a table"),
        ("[tool]\nhustings = 3", "tool.hustings = 3: it must be a table"),
        (f"[limits]\nevents = {'9' * 400}", "limits.events = 9999"),
        ("[election]\nheartbeat_s = 77", "election.heartbeat_s: 77 is out of bounds"),
        (f"x = {'[' * 60_000}", "nested too deeply"),
    ],
)
@needs_toml
def test_a_bad_file_of_knobs_is_one_sentence_with_its_name(
    text: str, words: str, tmp_path: Path
) -> None:
    path = tmp_path / "hustings.toml"
    path.write_text(text)
    done = run_command("config", "show", HUSTINGS_CONFIG=str(path))
    assert done.returncode == 2, done
    assert words in done.stderr
    assert str(path) in done.stderr
    assert len(done.stderr.strip().splitlines()) == 1


def test_a_bad_variable_is_named() -> None:
    done = run_command("config", "show", HUSTINGS_ELECTION__HEARTBEAT_S="77")
    assert done.returncode == 2
    assert "HUSTINGS_ELECTION__HEARTBEAT_S" in done.stderr
