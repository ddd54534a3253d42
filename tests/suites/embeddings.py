"""The recipe ``embeddings.py`` with its real model, through a kill and a changed input file."""

import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np

import hustings as hs

RECIPE = [sys.executable, str(Path(__file__).parents[2] / "examples/recipes/embeddings.py")]
FILES = 24


def run(folder):
    done = subprocess.run(RECIPE, cwd=folder, capture_output=True, text=True, timeout=600)
    assert (done.returncode, len(done.stdout.split())) == (0, FILES), done.stderr
    return done.stderr


def stored(folder):
    with hs.Cluster.local(1, data_dir=folder / "embeddings-state", on_exit="cancel") as cluster:
        return {entry.key for entry in cluster.cached()}


def main(folder):
    (folder / "texts").mkdir()
    for number in range(FILES):
        lines = [f"A cat sleeps on sofa {number}.", "A kitten naps.", "Interest rates rise."]
        (folder / f"texts/{number:02}.txt").write_text("\n".join(lines * 10))
    with subprocess.Popen(RECIPE, cwd=folder, stdout=subprocess.PIPE, text=True) as killed:
        assert [killed.stdout.readline() for _ in range(4)][-1] == "03.txt\n"
        killed.kill()
    [notice] = run(folder).splitlines()
    assert 0 < int(notice.partition("continues ")[2].split()[0]) <= FILES - 4, notice
    cat, kitten, rates = np.load(folder / "texts/23.npy")[:3]
    assert cat @ kitten > cat @ rates + 0.2
    assert run(folder) == ""
    before = stored(folder)
    (folder / "texts/07.txt").write_text("Interest rates rise.")
    assert run(folder) == "hustings: computing `embed` again: texts/07.txt changed\n"
    assert np.allclose(np.load(folder / "texts/07.npy"), [rates], atol=1e-4)
    assert (len(before), len(stored(folder) - before)) == (FILES, 1)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
    print("passed")
