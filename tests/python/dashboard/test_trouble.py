"""The live page for who is on call: what is wrong, since when, what to do, and the failed tasks; in
a headless Chromium, by keyboard and at phone width."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import trouble_tasks
from browser_tabs import MARKUP, Tab, Told, browser, make_status
from harness import TASKS, eventually
from http_requests import ask
from hustings.cli.commands.watching import fold_repeated
from hustings.integrations import notebook
from hustings.integrations.dashboard.feed import Feed
from rows import Rows

__all__ = ["browser"]  # a fixture
NAMES = ["square", "a b", "", "it's", "$(reboot)", "`reboot`", "!!", "a\\n", "~", "*", "-x", "é ü"]
NAMES += [
    '"; reboot #',
    "a\nb",
    "a\x15reboot\x0d",
    "\x1b[A",
    "\u202egnihtemos",
    "a'\\x41'\x07b",
    "\U0001f600",
]
SECRET = "hunter2-6f1d"


def group(function: str, error: str, count: int, first_s: float, last_s: float) -> dict[str, Any]:
    """Failed tasks as a page tells them; the times are seconds ago."""
    now = time.time()
    task = {"at": now - last_s, "node": "n1", "retried": False, "has_arguments": True}
    ids = [f"0199c1f0-1d2b-7abc-8def-0123456789{n:02x}" for n in range(min(count, 20))]
    return {
        "function": function,
        "error": error,
        "alike": error,
        "count": count,
        "minute": 0,
        "first": now - first_s,
        "last": now - last_s,
        "nodes": ["n1"],
        "due": count,
        "retryable": count,
        "alone": True,
        "tasks": [{"task_id": identity, **task} for identity in ids],
    }


def told(*groups: dict[str, Any], oldest_s: float = 0, kinds: Any = ()) -> dict[str, Any]:
    """What a page answers about tasks."""
    count = sum(g["count"] for g in groups)
    failed = {"total": count, "looked_at": count, "found": count, "kinds": len(groups)}
    return {
        "failed": {**failed, "minute": 0, "groups": list(groups)},
        "waiting": {"oldest_s": oldest_s, "all": True, "kinds": list(kinds)},
        "summary": {"functions": [], "waits": []},
    }


class OnCall(Told):
    """The view without a node, which also answers questions."""

    def __init__(
        self, browser: Any, answer: dict[str, Any], start: str | None, task: Any = None, **look: Any
    ) -> None:
        """``task`` is what it is told of a single one; then texts are hidden."""
        super().__init__(browser, **look)
        about = {"start": start, "tls": False, "texts": task is None}
        answers = {"trouble": answer, "about": about, "describe": task}
        self.trouble = answer
        self.page.evaluate(
            """async (answers) => {
              const { mount } = await import("/view.js");
              const source = { start(heard) { window.heard = heard; return () => {}; },
                async ask(what) { return answers[what] ?? { tasks: [] }; } };
              mount(document.querySelector("main"), source);
              window.heard.link("live");
            }""",
            answers,
        )

    def verdict(self, sentence: str) -> str:
        """Waits for a sentence about the worst trouble; the command that is offered for it."""
        self.wait_text(".hst-alarm", sentence)
        return self.text(".hst-todo code") if self.page.is_visible(".hst-todo code") else ""


@pytest.mark.slow
def test_a_shell_takes_names_in_commands_as_text(browser: Any) -> None:
    view = Told(browser)
    quoted = "async (names) => names.map((await import('/view.js')).shellWord)"
    words = view.page.evaluate(quoted, NAMES)
    for name, word in zip(NAMES, words, strict=True):
        assert word.isprintable(), (name, word)
        said = subprocess.run(["bash", "-c", f"printf %s --name={word}"], capture_output=True)
        assert said.stdout == f"--name={name}".encode(), (name, word)
    started = "async ([to, name]) => (await import('/view.js')).startCommand(to, name)"

    def start(template: str, name: str, address: str = "10.0.0.3:7400") -> Any:
        member = {"name": name, "address": address}
        return view.page.evaluate(started, [template, member])

    assert start("ssh {host} start {name}", "n3") == "ssh 10.0.0.3 start n3"
    assert start("ssh {host} 'start {name}'", "n3'; reboot '") is None
    assert start("start {name}", "-x") is None
    assert start("ssh {host}", "n3", "-oProxyCommand=x:1") is None
    assert start("hustings up 3", "n3'; reboot '") == "hustings up 3"
    assert view.complaints == []


@pytest.mark.slow
def test_the_worst_trouble_comes_first_with_its_command(browser: Any) -> None:
    view = OnCall(browser, told(), "up {name}")
    rows = Rows()
    rows.add(0.0, "n1", "became_leader", "n1", term=1)
    view.tell(rows, make_status("n1", 1), 60.0)
    assert view.verdict("All is well.") == ""
    rows.add(60.0, "n1", "member_lost", "n3", value=0.4, detail="n3: its port answers no more")
    view.tell(rows, make_status("n1", 1, "n3"), 61.0)
    assert view.verdict("n3 does not answer since") == "up n3"
    gone = ("n1", "n3", "n5")
    view.tell(rows, make_status(None, 1, *gone), 62.0)
    assert view.verdict("start one of them.") == "up n1"
    view.tell(rows, make_status(None, 1), 63.0)
    assert view.verdict("Nobody leads since").startswith("hustings events --connect 127.0.0.1:")
    broken = Rows()
    broken.add(0.0, "n1", "became_leader", "n1", term=1)
    broken.add(9.0, "n2", "storage_failed", None, detail="No space left on device (os error 28)")
    view.tell(broken, make_status("n1", 1, "n2"), 61.0)
    assert view.verdict("n2 stopped at") == "up n2"
    assert "its disk is full" in view.text(".hst-alarm")
    assert view.complaints == []


@pytest.mark.slow
def test_what_tasks_suffer_is_told_with_names_as_text(browser: Any) -> None:
    lacking = {
        "function": "app.encode",
        "kind": "infeasible",
        "sentence": 'no node has the function "app.encode"; these nodes have: n1: app.mail',
        "lacks_function": True,
        "waited_s": 600,
        "count": 4,
        "task_id": "0199c1f0-1d2b-7abc-8def-0123456789ab",
    }
    full = {**lacking, "function": "app.mail", "kind": "full", "lacks_function": False}
    answer = told(
        group(MARKUP, f"ValueError: {MARKUP}", 40, 1200, 5),
        group("app.old", "OSError: gone", 7, 9000, 7200),
        oldest_s=700,
        kinds=[lacking, full],
    )
    view = OnCall(browser, answer, None, width=390, scheme="dark")
    view.tell(Rows(), make_status("n1", 1), 1.0)
    command = shlex.split(view.verdict(f"{MARKUP} fails since"))
    assert command == [
        "hustings",
        "retry",
        f"--name={MARKUP}",
        "--connect",
        "127.0.0.1:7400",
    ]
    others = view.page.locator(".hst-others li:visible").all_inner_texts()
    begins = ["4 tasks of app.encode wait", "The queue is long", "7 tasks of app.old failed"]
    assert all(text.startswith(begin) for text, begin in zip(others, begins, strict=True)), others
    assert "hustings node --listen 127.0.0.1:0 --join 127.0.0.1:7400 --tasks app" in others[0]
    assert view.page.locator("img").count() == 0
    assert view.overflow() <= 0
    assert view.complaints == []


@pytest.mark.slow
def test_where_texts_are_hidden_the_page_names_the_command_that_shows_them(browser: Any) -> None:
    failed = group("app.charge", "PermissionError", 1, 9, 9)
    identity = failed["tasks"][0]["task_id"]
    task = {
        "task_id": identity,
        "function": "app.charge",
        "state": "failed",
        "error": "PermissionError",
        "submitted_at": time.time(),
        "arguments": {"text": "<9 bytes>"},
    }
    task |= dict.fromkeys(["why", "traceback", "output"], "")
    task |= dict.fromkeys(["history", "inputs", "children", "steps", "signals", "missing"], ())
    view = OnCall(browser, told(failed), None, task)
    view.tell(Rows(), make_status("n1", 1), 1.0)
    view.page.click(".hst-group")
    view.page.click(".hst-id")
    view.page.wait_for_selector(".hst-one h3")
    shown = view.page.locator(".hst-one code").all_inner_texts()
    there = "--connect 127.0.0.1:7400"
    assert shown == [f"hustings {what} {identity} {there}" for what in ("retry", "show")]
    assert view.page.locator(".hst-one pre").count() == 0
    assert view.complaints == []


@pytest.mark.slow
def test_all_is_not_well_where_nobody_knows_how_tasks_are(browser: Any) -> None:
    view = OnCall(browser, {}, None)
    view.tell(Rows(), make_status("n1", 1), 1.0)
    view.wait_text(".hst-alarm", "Nobody can say how the tasks are")
    view.page.evaluate("window.heard.message({ status: { error: 'nobody answers' }, rows: [] })")
    view.wait_text(".hst-alarm", "No node says how the cluster is")


def test_what_voters_without_a_majority_repeat_is_one_line() -> None:
    rows = Rows()
    for again in range(50):
        rows.add(2.0 * again, "n1", "suspected", "n2", term=1)
        rows.add(2.0 * again + 0.5, "n1", "polled", "n2", term=1)
        rows.add(2.0 * again + 1, "n1", "poll_lost", "n2", term=1, detail="n3 agrees")
    known: dict[Any, Any] = {}
    first = fold_repeated(list(rows), known)
    assert [(row["kind"], row["times"]) for row in first] == [("suspected", 50), ("poll_lost", 50)]
    more = Rows()
    more.add(110.0, "n1", "polled", "n2", term=1)
    more.add(111.0, "n1", "polled", "n2", term=2)
    more.add(500.0, "n1", "suspected", "n2", term=1)
    told = fold_repeated(list(more), known)
    assert [(row["kind"], row["term"]) for row in told] == [("polled", 2), ("suspected", 1)]


@pytest.fixture(scope="module")
def node() -> Iterator[hs.Node]:
    made = hs.Node(
        "called", slots=2, config=hs.Config.ci(), tasks=["trouble_tasks"], http="127.0.0.1:0"
    )
    with pytest.warns(hs.HustingsWarning):
        made.start()
    yield made
    made.stop(5)


def run(command: str) -> subprocess.CompletedProcess[str]:
    """Runs a command as somebody who pasted it, with the package under test."""
    text = command.replace("hustings", f"{shlex.quote(sys.executable)} -m hustings", 1)
    return subprocess.run(
        ["bash", "-c", text], capture_output=True, text=True, timeout=60, cwd=TASKS
    )


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_failed_tasks_are_found_read_and_run_again_by_keyboard_alone(
    browser: Any, node: hs.Node, tmp_path: Path
) -> None:
    repaired = tmp_path / "repaired"
    with hs.Cluster.connect(str(node.address)) as cluster:
        broken = [cluster.submit(trouble_tasks.resize, n, str(repaired)) for n in range(12)]
        late = cluster.submit(trouble_tasks.wait_for_ever, str(repaired))
        hs.wait([*broken, late], timeout=60)
        tab = Tab(browser, f"http://{node.http_address}/", 390, "light")
        tab.wait_text(".hst-alarm", "trouble_tasks.resize fails since")
        tab.wait_true("document.querySelectorAll('.hst-group').length === 2")
        kinds = [(g.function, len(g.tasks)) for g in cluster.failed().groups()]
        assert kinds == [("trouble_tasks.resize", 12), ("trouble_tasks.wait_for_ever", 1)]
        assert [t.split("\n")[0] for t in tab.page.locator(".hst-group").all_inner_texts()] == [
            f"{count} \N{MULTIPLICATION SIGN} {function}" for function, count in kinds
        ]
        press = tab.page.keyboard.press
        tab.page.focus(".hst-failures input")
        tab.page.keyboard.type("image broken")
        tab.wait_true("document.querySelectorAll('.hst-group').length === 1")
        press("Tab")
        press("Enter")
        press("Tab")
        press("Enter")
        tab.wait_text(".hst-failures .hst-one", "Traceback (most recent call last)")
        about = tab.text(".hst-failures .hst-one")
        for part in ("its second line", "looks at image", "attempt 1", "in resize", MARKUP[:4]):
            assert part in about, part
        assert tab.overflow() <= 0
        press("Escape")
        assert not tab.page.is_visible(".hst-failures .hst-one")
        assert tab.page.evaluate("document.activeElement.className") == "hst-id"
        repaired.touch()
        command = tab.text(".hst-todo code")
        assert run(command).returncode == 0
        eventually(lambda: all(task.retried_as for task in cluster.failed(name="resize")))
        tab.wait_text(".hst-group", "12 ran again")
        assert tab.page.locator("img").count() == 0
        assert tab.complaints == []


def test_a_notebook_is_told_the_same_of_failures(node: hs.Node) -> None:
    with hs.Cluster.connect(str(node.address)) as cluster:
        future = cluster.submit(trouble_tasks.charge, SECRET)
        hs.wait([future], timeout=60)
        said: list[dict[str, Any]] = []
        feeder = notebook.Feeder(Feed(cluster, None), said.append, 0.1)
        feeder._answer({"number": 1, "what": "task", "parameters": {"task": future.task_id}})
        page = json.loads(ask(node.http_address, f"/task?task={future.task_id}")[2])
        assert said[0]["answer"]["failed"] == page["failed"]
        assert SECRET in page["failed"]["traceback"]
        assert SECRET in page["failed"]["output"]
        feeder._answer({"number": 2, "what": "trouble", "parameters": {"search": "charge"}})
        assert said[1]["answer"]["failed"]["found"] == 1


@pytest.mark.slow
def test_what_exceptions_said_is_only_where_the_node_would_tell_it_too() -> None:
    options: dict[str, Any] = {"slots": 1, "config": hs.Config.ci(), "tasks": ["trouble_tasks"]}
    options |= {"http": "0.0.0.0:0", "http_open": True}
    for shown in (False, True):
        node = hs.Node("open", http_failures=shown, **options)
        with pytest.warns(hs.HustingsWarning):
            node.start()
        try:
            page = f"127.0.0.1:{str(node.http_address).rpartition(':')[2]}"
            with hs.Cluster.connect(str(node.address)) as cluster:
                charge = cluster.options(key=f"key {SECRET}")
                future = charge.submit(trouble_tasks.charge, SECRET)
                hs.wait([future], timeout=60)
                assert SECRET in str(future.exception())
            paths = [f"/{what}?task={future.task_id}" for what in ("task", "why")]
            paths += ["/trouble", f"/trouble?search={SECRET}", "/tasks?state=failed"]
            answers = [ask(page, path) for path in paths]
            assert {status for status, _, _ in answers} == {200}
            assert [SECRET in text for _, _, text in answers] == [shown] * len(paths)
            assert "PermissionError" in answers[0][2]
            assert json.loads(answers[3][2])["failed"]["found"] == shown
            assert json.loads(ask(page, "/about")[2])["texts"] == shown
        finally:
            node.stop(5)


@pytest.mark.parametrize(
    "path", ["/task", "/task?task=x", "/trouble?since_ms=-1", f"/trouble?search={'x' * 201}"]
)
def test_odd_questions_about_trouble_are_bad_requests(node: hs.Node, path: str) -> None:
    status, _, text = ask(node.http_address, path)
    assert (status, text.count("\n")) == (400, 1)


def test_a_start_command_is_one_line() -> None:
    for bad in ("", "a\nb", "x" * 1_001):
        with pytest.raises(hs.ConfigError, match="http_start: give a command in one line"):
            hs.Node("n", slots=1, http="127.0.0.1:0", http_start=bad).bind()
