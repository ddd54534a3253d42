"""The view of the work in a real browser, and what a page shows to whom."""

import json
import warnings

import pytest

import hustings as hs
import stuck_tasks
from browser_tabs import MARKUP, Tab, browser
from harness import eventually, run_command
from http_requests import ask

__all__ = ["browser"]  # a fixture


@pytest.fixture
def start():
    nodes = []

    def start_node(**options):
        nodes.append(
            node := hs.Node("n1", slots=2, config=hs.Config.ci(), tasks=["stuck_tasks"], **options)
        )
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", hs.HustingsWarning)
            node.start()
        return node, f"127.0.0.1:{node.http_address.rpartition(':')[2]}"

    yield start_node
    for node in nodes:
        node.abort()


@pytest.mark.slow
@pytest.mark.parametrize("width", [390, 1400])
def test_a_stuck_task_and_a_misspelt_signal_are_found(browser, start, width, monkeypatch):
    monkeypatch.setenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", "65536")  # a page shows only small values
    node, page = start(http="127.0.0.1:0", http_values=True)
    with hs.Cluster.connect(node.address) as cluster:
        cluster.submit(stuck_tasks.deadlock)
        cluster.signal(
            cluster.options(key=MARKUP).submit(stuck_tasks.approve, MARKUP), "aproved", MARKUP
        )
        tab = Tab(browser, f"http://{page}/#work", width, "light")
        tab.wait_text(".hst-alarm", "aproved")
        status = json.loads(run_command("status", "--json", "--connect", node.address).stdout)
        assert status["problems"][0]["text"] == tab.text(".hst-alarm")
        tab.wait_text(".hst-running", "lock.acquire()")
        tab.page.click(".hst-running .hst-id")
        tab.wait_text(".hst-stack mark", "in deadlock")
        tab.wait_text(".hst-output", "taking it twice")
        tab.wait_text(".hst-functions", "1 of 1")
        tab.wait_text(".hst-lanes", "MiB")
        tab.page.wait_for_selector(".hst-lane i[title*=deadlock]")
        tab.page.fill(".hst-ask input", MARKUP)
        tab.page.keyboard.press("Enter")
        tab.wait_true("document.querySelectorAll('.hst-tasks tbody tr').length === 1")
        tab.page.click(".hst-tasks .hst-id")
        tab.wait_text(".hst-work .hst-one", "step reserve(order=")
        assert f'aproved: "{MARKUP}"' in tab.text(".hst-work .hst-one")
        assert (tab.page.locator("img").count(), tab.complaints) == (0, [])
        assert tab.overflow() <= 0
        tab.page.close()


@pytest.mark.slow
def test_the_tasks_of_one_client_or_limit_are_found(browser, start):
    node, page = start(http="127.0.0.1:0")
    with hs.Cluster.connect(node.address, client=MARKUP) as cluster:
        for options in ({}, {"limit": hs.Limit(MARKUP, 1)}, {"client": "other"}):
            cluster.options(labels={"zone": "none"}, **options).submit(stuck_tasks.deadlock)
        tab = Tab(browser, f"http://{page}/#work", 390, "light")
        tab.wait_text(".hst-clients", "2 clients")
        tab.wait_text(".hst-clients tbody tr", MARKUP)
        tab.page.click(".hst-clients button")
        tab.wait_true("document.querySelectorAll('.hst-tasks tbody tr').length === 2")
        tab.page.fill(".hst-ask [aria-label='limit key']", MARKUP)
        tab.page.keyboard.press("Enter")
        tab.wait_true("document.querySelectorAll('.hst-tasks tbody tr').length === 1")
        assert tab.text(".hst-tasks tbody").count(MARKUP) == 2
        tab.page.click(".hst-tasks .hst-id")
        tab.wait_text(".hst-work .hst-one dl", MARKUP)
        assert (tab.page.locator("img").count(), tab.complaints) == (0, [])
        assert tab.overflow() <= 0
        tab.page.close()


@pytest.mark.parametrize("failures", [False, True])
def test_clients_and_limits_are_shown_and_selected_only_by_the_flag(start, failures):
    node, page = start(http="0.0.0.0:0", http_open=True, http_failures=failures)
    with hs.Cluster.connect(node.address) as cluster:
        later = {"delay": 3600, "client": "its-client", "limit": hs.Limit("its-limit", 1)}
        future = cluster.options(**later).submit(stuck_tasks.deadlock)
        cluster.options(delay=3600).submit(stuck_tasks.deadlock)
    for path in ("/tasks", "/search", f"/describe?task={future.task_id}"):
        answer = str(ask(page, path))
        assert ("its-client" in answer, "its-limit" in answer) == (failures, failures), path
    for query in ("client=its-client", "limit_key=its-limit"):
        assert ask(page, f"/trouble?{query}")[0] == (200 if failures else 400)
        for code, _, body in (ask(page, f"{path}?{query}") for path in ("/tasks", "/search")):
            assert code == (200 if failures else 400)
            if failures:
                assert [row["task_id"] for row in json.loads(body)["tasks"]] == [future.task_id]


@pytest.mark.parametrize("failures", [False, True])
def test_text_ids_are_shown_and_searched_only_by_the_flag(start, failures):
    node, page = start(http="0.0.0.0:0", http_open=True, http_failures=failures)
    with hs.Cluster.connect(node.address) as cluster:
        never = {"labels": {"zone": "none"}, "queue_timeout": 0.01}
        future = cluster.options(task_id="its-invoice", **never).submit(stuck_tasks.deadlock)
        assert future.exception(60)
    task = future.task_id
    for path in ("/tasks", "/search", "/trouble", f"/task?task={task}", f"/describe?task={task}"):
        code, _, body = ask(page, path)
        assert (code, "its-invoice" in str(body)) == (200, failures), path
    assert len(json.loads(ask(page, "/search?search=INVO")[2])["tasks"]) == failures
    assert json.loads(ask(page, "/trouble?search=INVO")[2])["failed"]["found"] == failures


@pytest.mark.slow
@pytest.mark.parametrize(("failures", "values"), [(False, False), (True, False), (True, True)])
def test_values_and_stacks_are_shown_only_by_their_flags(start, failures, values):
    node, page = start(http="0.0.0.0:0", http_open=True, http_failures=failures, http_values=values)
    with hs.Cluster.connect(node.address) as cluster:
        future = cluster.options(key="its-key").submit(stuck_tasks.approve, "its-argument")
        cluster.signal(future, "other", "its-signal")
        eventually(lambda: "for the signal" in future.describe().why)
        described = future.describe()
    tasks = future.task_id, described.children[0]["task_id"]
    paths = [*(f"/describe?task={task}" for task in tasks), "/search", "/runners", "/trouble"]
    answers = [ask(page, path) for path in paths]
    assert {answer[0] for answer in answers} == {200}
    assert [text in str(answers) for text in ("its-key", "its-argument", "its-signal")] == [
        failures,
        values,
        values,
    ]
    assert (json.loads(answers[0][2]) == vars(described)) == values
    assert len(json.loads(ask(page, "/search?search=its-key")[2])["tasks"]) == failures
    assert ask(page, f"/stack?task={future.task_id}")[0] == (200 if failures else 400)


def test_an_open_page_shows_no_values_without_failures():
    with pytest.raises(hs.ConfigError, match="--http-failures"):
        hs.Node(http="0.0.0.0:0", http_open=True, http_values=True).bind()
