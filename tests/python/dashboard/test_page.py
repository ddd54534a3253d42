"""The live page in a headless Chromium: what it shows of elections, steals and tasks, and that it
keeps to its own rules."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

import fault_tasks
import hustings as hs
from browser_tabs import MARKUP, Tab, Told, browser as browser, make_status
from clusters import local_cluster
from harness import eventually
from hustings.integrations import notebook as watch
from hustings.integrations.dashboard.feed import Feed
from rows import IDS, Rows

POSITIONS = [(0, 0), (4, 1), (2, 3)]


@pytest.fixture
def cluster() -> Iterator[hs.Cluster]:
    config = hs.Config.ci(placement="random")
    with local_cluster(
        3, name="page", isolated=True, slots=1, positions=POSITIONS, config=config
    ) as made:
        yield made


@pytest.fixture
def address(cluster: hs.Cluster) -> Iterator[str]:
    """The page of a node that outlives all that happens to the others."""
    join = [str(node.address) for node in cluster.nodes]
    node = hs.Node(
        "viewer",
        join=join,
        slots=1,
        position=(5, 2),
        config=hs.Config.ci(),
        allow_pickle=True,
        http="127.0.0.1:0",
    )
    node.start()
    yield f"http://{node.http_address}/"
    node.stop(5)


@pytest.mark.slow
def test_a_suspicion_that_proved_false_is_no_part_of_the_next_failover(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(5.0, "n3", "suspected", "n1", term=1, value=0.4)
    rows.add(5.1, "n3", "false_suspicion", "n1", term=1, value=0.5)
    rows.campaign(15.0, "n4", 2, "n1", "n2", "n3", "n5")
    view = Told(browser)
    view.tell(rows, make_status("n4", 2, "n1"), 20.0)
    # The winner suspected n1 after 20 ms of silence and led 10 ms later.
    view.wait_text(".hst-happened", "n4 leads in term 2, 30 ms after n1 was last heard")
    width = "document.querySelector('.hst-gap').getAttribute('width')"
    assert float(view.page.evaluate(width)) < 10, "of 1000 for two minutes"
    assert view.complaints == []


@pytest.mark.slow
def test_a_dead_node_has_no_score(browser: Any) -> None:
    view = Told(browser)
    view.tell(Rows(), make_status("n2", 2, "n1"), 1.0)
    view.wait_text(".hst-nodes", "gone")
    assert view.page.locator(".hst-nodes td:nth-child(3)").all_inner_texts()[:2] == [
        "\u2013",
        "0.50",
    ]
    dead, leader = (view.page.locator(f".hst-node[data-name={x}]") for x in ("n1", "n2"))
    assert [x.get_attribute("data-state") for x in (dead, leader)] == ["gone", "leads"]
    assert ["score" in x.text_content() for x in (dead, leader)] == [False, True]


@pytest.mark.slow
def test_without_a_majority_the_page_says_whom_to_start(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(60.0, "n1", "member_lost", "n3", value=0.4, detail="n3: its port answers no more")
    rows.add(61.0, "n1", "member_lost", "n5", value=0.4, detail="n5: its port answers no more")
    rows.add(62.0, "n2", "suspected", "n1", term=1, value=0.1, detail="connection refused")
    for again in range(100):
        for name in ("n2", "n4"):
            rows.add(63.0 + again, name, "polled", "n1", term=1)
            rows.add(63.1 + again, name, "poll_lost", "n1", term=1, detail="agrees")
    view = Told(browser)
    view.tell(rows, make_status(None, 1, "n1", "n3", "n5"), 200.0)
    view.page.wait_for_selector(".hst-alarm")
    told = view.text(".hst-alarm")
    assert re.fullmatch(r"n1.*, n3.*, n5.* refuse connections.*; start one of them\.", told), told
    assert told.count("since ") in (1, 3), "one time for all, or one for each"
    assert view.page.locator("tr[data-state=gone]").count() == 3
    lines = view.page.locator(".hst-events li").all_inner_texts()
    assert len(lines) == 6, "polls that are repeated are one line"
    assert any("n2 found no majority in 100 polls" in line for line in lines)
    assert view.complaints == []


@pytest.mark.slow
def test_a_leader_that_lost_its_majority_leads_no_more(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    view = Told(browser)
    view.tell(rows, make_status("n1", 1), 30.0)
    view.tell(rows, make_status(None, 1, "n3", "n4", "n5"), 30.0)
    # The red part reaches the present, which is at 1000.
    gap = "[...document.querySelectorAll('.hst-gap')].at(-1)"
    view.wait_true(f"{gap} && +{gap}.getAttribute('x') + +{gap}.getAttribute('width') > 999")
    assert view.complaints == []


@pytest.mark.slow
def test_a_failed_callback_is_listed_and_events_for_plots_are_not(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "callback_failed", detail=MARKUP)
    # More than the page keeps: they must not evict the line.
    for kind in ("peer_down", "peer_up", "peer_stopping", "runner_ready", "events_dropped") * 90:
        rows.add(1.0, "n1", kind, "n2")
    view = Told(browser)
    view.tell(rows, make_status("n1", 1), 2.0)
    view.wait_text(".hst-happened", "a callback failed")
    lines = view.page.locator(".hst-events li span").all_inner_texts()
    assert lines == [f"n1: a callback failed: {MARKUP}"]
    assert view.complaints == []


def test_a_leader_that_died_before_the_page_was_opened_is_on_it(browser: Any) -> None:
    rows = Rows()
    rows.add(0.1, "n2", "followed", "n1", term=1)
    rows.campaign(30.0, "n2", 2, "n1", "n3")
    rows.add(30.1, "n2", "member_lost", "n1", value=0.1, detail="n1: its port answers no more")
    view = Told(browser)
    view.tell(rows, make_status("n2", 2, voters=3), 60.0)
    view.wait_text(".hst-ribbon-legend", "n1")
    bars = view.page.locator(".hst-fill title").all_text_contents()
    assert bars == ["term 1: n1", "term 2: n2"]
    assert view.complaints == []


@pytest.mark.slow
def test_a_partition_has_two_sides_and_its_old_leader_believes(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(10.0, "n1", "fault", None, detail="partitioned: n1 n2 | n3 n4 n5")
    rows.campaign(10.4, "n5", 2, "n1", "n3", "n4")
    for name in ("n1", "n2"):
        rows.add(13.4, "n5", "member_lost", name, value=3.0, detail=f"{name}: its lease ran out")
    view = Told(browser)
    view.tell(rows, make_status("n5", 2, "n1", "n2"), 20.0)
    view.page.wait_for_selector(".hst-sides li")
    assert view.page.locator(".hst-sides li").all_inner_texts() == [
        "n1, n2: 2 of 5 voters; n1 believes that it leads",
        "n3, n4, n5: 3 of 5 voters; n5 leads",
    ]
    assert view.page.locator("tr[data-state=gone] td:nth-child(2)").all_inner_texts() == [
        "cut off",
        "cut off",
    ]
    assert view.page.locator(".hst-belief").count() == 1
    rows.add(20.0, "n1", "fault", None, detail="healed")
    rows.add(20.1, "n1", "stepped_down", "n1", term=1)
    view.tell(rows, make_status("n5", 2), 30.0)
    view.page.wait_for_selector(".hst-sides", state="hidden")
    belief = "document.querySelector('.hst-belief').getAttribute('width')"
    view.wait_true(f"{belief} > 75 && {belief} < 85")  # 9.7 s of two minutes, of 1000
    assert view.complaints == []


def test_a_node_that_was_frozen_and_killed_later_is_missed_since_its_death(browser: Any) -> None:
    rows = Rows()
    rows.campaign(10.0, "n2", 2, "n1", "n3")
    rows.add(610.0, "n2", "member_lost", "n1", value=0.5, detail="n1: its port answers no more")
    view = Told(browser)
    ended_at = time.time()
    view.tell(rows, make_status("n2", 2, "n1", voters=3), 620.0)
    view.wait_text(".hst-alarm", "n1 does not answer since")
    died = {time.strftime("%H:%M", time.localtime(ended_at - late)) for late in (10.5, 9.0)}
    assert any(f"since {at};" in view.text(".hst-alarm") for at in died)
    assert view.complaints == []


@pytest.mark.slow
def test_after_two_cuts_no_side_has_a_majority(browser: Any) -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(10.0, "n1", "fault", None, detail="partitioned: n1 | n2 n3")
    rows.campaign(10.4, "n3", 2, "n1", "n2")
    rows.add(13.4, "n3", "member_lost", "n1", value=3.0, detail="n1: its lease ran out")
    rows.add(15.0, "n1", "fault", None, detail="partitioned: n3 | n1 n2")
    view = Told(browser)
    status = {**make_status(None, 2, "n1", voters=3), "voters_reachable": 1}
    view.tell(rows, status, 20.0)
    view.wait_text(".hst-alarm", "No side of the partition has 2 of 3 voters: n1 | n2 | n3.")
    assert "cluster.heal() in Python ends it." in view.text(".hst-todo")
    sides = view.page.locator(".hst-sides li")
    assert sides.all_inner_texts() == [
        "n1: 1 of 3 voters; n1 believes that it leads",
        "n2: 1 of 3 voters",
        "n3: 1 of 3 voters; n3 believes that it leads",
    ]
    # What is written when n1 is connected again, while n3 stays alone.
    rows.add(20.0, "n1", "fault", None, detail="partitioned: n3 | n1 n2")
    rows.campaign(20.4, "n2", 3, "n3", "n1")
    view.tell(rows, make_status("n2", 3, "n3", voters=3), 25.0)
    view.wait_text(".hst-sides", "n1, n2: 2 of 3 voters; n2 leads")
    assert sides.count() == 2
    # The page of whoever made the cuts knows who is apart, and has a button.
    alone = {"nodes": dict.fromkeys(("n1", "n2", "n3"), "running"), "apart": ["n1", "n3"]}
    view.tell(rows, status, 25.0, controls=alone)
    view.wait_text(".hst-alarm", "No side of the partition has 2 of 3 voters: n3 | n1 | n2.")
    assert view.complaints == []


@pytest.mark.slow
def test_voters_that_are_out_of_reach_without_a_known_cause_are_counted(browser: Any) -> None:
    view = Told(browser)
    view.tell(Rows(), {**make_status(None, 2, voters=3), "voters_reachable": 1}, 20.0)
    view.wait_text(".hst-alarm", "Only 1 of 3 voters can be reached, and it takes 2.")
    assert view.complaints == []


@pytest.mark.slow
def test_names_keep_their_colours_ends_and_directions(browser: Any) -> None:
    from hustings.viz import style

    view = Told(browser)
    names = [*IDS, "tasks-voter-0", "tasks-voter-1", "שלום", "0", "a b"]
    reckoned = "async (names) => names.map((await import('/view.js')).colourOf)"
    assert view.page.evaluate(reckoned, names) == [style.number_of(name) for name in names]
    rows, status = Rows(), make_status("n1", 1)
    rows.add(0.0, "n1", "voted", "n2", term=1)
    called = {"n1": "שלום", "n2": "tasks-voter-0", "n3": "tasks-voter-1"}
    for member in status["members"]:
        member["name"] = called.get(member["name"], member["name"])
    rows[0]["node_name"] = called["n1"]
    view.tell(rows, status, 1.0)
    shown = view.page.locator(".hst-name").all_text_contents()
    assert len(set(shown)) == 5, shown
    assert {"tas…r-0", "tas…r-1"} <= set(shown)
    line = view.page.locator(".hst-events li span")
    assert line.inner_text() == "שלום votes for tasks-voter-0 in term 1"
    # The name stands where the sentence begins, at the left.
    left = "(e) => e.querySelector('bdi').getBoundingClientRect().x - e.getBoundingClientRect().x"
    assert line.evaluate(left) < 1
    assert view.complaints == []


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_an_election_is_seen_as_it_happens(browser: Any, cluster: hs.Cluster, address: str) -> None:
    tabs = [
        Tab(browser, address, width, scheme)
        for width, scheme in ((375, "light"), (768, "dark"), (1280, "light"), (1920, "dark"))
    ]
    old = cluster.wait_leader().name
    for tab in tabs:
        tab.wait_text(".hst-leader", f"{old} leads")
        tab.wait_true("document.querySelectorAll('.hst-node').length === 4")
        assert tab.overflow() <= 0
    cluster.kill(old)
    new = cluster.wait_leader().name
    assert new != old
    for tab in tabs:
        tab.wait_text(".hst-leader", f"{new} leads")
        tab.wait_seen("vote")
        tab.page.click("button:text-is('elections')")
        tab.wait_text(".hst-happened", f"{new} leads in term")
        tab.page.wait_for_selector(".hst-gap", state="attached")
        tab.wait_text(".hst-nodes tr[data-state=leads]", new)
        assert tab.overflow() <= 0
        assert tab.complaints == []


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_tasks_steals_and_reasons_are_shown_and_names_are_text(
    browser: Any, cluster: hs.Cluster, address: str, gate: Any
) -> None:
    tab = Tab(browser, address, 1280, "dark")
    ended = threading.Event()

    def work() -> None:
        while not ended.is_set():
            tasks = [
                cluster.submit(fault_tasks.breathe, 0.2 if n % 20 == 0 else 0.005)
                for n in range(120)
            ]
            hs.wait(tasks, timeout=60)

    worker = threading.Thread(target=work)
    worker.start()
    try:
        tab.wait_seen("steal")
        tab.wait_text(".hst-happened", "took")
    finally:
        ended.set()
        worker.join(60)
    cluster.wait_idle()
    odd = hs.task(name=MARKUP)(fault_tasks.wait_here.__wrapped__)
    held = [cluster.submit(odd, gate.path) for _ in range(12)]
    tab.page.click(".hst-views >> text=Work")
    tab.page.select_option(".hst-tasks select", "assigned")
    tab.page.wait_for_selector(f".hst-tasks bdi:text-is({MARKUP!r})")
    tab.page.click(".hst-tasks .hst-id >> nth=0")
    # Whether it runs or is queued is a matter of chance; both are told in a sentence.
    tab.page.wait_for_selector(".hst-because b")
    told = tab.page.inner_text(".hst-because")
    assert len(told.split()) > 3, told
    assert tab.page.query_selector("img") is None
    gate.open()
    assert all(task.result(60) > 0 for task in held)
    tab.page.select_option(".hst-tasks select", "succeeded")
    tab.page.wait_for_selector(".hst-tasks tbody >> text=breathe")
    tab.page.fill(".hst-ask input", str(held[0].task_id))
    tab.page.click(".hst-ask button")
    tab.wait_text(".hst-because", "succeeded")
    assert tab.complaints == []


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_page_whose_node_ends_says_so_and_finds_it_again(browser: Any) -> None:
    first = hs.Node("n1", slots=1, config=hs.Config.ci(), http="127.0.0.1:0")
    with pytest.warns(hs.HustingsWarning):
        first.start()
    tab = Tab(browser, f"http://{first.http_address}/", 1280, "light")
    tab.wait_text(".hst-link", "live")
    place = first.http_address
    first.stop(5)
    tab.wait_text(".hst-link", "reconnecting")
    second = hs.Node("n2", slots=1, config=hs.Config.ci(), http=place)
    with pytest.warns(hs.HustingsWarning):
        eventually(lambda: second.start() is not None)
    try:
        tab.wait_text(".hst-link", "live")
        tab.wait_text(".hst-leader", "n2 leads")
        tab.wait_true("document.querySelectorAll('.hst-node').length === 1")
    finally:
        second.stop(5)


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_a_page_whose_node_dies_moves_to_another_nodes_page(
    browser: Any, cluster: hs.Cluster, address: str
) -> None:
    join = [str(node.address) for node in cluster.nodes]
    config = hs.Config.ci()
    dying = hs.Node(
        "dying", join=join, slots=1, config=config, allow_pickle=True, http="127.0.0.1:0"
    )
    dying.start()
    tab = Tab(browser, f"http://{dying.http_address}/", 1280, "light")
    tab.wait_text(".hst-nodes", "viewer")
    tab.wait_text(".hst-happened", f"viewer started, page at {address.split('/')[2]}")
    dying.stop(5)
    tab.page.wait_for_url(address)
    tab.wait_text(".hst-link", "live")


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_same_module_is_the_widget_of_notebooks(
    browser: Any, cluster: hs.Cluster, address: str
) -> None:
    told: list[dict[str, Any]] = []
    feed = Feed(cluster, None)
    feeder = watch.Feeder(feed, told.append, 0.1)
    feeder.on_message({"type": "start"})
    news = eventually(lambda: next((m for m in told if m["news"]["rows"]), None))
    feeder.stop()
    tab = Tab(browser, address, 1000, "light")
    tab.page.evaluate(
        """async () => {
          const { default: widget } = await import("/view.js");
          const el = document.createElement("div");
          el.id = "cell";
          document.body.append(el);
          window.said = [];
          window.kernel = {
            on(kind, hear) { this[kind] = hear; }, off() {}, send(m) { said.push(m); },
            hear(message) { this["msg:custom"](message); }, get: () => window.early,
          };
          widget.render({ model: window.kernel, el });
        }"""
    )
    assert tab.page.evaluate("window.said") == [{"type": "start"}]
    tab.wait_text("#cell .hst-link", "kernel gone or busy")
    tab.page.evaluate(
        "(early) => { window.early = early; setInterval(window.kernel['change:early'], 100); }",
        {**watch.first_news(feed), "told_at": time.time() + 30},
    )
    tab.wait_text("#cell .hst-leader", f"{cluster.wait_leader().name} leads")
    tab.wait_text("#cell .hst-link", "kernel busy")
    tab.page.evaluate(
        """(news) => {
          kernel.send = ({ type }) => type === "ping" && kernel.hear({ type: "pong" });
          window.telling = setInterval(() => kernel.hear(news), 500);
        }""",
        news,
    )
    tab.wait_text("#cell .hst-link", "live")
    tab.wait_text("#cell .hst-leader", f"{cluster.wait_leader().name} leads")
    tab.wait_true("document.querySelectorAll('#cell .hst-node').length >= 3")
    tab.page.evaluate("() => { kernel.send = () => {}; }")
    tab.wait_text("#cell .hst-verdict", "kernel is busy")
    tab.page.evaluate("clearInterval(window.telling)")
    tab.wait_text("#cell .hst-verdict", "kernel is gone")
    tab.page.evaluate("window.kernel.hear({ type: 'ended' })")
    tab.wait_text("#cell .hst-link", "ended")
    assert tab.complaints == []
