"""Unchanged ``files=`` are not uploaded again."""

from __future__ import annotations

import os

import pytest

import hustings as hs
from harness import eventually
from hustings._serialization.shipping import bundle

MB = 1 << 20


def test_large_files_are_pieces_by_themselves_and_small_ones_together(tmp_path):
    sizes = {f"large{n:02}": MB + n for n in range(16)} | {"small": 9, "code.py": MB, "empty": 0}
    for name, size in sizes.items():
        (tmp_path / name).write_bytes(bytes(size))
    pieces = [list(map(os.path.basename, x)) for x in bundle.DataFiles(tmp_path).pieces()]
    assert pieces == [*([f"large{n:02}"] for n in range(15, 0, -1)), ["large00", "small"]]
    assert bundle.DataFiles(tmp_path / "small").pieces() == []


@pytest.mark.slow
@pytest.mark.parametrize("has_store", [True, False])
def test_runs_with_other_code_and_other_files_share_the_unchanged_ones(
    tmp_path, monkeypatch, has_store
):
    project, store = tmp_path / "project", tmp_path / "store"
    store.mkdir()
    project.mkdir()
    data = {"table": os.urandom(8 * MB), "a": os.urandom(MB - 1), "b": os.urandom(MB - 2)}
    for name, content in data.items():
        (project / name).write_bytes(content)

    def read(names):
        from pathlib import Path

        return {name: Path(name).read_bytes()[-99:] for name in names}

    def read_in_child(names):
        return hs.current_cluster().submit(read, names).result()

    def stored():
        return cluster._client.status()["store"]["bytes"]

    def run(version):
        (project / "helper.py").write_text(f"VERSION = {version}")
        with hs.Cluster.connect(address, allow_pickle=True, files=["."], ship_code=False) as own:
            for function in (read, read_in_child):
                found = own.submit(function, list(data)).result(60)
                assert found == {name: content[-99:] for name, content in data.items()}
        return {x: x.stat().st_mtime_ns for x in store.glob("*/*") if x.stat().st_size > MB}

    options = {"external_store": store} if has_store else {}
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci(), **options) as cluster:
        address = cluster.members()[0].address
        monkeypatch.chdir(project)
        objects = run(1)
        assert len(objects) == 2 * has_store
        # The archive goes at the end of its script, and the data stay.
        eventually(lambda: stored() == sum(map(len, data.values())))
        assert run(2) == objects
        eventually(lambda: stored() == sum(map(len, data.values())))
        data["table"] = os.urandom(2 * MB)
        (project / "table").write_bytes(data["table"])
        assert len(run(2).keys() - objects.keys()) == has_store
