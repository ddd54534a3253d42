"""When the jobs of voters end, and who may use their data."""

import json
import random
import subprocess
import sys

import pytest

from hustings._launch import claims, slurm_cutoffs
from hustings._launch.slurm_terms import Term, Times, can_replace, early_end

LIMIT, STEP = 3_600, 20


def share_with_majority(voters, wait, seed, *, spreads=True):
    """Simulates a day of chained jobs whose waits vary by a fifth."""
    chance, length = random.Random(seed), LIMIT - Times.of(LIMIT).margin
    terms = {f"v{number}": Term(length, length, wait) for number in range(voters)}
    queued, led, moments = {}, 0, range(0, 24 * LIMIT, STEP)
    for now in moments:
        for name in [name for name, (at, _) in queued.items() if at <= now]:
            terms[name] = Term(now + length, length, queued.pop(name)[1])
        for name, term in list(terms.items()):
            if now >= term.ends or (spreads and now >= early_end(name, terms, voters)):
                waited = wait * chance.uniform(0.8, 1.2) + 10
                queued[name] = now + waited, waited
                del terms[name]
        led += 2 * len(terms) > voters
    return led / len(moments)


@pytest.mark.matrix
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("wait", [0, LIMIT / 10, LIMIT / 3])
def test_a_majority_outlasts_the_waits_in_the_queue(voters, wait):
    assert min(share_with_majority(voters, wait, seed) for seed in range(5)) >= 0.97


def test_without_the_spreading_it_does_not():
    assert share_with_majority(3, LIMIT / 3, 0, spreads=False) < 0.9


def test_a_voter_is_replaced_only_if_the_others_last_until_it_is_back():
    terms = {"v1": Term(100, 900, 200), "v2": Term(400, 900, 0), "v3": Term(700, 900, 0)}
    assert [can_replace(name, terms, 3, 0) for name in terms] == [True, False, False]
    assert can_replace("v1", {"v1": terms["v1"]}, 1, 0)


def test_a_task_is_named_after_two_cut_offs_without_progress(tmp_path):
    def cut_off(calls):
        slurm_cutoffs.note(tmp_path, "17", [1, 2, 3])
        journals = {1: ("stuck", 4), 2: ("stepping", calls)}
        return [function for _, function in slurm_cutoffs.review(tmp_path, journals.get)]

    assert [cut_off(1), cut_off(2), cut_off(2)] == [[], ["stuck"], ["stuck", "stepping"]]


HOLDER = """
import pathlib, socket, sys
from hustings._launch import claims
socket.gethostname = lambda: sys.argv[2]
claims.RENEW_S = 0.05
claim = claims.Claim(pathlib.Path(sys.argv[1]))
print(flush=True)
sys.stdin.read()
claim.release()
"""


def holder(folder, host):
    command = [sys.executable, "-c", HOLDER, folder, host]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@pytest.mark.parametrize("host", ["elsewhere", claims.socket.gethostname()], ids=["far", "here"])
def test_a_claim_is_refused_until_its_holder_has_ended(tmp_path, host):
    with holder(tmp_path, host) as first:
        first.stdout.readline()
        with pytest.raises(claims.ClaimedError, match="still uses"):
            claims.Claim(tmp_path)
    claims.Claim(tmp_path).release()


def test_of_processes_that_claim_at_once_one_succeeds(tmp_path):
    (tmp_path / "7").write_text(json.dumps("released"))
    with holder(tmp_path, "a") as a, holder(tmp_path, "b") as b, holder(tmp_path, "c") as c:
        assert sorted(x.stdout.readline() for x in (a, b, c)) == [b"", b"", b"\n"]


def test_a_holder_that_was_taken_for_dead_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(claims, "SILENT_S", 0)
    with holder(tmp_path, "elsewhere") as first:
        first.stdout.readline()
        claims.Claim(tmp_path).release()
        assert first.wait(60) == 1
