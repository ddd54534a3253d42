"""Tasks that read a file in different ways. ``cat`` stands for a native library."""

import functools
import os
import sqlite3
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import hustings as hs
from sample_tasks import pass_gate


def opened(stem):
    return Path(stem + "-data").read_text()


def named(path):
    return subprocess.check_output(["cat", path], text=True)


def in_folder(folder):
    return named(Path(folder, "model").with_suffix(".bin"))


def computed(*words):
    """No word is the path."""
    return named("".join(words))


def numbered(number, is_native):
    """It has no text that could be a path. The call with 0 opens nothing."""
    name = f"data-{number}"
    return number and (named(name) if is_native else Path(name).read_text())


def beside(gate, *words):
    Path(gate + "-reached").touch()
    pass_gate(gate)
    return computed(*words)


def writes_natively(*words):
    subprocess.run(["cp", "/etc/passwd", "".join(words)], check=True)
    return len(computed(*words))


loaded = hs.per_runner(opened)
memoized = functools.cache(Path.read_text)


@hs.per_runner
async def loaded_async(stem):
    return opened(stem)


def by_per_runner(stem, _=None):
    return loaded(stem)


async def by_async_per_runner(stem, _=None):
    return await loaded_async(stem)


@hs.per_runner
def loaded_unseen(stem):
    return named(stem + "-data")


def by_unseen_load(stem):
    return loaded_unseen(stem)


def by_memo(path):
    return memoized(path)


def in_thread(stem):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(opened, stem).result()


def by_child(stem):
    return hs.current_cluster().options(cache=True).submit(opened, stem).result()


def fan_out(gate):
    return hs.gather([hs.current_cluster().submit(pass_gate, gate, x) for x in range(3)])


def large(stem):
    return opened(stem) + " " * (2 << 20)


def writes(log, scratch, database, number):
    if number % 2:
        with open(log, "a") as file:
            file.write("odd")
    subprocess.run(["cp", log, scratch], check=True)
    with closing(sqlite3.connect(database)) as connection, connection:
        connection.execute(f"create table t{number} (x)")
    return Path(scratch).read_text()


def reads_all(folder):
    return sum(len(x.read_bytes()) for x in Path(folder).iterdir())


def variable(name):
    return os.environ[name.upper()], len(dict(os.environ))


@functools.cache
def _memoized(stem):
    return opened(stem)


def by_functools(stem, _number):
    return _memoized(stem)


def all_tables(source):
    script = "cat $(find $0 -name '*.csv')"
    return subprocess.check_output(["sh", "-c", script, source], text=True)


def one_table(folder, day):
    return subprocess.check_output(["cat", f"{folder}/{day}.csv"], text=True)


def exported(text, result):
    Path("out", "a.txt").write_text(text)
    with Path("out", "log").open("a") as log:
        log.write(text)
    return result
