"""Stored data, waiting calls and running steps meet another release of their application."""

import contextlib
import functools
import importlib
import socket
import sys
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, running_node
from hustings._base.attempt import Attempt
from hustings._runner import failures

APP = """
import dataclasses, hustings as hs

ran = []

@dataclasses.dataclass
class Label:
    code: str

class SoldOut(Exception):
    pass

@hs.task
def make_label(how) -> dict:
    if how == "raises":
        raise SoldOut("no box")
    return None if how == "sloppy" else {"code": "L1"}

@hs.workflow
def order(how, reads_first):
    ctx = hs.get_context()
    child = make_label.submit(how)
    try:
        if reads_first:
            child.exception() or child.result()
        ctx.wait_for("packed")
        return repr(child.result())
    except SoldOut:
        return "waits for stock"
    except Exception:
        ctx.step(ran.append, "refunded")
"""
CHANGES = {
    "returns": ("-> dict", "-> Label", "no longer fits the annotation Label"),
    "raises": ("SoldOut", "OutOfStock", "has raised edited.SoldOut, which this code lacks"),
}


@pytest.fixture
def release(tmp_path, monkeypatch):
    def release(source):
        Path(tmp_path, "edited.py").write_text(source)
        sys.modules.pop("edited", None)
        importlib.invalidate_caches()
        return importlib.import_module("edited")

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield release
    sys.modules.pop("edited", None)


@pytest.mark.parametrize("allow_pickle", [False, True])
@pytest.mark.parametrize("reads_first", [False, True])
@pytest.mark.parametrize("how", CHANGES)
def test_the_outcome_of_a_child_that_does_not_fit_is_a_difference(
    release, how, reads_first, allow_pickle
):
    old, new, reason = CHANGES[how]
    release(APP)
    with hs.testing.inline(tasks=["edited"], allow_pickle=allow_pickle) as cluster:
        future = cluster.submit("edited.order", how, reads_first)
        assert hs.testing.check(cluster, tasks=["edited"])
        app = release(APP.replace(old, new))
        (found,) = hs.testing.check(cluster, tasks=["edited"]).findings
        assert found.effect == "pause"
        assert reason in found.reason
        cluster._functions.clear()
        cluster.signal(future, "packed")
        with pytest.raises(hs.StepError, match=reason):
            future.result()
    assert app.ran == []


def test_a_result_that_never_fitted_its_annotation_is_none(release):
    release(APP)
    with hs.testing.inline(tasks=["edited"], allow_pickle=False) as cluster:
        future = cluster.submit("edited.order", "sloppy", True)
        cluster.signal(future, "packed")
        assert future.result() == "None"


def logged(fn):
    @functools.wraps(fn)
    def wrapper(*args, **kwargs):
        kwargs.pop("level", None)
        return fn(*args, **kwargs)

    return wrapper


def label(ref):
    return label() if ref == "recursive" else len(ref)


@pytest.mark.parametrize("fn", [label, logged(label)])
@pytest.mark.parametrize(
    ("args", "kwargs", "is_refusal"),
    [
        (["a"], {"express": True}, True),
        ([], {}, True),
        (["a", "b"], {}, True),
        ([7], {}, False),
        (["recursive"], {}, False),
    ],
)
def test_only_a_call_whose_function_has_not_run_is_a_refusal(fn, args, kwargs, is_refusal):
    attempt = Attempt()
    attempt.function = fn
    with pytest.raises(TypeError) as raised:
        fn(*args, **kwargs)
    assert failures.of_attempt(attempt, raised.value).is_refusal == is_refusal


SERVICE = """
import asyncio, dataclasses, pathlib, time, hustings as hs

@dataclasses.dataclass
class Approval:
    name: str

@hs.workflow
def approve():
    ctx = hs.get_context()
    ctx.wait_for("open")
    try:
        return dataclasses.astuple(ctx.wait_for("approved", type=Approval))
    except Exception:
        return "refunded"

def turn(name):
    print(name, file=open("ledger", "a"), flush=True)
    while name.endswith("0") and not pathlib.Path("go").exists():
        time.sleep(0.01)

@hs.workflow
def agent():
    for number in range(3):
        hs.get_context().step(turn, f"plain{number}")

@hs.workflow
async def agents():
    async def one(name):
        for number in range(3):
            await hs.get_context().step(asyncio.to_thread, turn, f"{name}{number}")

    await asyncio.gather(one("left"), one("right"))
"""


@pytest.fixture
def deployed(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"

    @contextlib.contextmanager
    def deployed(code):
        Path(tmp_path, "app.py").write_text(code)
        options = "--name", "a", "--tasks", "app", "--data-dir", "data", "--slots", "2"
        with (
            running_node(tmp_path, address, *options, PYTHONDONTWRITEBYTECODE="1") as node,
            hs.Cluster.connect(address) as client,
        ):
            yield client, node

    return deployed


@pytest.mark.slow
def test_a_signal_of_other_code_pauses_its_run_and_only_a_mistake_is_skipped(deployed):
    with deployed(SERVICE) as (client, _):
        runs = [client.submit("app.approve").task_id for _ in range(3)]
        for run, value in zip(runs, [{"name": "Ada"}, {"typo": 1}], strict=False):
            client.signal(run, "approved", value)
    with deployed(SERVICE.replace("name: str", "who: str")) as (client, _):
        for value in ({"typo": 1}, {"who": "Cy"}):
            client.signal(runs[2], "approved", value)
        for run in runs:
            client.signal(run, "open")
        assert client.future(runs[2]).result(60) == ("Cy",)
        eventually(lambda: [client.why(x).kind for x in runs[:2]] == ["paused"] * 2, 60)
    with deployed(SERVICE) as (client, _):
        client.signal(runs[1], "approved", {"name": "Bob"})
        assert hs.gather([client.future(x) for x in runs[:2]], timeout=60) == [("Ada",), ("Bob",)]


@pytest.mark.slow
def test_an_orderly_stop_ends_the_running_steps_and_begins_no_other(deployed, tmp_path):
    ledger = Path(tmp_path, "ledger")
    ledger.touch()
    with deployed(SERVICE) as (client, node):
        runs = [client.submit(name).task_id for name in ("app.agent", "app.agents")]
        eventually(lambda: len(ledger.read_text().split()) == 3, 60)
        node.terminate()
        eventually(lambda: client.snapshot().members[0].draining, 60)
        Path(tmp_path, "go").touch()
        assert node.wait(60) == 0
    assert sorted(ledger.read_text().split()) == ["left0", "plain0", "right0"]
    with deployed(SERVICE) as (client, _):
        hs.gather([client.future(x) for x in runs], timeout=60)
    words = ledger.read_text().split()
    assert len(words) == len(set(words)) == 9


LABELS = """
import hustings as hs

@hs.task
def make_label(ref):
    return hs.get_context().node, hs.get_context().attempt
"""


@pytest.mark.slow
def test_a_call_waits_for_the_node_whose_code_takes_it_and_fails_if_none_does(deployed, tmp_path):
    (new := tmp_path / "new").mkdir()
    Path(new, "app.py").write_text(LABELS.replace("(ref)", "(ref, express=False)"))
    with deployed(LABELS) as (client, _), socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
        probe.close()
        options = "--name", "new", "--tasks", "app", "--join", client.leader.address
        with running_node(new, address, *options):
            eventually(lambda: len(client.snapshot().members) == 2, 60)
            client.drain("new")
            eventually(lambda: any(x.draining for x in client.snapshot().members), 60)
            express = client.submit("app.make_label", 1, express=True)
            eventually(lambda: "does not take its arguments" in str(express.why()), 60)
            assert client.submit("app.make_label", 2).result(60) == ("a", 1)
            client.undrain("new")
            assert express.result(60) == ("new", 1)
            assert isinstance(client.submit("app.make_label", typo=1).exception(60), TypeError)


PAYMENT = """
import hustings as hs

@hs.task
def pay(cents):
    return "first", cents

@hs.workflow
def order(cents):
    return pay.options(task_id="payment").submit(cents).result()
"""


@pytest.mark.slow
def test_the_id_of_a_child_keeps_its_outcome_through_an_edit_of_its_function(deployed):
    with deployed(PAYMENT) as (client, _):
        assert client.submit("app.order", 5).result(60) == ("first", 5)
    edited = PAYMENT.replace('"first"', '"second"').replace("pay(cents)", "pay(cents, fee=0)")
    with deployed(edited) as (client, _):
        assert client.submit("app.order", 5).result(60) == ("first", 5)
        assert isinstance(client.submit("app.order", 6).exception(60), hs.TaskIdConflictError)
