"""A real file system fills up below a voter. The node ends with an error, the others go on,
and with room it comes back."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from harness import TASKS, eventually
from processes import Group, Spec

SIZE_MIB = 24


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system with little room, where this user may mount one."""
    place = tmp_path / "nodes" / "n1"
    place.mkdir(parents=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m,mode=0700", "none", str(place)]
    try:
        subprocess.run(command, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"privileges: no file system can be mounted ({error})")
    yield place
    subprocess.run(["umount", str(place)], check=True)


@pytest.mark.slow
def test_a_voter_on_a_small_volume_does_not_fill_it_with_its_log(small_disk: Path) -> None:
    subprocess.run(["mount", "-o", "remount,size=192m", str(small_disk)], check=True)
    spec = Spec(small_disk.parent, voters=1, tasks=["fault_tasks"], slots=1, cwd=TASKS)
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        for _ in range(150):
            batch = [client.submit("fault_tasks.answer", 50_000) for _ in range(20)]
            assert all(len(f.result(60)) == 50_000 for f in batch), group["n1"].last_words()


@pytest.mark.slow
def test_a_full_disk_ends_one_node_and_room_brings_it_back(small_disk: Path) -> None:
    spec = Spec(small_disk.parent, tasks=["fault_tasks"], profile="ci", slots=1, cwd=TASKS)
    filler = small_disk / "filler"
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        full = group["n1"]
        eventually(lambda: client.snapshot().quorum.startswith("3 of 3"), 60)
        known = [client.submit("fault_tasks.echo", str(n)) for n in range(20)]
        assert [f.result(60) for f in known] == [str(n) for n in range(20)]
        with filler.open("wb", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(1 << 16))
            except OSError:
                pass
        # Larger tasks, until its log would have to grow.
        done = 0
        while full.alive:
            assert done < 4_000, "its disk is full and it goes on"
            batch = [client.submit("fault_tasks.echo", "x" * 30_000) for _ in range(20)]
            assert all(len(f.result(60)) == 30_000 for f in batch)
            done += len(batch)
        assert full.wait() == 1
        assert "storage" in full.last_words()
        assert "No space left" in full.last_words()
        assert client.submit("fault_tasks.echo", "on").result(60) == "on"
        filler.unlink()
        first = full.id
        full.start()
        assert full.id == first
        eventually(lambda: client.snapshot().quorum.startswith("3 of 3"), 60)
        assert client.submit("fault_tasks.echo", "back").result(60) == "back"
        assert client.metrics()["succeeded"] == 20 + done + 2


@pytest.mark.slow
def test_a_snapshot_without_room_is_left_out_until_there_is_room(small_disk: Path) -> None:
    def leave_free(mib: int) -> None:
        size = shutil.disk_usage(small_disk).used + (mib << 20)
        subprocess.run(["mount", "-o", f"remount,size={size}", str(small_disk)], check=True)

    leave_free(8_000)
    spec = Spec(small_disk.parent, voters=1, tasks=["fault_tasks"], slots=1, cwd=TASKS)
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        for name, count in ("kept", 800), ("dropped", 2_000):
            later = client.options(delay="1d", client=name)
            for _ in range(count):
                later.submit("fault_tasks.echo", os.urandom(25_000).hex())
        client.flush(120)
        eventually(lambda: not list(small_disk.glob("state-*.new")), 60)
        leave_free(35)
        assert len(client.cancel_all(client="dropped")) == 2_000
        # The node looks for space to free every five seconds. Another program takes what it frees.
        for _ in range(24):
            leave_free(35)
            time.sleep(0.5)
        assert group["n1"].alive, group["n1"].last_words()
        assert shutil.disk_usage(small_disk).used > 120 << 20
        leave_free(8_000)
        eventually(lambda: shutil.disk_usage(small_disk).used < 100 << 20, 60)
        client.cancel_all(client="kept")
