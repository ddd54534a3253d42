"""The description of a task, and finding it by its key."""

import datetime
import decimal
import json

import pytest

import hustings as hs
import stuck_tasks
from harness import eventually


@pytest.mark.slow
def test_a_workflow_lists_its_calls_also_under_the_next_leader(nodes, plain, command):
    future = plain.options(key="order 7").submit(stuck_tasks.approve, -7)
    assert plain.find("order 7") == future.task_id
    assert command("signal", "--key", "order 7", "aproved", '"yes"').returncode == 0
    eventually(lambda: "for the signal" in future.describe().why)
    found = future.describe()
    calls = [(step["kind"], step["state"]) for step in found.steps]
    assert calls == [
        ("step", "returned"),
        ("sleep", "elapsed"),
        ("child", "ended"),
        ("wait_for", "waiting"),
    ]
    step, sleep, child, wait = found.steps
    assert (step["call"], step["result"]["value"]) == ("step reserve(order=-7)", {"reserved": -7})
    assert found.submitted_at <= step["began_at"] <= sleep["began_at"] <= sleep["ended_at"]
    assert step["ended_at"] <= sleep["ended_at"] - 0.04
    assert ([x["task_id"] for x in found.children], wait["ended_at"]) == ([child["child"]], None)
    assert [(x["name"], x["value"]["value"]) for x in found.signals] == [("aproved", "yes")]
    assert json.loads(command("show", "--key", "order 7", "--json").stdout) == vars(found)
    assert 'signal "approved", and got "aproved"' in " ".join(command("status").stdout.split())
    nodes.handover()
    assert [x["began_at"] for x in future.describe().steps] == pytest.approx(
        [x["began_at"] for x in found.steps], abs=1
    )
    plain.signal(plain.find("order 7"), "approved", 1)
    hs.wait([future], 60)
    assert future.describe().result["value"] == 1
    assert "only unfinished and failed tasks keep them" in str(future.describe())
    with pytest.raises(hs.TaskNotFoundError, match="order 7"):
        plain.find("order 7")


def test_small_values_are_whole_and_text_stays_text(plain):
    values = [
        "x" * 5000,
        -(2**70),
        decimal.Decimal("1.5"),
        datetime.date(2020, 1, 2),
        {1: (b"a",)},
        "\x1b[2J\u202e",
    ]
    future = plain.options(delay=1000, retries=2, priority=0).submit(
        stuck_tasks.echo, *values, order=stuck_tasks.Order(1, "a@b")
    )
    found = future.describe()
    assert found.arguments["value"] == {
        "args": [values[0], str(values[1]), "1.5", "2020-01-02", {"1": ["b'a'"]}, values[-1]],
        "kwargs": {"order": {"number": 1, "email": "a@b"}},
    }
    assert found.options.items() >= {"delay": 1000, "retries": 2, "priority": 0}.items()
    assert str(found).replace("\n", "").isprintable()


@pytest.mark.slow
def test_only_a_client_that_allows_pickle_decodes_it(nodes, plain):
    zero = 0
    future = nodes.submit(lambda x, y: x / zero, 3, bytes(1 << 20))
    hs.wait([future], 60)
    assert future.describe().arguments["value"]["args"] == [3, bytes(1 << 20)]
    assert "value" not in plain.describe(future).arguments


def test_arguments_that_are_not_to_be_kept_are_never_shown(plain):
    future = plain.options(keep_arguments=False, delay=1000).submit(stuck_tasks.echo, "secret")
    assert "secret" not in str(vars(future.describe()))
    assert future.describe().missing == ["arguments: it has keep_arguments=False"]


@pytest.mark.slow
def test_a_long_journal_comes_in_pages_and_says_what_is_left_out(plain):
    future = plain.submit(stuck_tasks.many_steps, 50, 60_000)
    hs.wait([future], 60)
    found = future.describe(steps=45)
    assert [int(step["result"]["value"]) for step in found.steps] == list(range(5, 50))
    assert found.missing == ["5 earlier steps"]


def test_an_inline_cluster_describes_and_finds():
    with hs.testing.inline() as cluster:
        future = cluster.options(key="k").submit(stuck_tasks.approve, 1)
        assert cluster.describe(cluster.find("k")).steps[0]["result"]["value"] == {"reserved": 1}
        assert future.describe().arguments["text"] == "(1)"


@pytest.mark.slow
def test_calls_have_times():
    with hs.Cluster.local(1) as cluster:
        future = cluster.submit(stuck_tasks.many_steps, 1, 1)
        hs.wait([future], 60)
        assert future.describe().steps[0]["ended_at"] is not None


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"chunksize": 3}, {"ordered": False, "buffersize": 2}])
def test_an_error_of_map_notes_its_index_and_input(nodes, options):
    with pytest.raises(ZeroDivisionError) as caught:
        list(nodes.map(stuck_tasks.divide, iter([4, 3, 2, 1, 0, 5]), "abcdef", **options))
    note = caught.value.__notes__[-1]
    assert note.startswith("map: the call at index 4 failed")
    assert note.endswith("its input: (0, 'e')")
