"""`hustings check` says what new code would do, and changes nothing."""

import json

import pytest

import deployed_app
import hustings as hs
from harness import ROOT

ORDERS = [deployed_app.order, deployed_app.order_async]
CHANGES = {
    "first": "and the code calls step note(word='first')",
    "argument": "with another value of _",
    "typed": "no longer fits the annotation Receipt",
    "async": "async",
}


def check(source, **options):
    return hs.testing.check(source, tasks=["deployed_app"], **options)


@pytest.mark.parametrize("order", ORDERS)
@pytest.mark.parametrize("change", CHANGES)
def test_it_predicts_the_difference_from_a_file(app, inline, order, change, tmp_path):
    futures = [order.submit([x]) for x in (b"a)", b"", bytes(200_000))]
    assert hs.testing.save_journals(inline, tmp_path / "runs") == 3
    assert check(tmp_path / "runs").findings == []
    app.deploy(change)
    (found,) = check(tmp_path / "runs").findings
    assert (found.effect, set(found.examples)) == ("pause", {x.task_id for x in futures})
    assert CHANGES[change] in found.reason
    inline.signal(found.examples[0], "packed")
    assert found.reason in str(inline.future(found.examples[0]).exception())
    assert app.ledger() == ["charged", "box"] * 3


@pytest.mark.parametrize("order", ORDERS)
def test_an_endless_replay_ends_at_its_limit(app, inline, order):
    order.submit([b""])
    app.deploy("endless")
    report = check(inline, replay_timeout=0.2)
    assert not report
    assert "takes more than 0.2 s" in str(report)


def test_the_arguments_of_tasks_and_schedules_are_bound_on_all_pages(inline):
    later = inline.options(delay=100)
    for number in range(300):
        later.submit("deployed_app.record", *["word"] * (number % 2))
    inline.schedule("deployed_app.record", every="1d", name="nightly", text="word")
    inline.options(delay=100, keep_arguments=False).submit("deployed_app.ship", 1)
    report = check(inline)
    assert (report.bound, sum(x.count for x in report.findings if x.effect == "fail")) == (301, 151)
    assert "missing a required argument: 'word'" in str(report)
    assert (report.findings[-1].effect, bool(check(inline, skip="*.record"))) == ("unknown", False)
    assert check(inline, skip=["*.record", "*.ship"])
    assert {x.effect for x in hs.testing.check(inline, tasks=["stuck_tasks"]).findings} == {"wait"}


def test_plain_data_for_a_class_and_a_removed_patch_are_reported(app, inline):
    inline.options(delay=10).submit("deployed_app.await_receipt", {"id": "a"})
    app.deploy("patched")
    deployed_app.order.submit([b""])
    app.deploy("first second")
    plain, patch = check(inline).findings
    assert (plain.effect, patch.effect) == ("fail", "unchecked")
    assert "would not arrive as Receipt" in plain.reason
    assert "took the patch" in patch.reason


def test_pickles_are_read_only_on_request_and_a_damaged_file_is_refused(app, tmp_path):
    file = tmp_path / "runs"
    with hs.testing.inline() as cluster:
        deployed_app.order.submit([b""])
        hs.testing.save_journals(cluster, file)
    assert [x.effect for x in check(file).findings] == ["unknown"]
    assert check(file, allow_pickle=True)
    file.write_bytes(file.read_bytes()[:-20])
    with pytest.raises(hs.ConfigError, match="cannot be read as saved journals"):
        check(file)


def test_a_file_of_the_first_format_is_read(app):
    report = check(ROOT / "tests/stored/journals_1.gz")
    assert (report.replayed, report.findings) == (2, [])


@pytest.mark.slow
def test_the_command_reads_large_values_from_a_new_leader(app, nodes, command):
    futures = [app.waiting(x.submit([bytes(300_000)])) for x in ORDERS]
    nodes.handover()
    histories = [len(x.history()) for x in futures]
    done = command("check", "--tasks", "deployed_app", "--json")
    report = json.loads(done.stdout)
    assert report.pop("not_known") == {"the code of a workflow after its last recorded call": 2}
    assert report == {"replayed": 2, "bound": 0, "findings": []}
    app.deploy("typed")
    done = command("check", "--tasks", "deployed_app", "--save", str(app.folder / "runs"))
    assert (done.returncode, done.stdout.count("would pause: 1 x")) == (1, 2)
    assert [len(x.history()) for x in futures] == histories
    assert app.ledger() == ["charged", "box"] * 2


@pytest.mark.slow(versions=True)
def test_the_nodes_signatures_are_compared_and_the_unknown_is_listed(app, nodes, monkeypatch):
    waiting = [nodes.options(delay=600).submit("deployed_app.record", "word")]
    waiting.append(app.waiting(deployed_app.order.submit([b""])))
    nodes.signal(waiting[1], "early")
    assert deployed_app.pay.submit(1).exception(60)
    report = check(nodes)
    assert report
    assert {
        "not known: 1 x a signal that its task has not read",
        "not known: 1 x a failed run of deployed_app.pay, if it is resumed",
    } <= set(str(report).splitlines())
    monkeypatch.setattr(deployed_app.record, "_function", lambda level="", word="": None)
    (found,) = check(nodes).findings
    assert (found.effect, found.examples) == ("misbind", [waiting[0].task_id])
    assert all(future.cancel(kill=True) for future in waiting)
