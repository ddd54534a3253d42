"""Text ids in lists and descriptions, and the way from an id to its latest retry."""

import asyncio
import json
import uuid
from pathlib import Path

import pytest

import hustings as hs
from clusters import connected, local_cluster, steady_config
from harness import eventually
from hustings import cli
from hustings.options import MAX_TEXT_ID


@hs.task
def bill(card):
    if not Path(card).exists():
        raise ValueError("no card")
    return "paid"


@hs.task
def bill_by_child(card):
    return bill.options(task_id="of-a-task").submit(card).result()


@hs.workflow
def bill_by_workflow(card):
    return bill.options(task_id="of-a-workflow").submit(card).result()


@hs.workflow
def read_latest(task_id):
    future = hs.current_cluster().future(task_id).latest()
    hs.get_context().sleep(3)
    return future.result()


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(1, slots=2) as made:
        yield made


@pytest.fixture
def run(cluster, capsys):
    def run(*words):
        cli.main([*words, "--connect", cluster.nodes[0].address])
        return "".join(capsys.readouterr())

    return run


def test_lists_show_and_search_the_text(cluster, run, tmp_path):
    waiting = bill.options(task_id="Acme-waits", delay=3600).submit(__file__)
    failed = bill.options(task_id="acme-fails").submit(str(tmp_path / "card"))
    paid = bill.options(task_id="paid-ACME").submit(__file__)
    assert (type(failed.exception(60)), paid.result(60)) == (ValueError, "paid")
    expected = {
        waiting.task_id: "Acme-waits",
        failed.task_id: "acme-fails",
        paid.task_id: "paid-ACME",
    }
    for rows in (
        cluster.tasks(text_id="acme"),
        json.loads(run("tasks", "--json", "--text-id", "aCMe")),
    ):
        assert {row["task_id"]: row["text_id"] for row in rows} == expected
    for task, text in expected.items():
        assert cluster.describe(task).text_id == text
        assert text in run("tasks")
        assert text in run("show", task)
    assert [task.text_id for task in cluster.failed(text_id="FAILS")] == ["acme-fails"]
    assert run("failed", "--text-id", "paid") == "no failed tasks\n"
    for more in ([], ["--json"], [failed.task_id]):
        assert "acme-fails" in run("failed", *more)
    assert waiting.cancel()


def test_a_uuid_is_no_text_and_a_long_text_is_cut(cluster):
    ids = [str(uuid.uuid4()), "é" * 9999 + "a", "é" * 9999 + "b"]
    futures = [bill.options(task_id=given).submit(__file__) for given in ids]
    assert hs.gather(*futures, timeout=60) == ["paid"] * 3
    assert len({future.task_id for future in futures}) == 3
    cut = "é" * (MAX_TEXT_ID - 3) + "..."
    assert [future.describe().text_id for future in futures] == [None, cut, cut]


@pytest.mark.parametrize(
    ("parent", "text"), [(bill_by_child, "of-a-task"), (bill_by_workflow, "of-a-workflow")]
)
def test_a_child_has_its_text(cluster, parent, text):
    assert parent.submit(__file__).result(60) == "paid"
    assert cluster.describe(text).text_id == text


def test_an_id_keeps_its_error_and_leads_to_its_latest_retry(cluster, run, tmp_path):
    card = tmp_path / "card"
    first = bill.options(task_id="invoice").submit(str(card))
    assert first.exception(60)
    assert first.latest() is first
    (second,) = cluster.retry("invoice")
    assert second.exception(60)
    card.touch()
    (third,) = cluster.retry(second)
    assert third.result(60) == "paid"

    # This client has the outcome already, and the other one gets it now.
    repeated = cluster.future("invoice"), bill.options(task_id="invoice").submit(str(card))
    errors = [future.exception(60) for future in repeated]
    with connected(cluster.nodes[0].address, allow_pickle=True) as other:
        errors.append(other.future("invoice").exception(60))
    for error in errors:
        assert (type(error), str(error)) == (ValueError, "no card")
        assert third.task_id in error.__notes__[-1]
    for future in (first, second, cluster.future("invoice")):
        assert future.latest().task_id == third.task_id
    assert asyncio.run(first.latest_async()).result(60) == "paid"
    assert third.latest() is third
    assert [row["text_id"] for row in cluster.tasks(text_id="invoice")] == ["invoice"] * 3
    assert first.describe().latest_retry == third.task_id
    assert third.task_id in run("show", "invoice")
    assert third.task_id in run("result", "invoice")


@pytest.mark.slow
def test_a_workflow_records_the_latest_retry(cluster, tmp_path):
    card = tmp_path / "card"
    assert bill.options(task_id="read-later").submit(str(card)).exception(60)
    card.touch()
    cluster.retry("read-later")
    assert read_latest.submit("read-later").result(60) == "paid"


@pytest.mark.slow
def test_the_record_of_a_failure_leads_to_its_retry(tmp_path):
    config = steady_config(limits=hs.Limits(outcome_ttl_s=1))
    with local_cluster(1, slots=1, config=config) as cluster:
        assert bill.options(task_id="old").submit(str(tmp_path / "card")).exception(60)
        eventually(lambda: not cluster.tasks())
        cluster.pause_function(bill.name)
        (retry,) = cluster.retry("old")
        assert retry.task_id in cluster.future("old").exception(60).__notes__[-1]
        assert cluster.future("old").latest().task_id == retry.task_id
        assert retry.cancel()
