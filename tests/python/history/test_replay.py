"""Elections step by step: what is told, and the page in a headless Chromium."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from browser_tabs import browser as browser
from harness import eventually
from hustings.history.events import EventLog
from rows import IDS, Rows, make_elections

LOADS = [0.9, 0.7, 0.5, 0.3, 0.1]
SCRIPT = [
    (5, "kill", "leader"),
    (7, "restart", "n1"),
    (9, "freeze", "leader"),
    (11, "resume", "n2"),
    (12, "partition", ["n1", "n3"], ["n2", "n4", "n5"]),
    (14, "heal"),
    (15, "handover", "n4"),
]
ODD = ["</script><img src=x onerror=alert(1)>", "שלום", "a\u2028b&amp;\\", "'\"`${1}", "n" * 60]


@pytest.fixture(scope="module")
def run() -> hs.Run:
    return hs.Simulation(5, seed=1, idle=LOADS, script=SCRIPT).run(seconds=17)


@pytest.fixture(scope="module")
def replay(run: hs.Run) -> Any:
    return run.replay()


def scenes(text: str) -> list[str]:
    return re.split(r"\n(?=\S)", text)


def in_order(text: str, *sentences: str) -> bool:
    return re.search(".*".join(map(re.escape, sentences)), text, re.DOTALL) is not None


@pytest.mark.slow
def test_each_kind_of_election_is_told_in_plain_sentences(replay: Any) -> None:
    founding, kill, freeze, cut, handover = scenes(replay.text)
    assert in_order(founding, "Nobody leads yet", "n1 has", "leads in term 1")
    assert in_order(
        kill,
        "n1 is lost, n2 takes over",
        "n1 leads in term 1",
        "n1, the leader, is killed",
        "n2, n3, n4 and n5 know that it is gone",
        "n2 is the best of those left, so it waits least and asks the others",
        "would vote for n2",
        "n2 stands for election in term 2",
        "vote for n2 in term 2: n2's log is as fresh as their own.",
        "a majority: it leads in term 2",
    )
    assert in_order(
        freeze,
        "n2, the leader, freezes",
        "n2's next heartbeat does not come",
        "have not heard from n2 for 120 ms and suspect it",
        "n1 leads in term 3",
        "n2 wakes up",
        "n2 hears from n1 and follows it",
    )
    assert in_order(
        cut,
        "n1 and n3 no longer hear n2, n4 and n5",
        "n2 has 3 of 5 votes",
        "n1 still believes that it leads",
        "The network is whole again",
        "n1 hears of a newer term and no longer leads",
    )
    assert in_order(handover, "n2 hands over to n4", "n4 stands", "n4 leads in term 5")


@pytest.mark.slow
def test_a_split_vote_is_told_with_its_reason() -> None:
    """Plain Raft with slow messages: two stand at once now and then."""
    for seed in range(40):
        simulation = hs.Simulation(
            4,
            seed=seed,
            config=hs.Config.raft(),
            latency_s=(0.001, 0.08),
            script=[(4, "kill", "leader")],
        )
        made = simulation.run(seconds=8)
        if any(change.terms > 1 for change in made.changes[1:]):
            told = made.replay().text
            if "each voter has one vote in a term" in told:
                return
    pytest.fail("no split vote in 40 runs")


MINORITY = [(1, "partition", ["n1", "n3", "n4"], ["n2", "n5"]), (1.6, "heal")]
MAJORITY_KILLED = [(1, "kill", name) for name in ("n1", "n2", "n3")]


def simulate(script: list[Any], heal: bool = False) -> hs.Run:
    return hs.Simulation(5, seed=1, idle=LOADS, script=script, heal=heal).run(seconds=5)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "fault", "end"),
    [
        (MAJORITY_KILLED, "n1, n2 and n3 are killed", "The record ends during the search"),
        (MINORITY, "Only the side of n1, n3 and n4 has", "still leads. The search ends at 6"),
        ([(1, "kill", f"n{i}") for i in (2, 3, 4)], "are killed", "n1 has no majority either"),
        (
            [(1, "partition", ["n1", "n2"], ["n3", "n4"], ["n5"])],
            "3 sides: n1 and n2; n3 and n4; n5. No side has the 3 of 5 voters",
            "The record ends during the search",
        ),
    ],
)
def test_an_election_without_a_winner_is_played(script: list[Any], fault: str, end: str) -> None:
    made = simulate(script)
    why = "Nobody wins: it takes 3 of 5 votes, and no candidate can get more than 2."
    for page in (made.replay(), made.events.replay()):
        _, unwon = scenes(page.text)
        assert in_order(unwon, "After term 1: no winner", fault, "finds no majority", why, end)


@pytest.mark.slow
def test_a_long_search_is_played_before_the_election_that_ends_it() -> None:
    _, unwon, won = scenes(simulate(MAJORITY_KILLED, heal=True).replay().text)
    assert in_order(unwon, "are killed", "Nobody wins", "The search ends at 4")
    assert in_order(won, "n1, n2 and n3 are down", "leads in term 2")


def test_crashes_that_nobody_injected_count_until_the_node_is_back() -> None:
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.table(0.1, "n1", 1, *list(IDS)[:5])
    rows.add(1.9, "n4", "node_started")
    for name in ("n2", "n3", "n4", "n5"):
        rows.add(2, "n1", "member_lost", name, value=1, detail=f"{name}: its port answers no more")
    rows.add(3.0, "n5", "followed", "n1", term=1)
    rows.add(5.0, "n4", "suspected", "n1", term=1, value=0.02, detail="connection refused")
    rows.add(5.1, "n4", "polled", "n1", term=1)
    assert in_order(EventLog(rows).replay().text, "n2 and n3 are down", "more than 2")


@pytest.mark.slow
def test_a_split_vote_at_the_end_is_played_and_found_by_its_term() -> None:
    events = hs.scenes.split_vote().run.events
    early = events.filter(until_us=events.filter(term=3)[0]["at_us"] - 1)
    assert in_order(early.replay(2).text, "no winner", "split the votes of term 2")


def test_a_late_heartbeat_is_no_election() -> None:
    rows = make_elections(2)
    for at, kind in enumerate(("suspected", "polled", "poll_lost", "false_suspicion")):
        rows.add(5 + at / 100, "n3", kind, "n2", term=2)
    assert "no winner" not in EventLog(rows).replay().text


def test_partitions_add_up() -> None:
    rows = make_elections(2)
    rows.add(5.0, "n1", "fault", None, detail="partitioned: n1 | n2 n3")
    rows.add(6.0, "n1", "fault", None, detail="partitioned: n3 | n1 n2")
    rows.add(6.1, "n3", "suspected", "n2", term=2, value=0.1)
    rows.add(6.2, "n3", "polled", "n2", term=2)
    assert in_order(EventLog(rows).replay().text, "n1 no longer hears", "3 sides: n1; n2; n3.")


def test_what_cannot_be_replayed_is_refused() -> None:
    log = EventLog(make_elections(60))
    with pytest.raises(hs.ConfigError, match="term=99: nobody was elected in it"):
        log.replay(99)
    with pytest.raises(ValueError, match="nothing to replay"):
        EventLog([]).replay()
    page = log.replay(55)
    assert "40 of 60 elections are on this page" in page.html
    assert "Term 55:" in page.text


@pytest.mark.slow
def test_the_command_writes_the_page(tmp_path: Path) -> None:
    out = tmp_path / "out.html"
    command = [sys.executable, "-m", "hustings", "sim", "--seconds", "6", "--at", "5:kill:leader"]
    subprocess.run([*command, "--replay", str(out)], check=True, capture_output=True, timeout=60)
    assert "is killed" in out.read_text(encoding="utf-8")


# --- in a browser


class Tab:
    """The page in a tab, and all that it asked for or complained about."""

    def __init__(self, browser: Any, file: Path, width: int = 1280, **options: Any) -> None:
        context = browser.new_context(viewport={"width": width, "height": 900}, **options)
        self.page = context.new_page()
        self.page.set_default_timeout(20_000)
        self.faults: list[str] = []
        self.page.on("pageerror", lambda error: self.faults.append(str(error)))
        self.page.on("dialog", lambda dialog: self.faults.append(dialog.message))
        self.page.on("request", self._on_request)
        self.page.on("console", lambda message: self.faults.append(message.text))
        self.page.goto(file.as_uri())

    def _on_request(self, request: Any) -> None:
        if not request.url.startswith("file:"):
            self.faults.append(request.url)

    def sentence(self) -> str:
        return str(self.page.inner_text(".rp-sentence"))

    def told(self) -> list[str]:
        found = self.page.locator(".rp-steps span").all_text_contents()
        return [str(text) for text in found]


@pytest.fixture(scope="module")
def file(replay: Any, tmp_path_factory: pytest.TempPathFactory) -> Path:
    path: Path = replay.save(tmp_path_factory.mktemp("replay") / "election.html")
    return path


@pytest.mark.slow
def test_it_begins_by_itself_with_the_first_election_that_matters(browser: Any, file: Path) -> None:
    tab = Tab(browser, file)
    tab.page.wait_for_selector("[data-playing=yes]")
    assert tab.page.input_value("[aria-label=election]") == "1", "not the founding"
    tab.page.select_option("[aria-label=speed]", "4")
    tab.page.wait_for_selector(".rp-stage .rp-m-ask", state="attached")
    tab.page.wait_for_selector(".rp-voter[data-is=candidate]", state="attached")
    tab.page.locator("body").press("End")
    assert tab.page.get_attribute("main", "data-playing") == "no"
    assert tab.sentence() == "n1 is one of the voters again."
    leaders = tab.page.locator(".rp-voter[data-is=leader] .rp-name").all_text_contents()
    assert leaders == ["n2"]
    assert tab.faults == []


@pytest.mark.slow
def test_keys_step_through_every_sentence(browser: Any, file: Path) -> None:
    tab = Tab(browser, file, 390, reduced_motion="reduce", color_scheme="dark")
    tab.page.wait_for_selector("[data-ready=yes][data-playing=no]")
    told = tab.told()
    assert len(told) > 7
    seen = [tab.sentence()]
    while len(seen) < len(told):
        tab.page.keyboard.press("ArrowRight")
        seen.append(tab.sentence())
    assert seen == told
    tab.page.keyboard.press("ArrowLeft")
    assert tab.sentence() == told[-2]
    tab.page.keyboard.press("Home")
    assert tab.sentence() == told[0]
    assert tab.faults == []


@pytest.mark.slow
@pytest.mark.parametrize("width", [390, 1280])
def test_every_election_fits_its_window(browser: Any, file: Path, width: int) -> None:
    tab = Tab(browser, file, width, reduced_motion="reduce")
    for number in range(5):
        tab.page.select_option("[aria-label=election]", str(number))
        tab.page.keyboard.press("End")
        assert tab.page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0
        cut = """() => [...document.querySelectorAll('.rp-stage text')].filter((text) => {
            const [box, stage] = [text, text.ownerSVGElement].map((e) => e.getBoundingClientRect());
            return box.width && (box.left < stage.left || box.right > stage.right);
        }).map((text) => text.textContent)"""
        assert tab.page.evaluate(cut) == []
    assert tab.faults == []


@pytest.mark.slow
def test_the_sides_of_a_partition_are_drawn_and_explained(browser: Any, tmp_path: Path) -> None:
    made = simulate(MINORITY)
    for page in (made.replay(), made.events.replay()):
        tab = Tab(browser, page.save(tmp_path / "sides.html"), reduced_motion="reduce")
        captions, cuts = map(tab.page.locator, (".rp-sides li", ".rp-stage .rp-cut"))
        assert (captions.all_inner_texts(), cuts.count()) == (["No partition"], 0)
        tab.page.keyboard.press("End")
        assert captions.all_inner_texts() == [
            "n1, n3, n4: 3 of 5 voters, a majority",
            "n2, n5: 2 of 5 voters, no majority",
        ]
        assert cuts.count() == 2, "the voters of a side are neighbours"
        assert tab.page.locator(".rp-way.rp-m-ask[data-lost]").count() > 0
        assert "partition" in tab.page.inner_text(".rp-key")
        assert tab.faults == []


@pytest.mark.slow
def test_odd_names_stay_text(browser: Any, tmp_path: Path) -> None:
    rows = Rows()
    rows.table(0.0, "n1", 1, *list(IDS)[:5])
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    rows.campaign(5.0, "n2", 2, "n1", "n3", "n4", "n5")
    names = dict(zip(IDS, ODD, strict=False))
    for row in rows:
        row["node_name"] = names[row["node_name"]]
    page = EventLog(rows, {IDS[node]: name for node, name in names.items()}).replay()
    tab = Tab(browser, page.save(tmp_path / "odd.html"), reduced_motion="reduce")
    tab.page.wait_for_selector("[data-ready=yes]")
    assert tab.page.locator("img").count() == 0
    titles = tab.page.locator(".rp-voter title").all_text_contents()
    assert set(titles) == set(ODD)
    assert any(ODD[0] in text for text in tab.told())
    assert "worked out" in tab.page.inner_text(".rp-about")
    assert tab.faults == []


@pytest.mark.slow
def test_without_script_the_sentences_are_there(browser: Any, file: Path) -> None:
    tab = Tab(browser, file, java_script_enabled=False)
    assert "n1, the leader, is killed" in tab.page.inner_text("details[open]")


@pytest.mark.slow
def test_a_notebook_shows_it_in_a_frame(browser: Any, replay: Any, tmp_path: Path) -> None:
    cell = tmp_path / "cell.html"
    cell.write_text(f"<!doctype html><body>{replay._repr_html_()}", encoding="utf-8")
    tab = Tab(browser, cell)
    frame = "document.querySelector('iframe').contentDocument"
    # Unlike the state "playing", the position remains when the scene has ended.
    has_moved = f"{frame}.querySelector('input[type=range]')?.value > 0"
    # `wait_for_function` polls by animation frames of the outer page, which is static.
    eventually(lambda: tab.page.evaluate(has_moved) or tab.faults, 60)
    assert tab.page.evaluate(f"{frame}.querySelectorAll('.rp-voter').length") == 5
    assert tab.faults == []


@pytest.mark.slow
def test_an_election_of_a_live_cluster_is_replayed(
    browser: Any, isolated: hs.Cluster, tmp_path: Path
) -> None:
    old = isolated.wait_leader().name
    isolated.kill(old)
    new = isolated.wait_leader().name

    def followed() -> Any:
        found = isolated.events.failovers()
        return found and found[-1].to_node == new

    eventually(followed)
    tab = Tab(browser, isolated.events.replay().save(tmp_path / "live.html"))
    tab.page.wait_for_selector("[data-ready=yes]")
    assert f"{old}, the leader, is killed" in " ".join(tab.told())
    assert f"{new} leads in term" in tab.told()[-1]
    assert tab.faults == []
