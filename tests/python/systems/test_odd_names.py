"""Any legal name of a folder or a file works."""

import itertools
import os
import shutil
import subprocess
import sys

import pytest

import hustings as hs
from harness import SUPPORT
from hustings._base.import_path import join_entries, split_entries
from hustings._launch.fetching import Output
from hustings._serialization.caching.listings import files_of, fixed_part
from hustings.config import store_folder
from odd_names import LONGEST, ODD


@pytest.mark.slow
@pytest.mark.parametrize("how", ["local", "isolated", "shipped"])
def test_as_each_folder_and_file_of_a_cluster(tmp_path, how):
    project, temporary = tmp_path / "project" / LONGEST, tmp_path / LONGEST
    project.mkdir(parents=True)
    temporary.mkdir()
    (project / "helper.py").write_text("def suffix(): return '!'")
    script = shutil.copy(SUPPORT / "scripts" / "odd_names_job.py", project / f"{ODD}.py")
    environment = os.environ | {"TMPDIR": str(temporary)}
    subprocess.run([sys.executable, script, how], cwd=project, env=environment, check=True)


def test_in_the_import_path():
    entries = [ODD, "%3A", "%25:", "/a"]
    assert split_entries(join_entries(entries)) == entries


def test_as_an_external_store(tmp_path):
    url = hs.Config(external_store=tmp_path / ODD).external_store
    assert hs.Config(external_store=url).external_store == url
    assert store_folder(url) == str(tmp_path / ODD)


def test_above_a_pattern(tmp_path):
    (folder := tmp_path / ODD).mkdir()
    (folder / "a1.csv").touch()
    assert list(files_of(f"{folder}/a*.csv")) == [f"{folder}/a1.csv"]
    assert fixed_part(f"{folder}/a*.csv") == f"{folder}/a"


def test_beside_a_fetched_file(tmp_path):
    for place in itertools.islice(Output("n1", "", LONGEST, 0, 0, 0).places(tmp_path), 3):
        place.touch()
    assert len(list(tmp_path.iterdir())) == 3
