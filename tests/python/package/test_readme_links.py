"""The README as the release workflow gives it to PyPI."""

import os
import re
import subprocess
import sys

import yaml

from harness import ROOT

SCRIPT = "tests/release/readme.py"
CONTEXT = {
    "GITHUB_SERVER_URL": "https://git.example",
    "GITHUB_REPOSITORY": "me/it",
    "GITHUB_SHA": "c0ffee",
}
HOME = "https://git.example/me/it"


def convert(folder, text):
    (file := folder / "README.md").write_text(text, "utf-8")
    subprocess.run([sys.executable, ROOT / SCRIPT, file], env=os.environ | CONTEXT, check=True)
    return file.read_text("utf-8")


def test_each_link_of_the_readme_leads_to_a_file_of_the_commit(tmp_path):
    original = (ROOT / "README.md").read_text("utf-8")
    text = convert(tmp_path, original)
    assert all(x.startswith("https://") for x in re.findall(r"\]\(([^)]+)", text))
    files = re.findall(rf"{HOME}/(\w+)/c0ffee/([^#)]+)", text)
    assert ("raw", "docs/figures/election.png") in files
    assert all((ROOT / path).is_file() for _, path in files)
    assert re.sub(rf"{HOME}/\w+/c0ffee/", "", text) == original
    assert convert(tmp_path, text) == text


def test_other_forms_of_links_change_and_code_does_not(tmp_path):
    kept = "`f[0](x)` [m](mailto:a@b.example)\n```python\nf[0](x)\n```\n"
    assert convert(tmp_path, kept + '[`a`](#b) <img src="./c.svg">\n[d]: e.md#f\n') == (
        f"{kept}[`a`]({HOME}/blob/c0ffee/README.md#b) "
        f'<img src="{HOME}/raw/c0ffee/c.svg">\n[d]: {HOME}/blob/c0ffee/e.md#f\n'
    )


def test_each_job_that_builds_for_pypi_converts_it_first():
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    building = [
        job["steps"]
        for job in jobs.values()
        if job["steps"][-1].get("with", {}).get("name", "").startswith("dist-")
    ]
    assert [steps[-3]["run"] for steps in building] == [f"python {SCRIPT}"] * 3
