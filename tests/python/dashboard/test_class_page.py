"""What a class sees on the live page, in a headless Chromium: who is next, who is broken, every
term, and buttons that work without a mouse."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from browser_tabs import Tab, Told, browser, make_status  # noqa: F401
from clusters import local_cluster
from harness import eventually
from rows import IDS, Rows

WELL = "document.querySelector('.hst-broken').hidden"


def ranked(*rows: tuple[str, float, bool]) -> list[dict[str, Any]]:
    return [{"node": IDS[name], "score": score, "caught_up": up} for name, score, up in rows]


@pytest.mark.slow
def test_the_next_leaders_stand_in_the_agreed_order(browser: Any) -> None:  # noqa: F811
    view = Told(browser, 390)
    rows = Rows()
    rows.add(0.0, "n4", "became_leader", "n4", term=1)
    rows.add(5.0, "n4", "member_lost", "n2", value=3.0, detail="n2: its lease ran out")
    status = make_status("n4", 1, "n2")
    status["ranking"] = ranked(
        ("n4", 0.9, True),
        ("n3", 0.8, True),
        ("n1", 0.7, True),
        ("n2", 0.8, False),
        ("n5", 1, False),
    )
    view.tell(rows, status, 10.0)
    assert view.page.locator(".hst-heirs bdi").all_inner_texts() == ["n3", "n1", "n5"]
    assert view.page.locator(".hst-heirs small").all_inner_texts() == ["0.80", "0.70", "log behind"]
    assert view.text(".hst-broken").split() == ["n2", "silent"]
    assert not view.page.is_visible(".hst-desk"), "this page may only look"
    assert view.overflow() <= 0
    assert view.complaints == []


def test_the_page_of_a_local_cluster_says_how_its_killed_node_starts(browser: Any) -> None:  # noqa: F811
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.fault(5.0, "killed", "n3")
    view = Told(browser)
    view.tell(rows, make_status("n1", 1, "n3", voters=3), 10.0)
    view.wait_text(".hst-todo", "--http-start")
    controls = {"nodes": {"n1": "running", "n2": "running", "n3": "killed"}, "apart": []}
    view.tell(rows, make_status("n1", 1, "n3", voters=3), 10.0, controls=controls)
    view.wait_text(".hst-todo", "cluster.restart()")
    assert "--http-start" not in view.text(".hst-verdict")
    assert view.complaints == []


@pytest.mark.slow
def test_tasks_in_the_queues_of_nodes_count_as_waiting(browser: Any) -> None:  # noqa: F811
    view, status = Told(browser), make_status("n1", 1)
    view.tell(Rows(), status, 1.0)
    view.wait_text(".hst-now", "Nothing waits")
    status["counters"] = {"pending": 2}
    status["members"][1]["queued"] = 3
    view.tell(Rows(), status, 2.0)
    view.wait_text(".hst-now", "5 tasks wait")
    assert view.text("[data-counter=waiting] strong") == "5"
    status["counters"] = {"pending": 10, "delayed": 4}
    view.tell(Rows(), status, 3.0)
    view.wait_text(".hst-now", "9 tasks wait")
    assert view.text("[data-counter=waiting] strong") == "9"
    assert view.text("[data-counter=waiting] small") == "3 queued on nodes; 4 more not due"


@pytest.mark.slow
def test_every_term_says_how_it_came_about_and_how_long_it_took(browser: Any) -> None:  # noqa: F811
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.fault(10.0, "killed", "n1")
    rows.campaign(10.02, "n2", 2, "n1", "n3", "n4", "n5")
    rows.handover(40.0, "n2", 2, "n3")
    rows.campaign(50.0, "n4", 4, "n3", "n2", "n5")
    rows.fault(60.0, "partitioned: n4 | n1 n2 n3 n5")
    rows.campaign(60.5, "n5", 7, "n4", "n2", "n3")
    next(row for row in rows if row["kind"] == "campaigned" and row["term"] == 7)["rank"] = 1
    view = Told(browser)
    view.tell(rows, make_status("n5", 7), 70.0)
    told = [row.split("\t") for row in view.page.locator(".hst-terms tbody tr").all_inner_texts()]
    assert [(row[0], row[1], row[3], row[4]) for row in told] == [
        ("7", "n5", "n4 was cut off; n5 was second in line; nobody won terms 5 to 6", "30 ms"),
        ("4", "n4", "n3 fell silent", "30 ms"),
        ("3", "n3", "n2 handed over: drain", "2 ms"),
        ("2", "n2", "n1 was killed", "30 ms"),
        ("1", "n1", "the cluster was founded", "\N{EN DASH}"),
    ]
    assert told[-1][2].endswith("10.0 s")
    # A page that is open for a whole lesson keeps what the records no longer tell.
    view.tell(Rows(), make_status("n5", 7), 80.0)
    assert view.page.locator(".hst-terms tbody tr").count() == 5
    assert view.complaints == []


@pytest.mark.slow
def test_time_without_a_majority_is_no_time_of_leading(browser: Any) -> None:  # noqa: F811
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.add(7.0, "n1", "fault", None, detail="partitioned: n1 | n2 | n3")
    for voter in ("n2", "n3"):
        rows.add(7.1, voter, "suspected", "n1", term=1, value=0.1)
        rows.add(48.0, voter, "false_suspicion", "n1", term=1, value=41.0)
    rows.add(48.0, "n1", "fault", None, detail="healed")
    view = Told(browser)
    view.tell(rows, make_status("n1", 1, voters=3), 50.0)
    view.wait_text(".hst-terms", "still; 41.0 s without a majority")
    led = float(view.text(".hst-terms td:nth-child(3)").split(" \N{MIDDLE DOT} ")[1].split(" s")[0])
    assert 9.0 <= led < 20.0
    for part in ("gap", "belief"):
        width = f"+document.querySelector('.hst-{part}').getAttribute('width')"
        assert 340 < view.page.evaluate(width) < 343, "of 1000 for two minutes"
    assert view.complaints == []


@pytest.fixture
def lesson(tmp_path: Path) -> Iterator[hs.Cluster]:
    config = hs.Config.ci()
    with local_cluster(
        3, name="lesson", isolated=True, slots=1, config=config, data_dir=tmp_path
    ) as made:
        yield made


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_class_kills_leaders_and_heals_them_by_keyboard(
    browser: Any,  # noqa: F811
    lesson: hs.Cluster,
) -> None:
    with lesson.serve_page() as page:
        looking = Tab(browser, f"http://{page.address}/", 1280, "light")
        tab = Tab(browser, page.url, 390, "dark")
        assert tab.page.url == f"http://{page.address}/", "a projector does not show the secret"
        tab.page.wait_for_selector(".hst-desk")
        assert not looking.page.is_visible(".hst-desk")
        keys = tab.page.keyboard
        for view in ("Election", "Work"):
            keys.press("Tab")
            assert tab.page.evaluate("document.activeElement.textContent") == view
        keys.press("Tab")
        assert tab.page.evaluate("document.activeElement.tagName") == "SELECT"
        for key, word in (("Tab", "killed"), ("Tab+Tab", "frozen"), ("Tab+Tab+Tab", "cut off")):
            old = lesson.wait_leader().name
            tab.wait_true(
                f"document.querySelector('.hst-desk option').text === 'the leader, {old}'"
            )
            for press in key.split("+"):
                keys.press(press)
            keys.press("Enter")
            for shown in (tab, looking):
                shown.wait_text(".hst-broken", f"{old} {word}")
                shown.wait_true(
                    f"!document.querySelector('.hst-leader').textContent.includes('{old}')"
                )
            new = lesson.wait_leader().name
            tab.wait_text(".hst-leader", f"{new} leads")
            tab.wait_text(".hst-terms tbody tr:first-child", f"{old} was {word}")
            # A page has one open question at a time, so this also shows that no earlier one hangs.
            answer = tab.page.wait_for_event("response", lambda x: "/trouble" in x.url)
            assert answer.ok, answer.text()
            assert tab.overflow() <= 0
            tab.page.focus(".hst-broken button")
            keys.press("Enter")
            tab.wait_true(WELL)
            # The button that was pressed is gone; the keyboard goes on among the others.
            assert tab.page.evaluate("document.activeElement.textContent") == "Heal all"
            eventually(lambda: sum(m.alive for m in lesson.members()) == 3)
            tab.page.focus(".hst-desk select")
        assert tab.complaints == looking.complaints == [], tab.refusals + looking.refusals


@pytest.mark.slow
def test_a_projector_shows_all_nodes_and_their_assignments_and_steals(browser: Any) -> None:  # noqa: F811
    config = hs.Config.ci(placement="random")
    options = {"name": "projector", "slots": 1, "idle": hs.loads.constant(), "config": config}
    with hs.Cluster.local(5, on_exit="cancel", **options) as cluster, cluster.serve_page() as page:
        tab = Tab(browser, page.url, 1366, "light")
        tab.page.set_viewport_size({"width": 1366, "height": 768})

        def work_until_seen() -> bool:
            nap = cluster.options(run_in="thread")
            hs.gather(*(nap.submit(time.sleep, 0.05) for _ in range(20)))
            seen = " ".join(tab.page.evaluate("[...window.seen]"))
            return "hst-a-assign" in seen and "hst-a-steal" in seen

        eventually(work_until_seen, 60)
        assert "synthetic" in tab.text(".hst-key")
        cluster.partition(["n1"], ["n2", "n3", "n4", "n5"])
        tab.wait_text(".hst-broken", "n1 cut off")
        boxes = [part.bounding_box() for part in tab.page.locator(".hst-node, .hst-desk").all()]
        assert len(boxes) == 6
        assert max(box["y"] + box["height"] for box in boxes) <= 768
        assert "cut off" in cluster._repr_html_()
