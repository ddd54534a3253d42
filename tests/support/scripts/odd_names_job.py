"""Uses each kind of folder and file with an odd name. It is copied into such a folder, beside a
module ``helper``."""

import os
import socket
import subprocess
import sys
import warnings
from pathlib import Path

import helper

import hustings as hs

NAME = Path.cwd().name
SIZE = 3 << 20


def read(name):
    return Path(name).read_text() + helper.suffix()


def fail(name):
    print(name)
    hs.get_context().progress(1, 2, note=name)
    raise ValueError(name)


@hs.workflow
def flow(name):
    return hs.get_context().step(read, name)


def command(*words):
    return [sys.executable, "-m", "hustings", *words]


def local(isolated):
    places = {"data_dir": Path(f"data{isolated}", NAME), "external_store": Path("store", NAME)}
    with hs.Cluster.local(1, slots=1, isolated=isolated, **places) as cluster:
        assert cluster.submit(os.getcwd).result(60) == os.getcwd()
        assert cluster.submit(helper.suffix).result(60) == "!"
        assert cluster.submit(flow, NAME).result(60) == "text!"
        value = cluster.submit(os.urandom, SIZE)
        assert len(value.result(60)) == SIZE
        assert any(x.stat().st_size >= SIZE for x in places["external_store"].glob("*/*"))
        error = (failed := cluster.submit(fail, NAME)).exception(60)
        assert "ValueError" in str(failed.describe())
        assert (type(error), error.args) == (ValueError, (NAME,))
        assert cluster.options(cache=True, depends_on=NAME).submit(read, NAME).result(60) == "text!"
        cached = cluster.options(cache=True)
        assert cached.submit(read, os.path.abspath(NAME)).result(60) == "text!"


def shipped():
    ca, own, mine = (Path(x, NAME) for x in ("ca", "tls", "client"))
    subprocess.run(command("certs", "init", ca), check=True, capture_output=True)
    hs.certs.issue("peer", "a", hosts=["127.0.0.1"], ca=ca, out=own)
    hs.certs.issue("admin", "me", ca=ca, out=mine)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    places = {"tls": own, "data-dir": Path("node", NAME), "external-store": Path("store", NAME)}
    options = [f"--{name}={path.absolute()}" for name, path in places.items()]
    options += ["--name=a", "--slots=1", "--allow-pickle", f"--listen={address}"]
    node = subprocess.Popen(command("node", *options), cwd="backups")
    try:
        with hs.Cluster.connect(
            address, tls=mine, allow_pickle=True, files=[NAME, "large"], timeout=60
        ) as cluster:
            assert cluster.submit(read, NAME).result(60) == "text!"
            assert cluster.submit(os.path.getsize, f"large/{NAME}").result(60) == SIZE
            assert cluster.submit(os.getcwd).result(60) != os.getcwd()
        backup = command("backup", f"backups/{NAME}", f"--connect={address}", "--tls", mine)
        subprocess.run(backup, check=True)
        subprocess.run(command("restore", f"backups/{NAME}", f"--data-dir=new/{NAME}"), check=True)
    finally:
        node.terminate()
        node.wait(60)


if __name__ == "__main__":
    warnings.simplefilter("error", hs.HustingsWarning)
    Path(NAME).write_text("text")
    for folder in (Path("store", NAME), Path("backups"), Path("large")):
        folder.mkdir(parents=True)
    Path("large", NAME).write_bytes(bytes(SIZE))
    shipped() if sys.argv[1] == "shipped" else local(sys.argv[1] == "isolated")
