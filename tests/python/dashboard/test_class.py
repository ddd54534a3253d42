"""What a class does to a local cluster: the buttons of its live page, and who may press them."""

from __future__ import annotations

import http.client
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from clusters import local_cluster
from harness import eventually
from hustings.integrations.dashboard.controls import Controls
from hustings.integrations.dashboard.feed import KeptRows
from hustings.integrations.dashboard.server import LivePage
from processes import free_ports

KEPT_ROWS, KEPT_TERM_ROWS = 2_000, 4_000


@pytest.fixture(scope="module")
def broken(tmp_path_factory: pytest.TempPathFactory) -> Iterator[hs.Cluster]:
    """Three nodes that can all be killed: their state is on disk."""
    folder = tmp_path_factory.mktemp("class")
    with local_cluster(
        3, name="class", isolated=True, slots=1, config=hs.Config.ci(), data_dir=folder
    ) as made:
        yield made


@pytest.fixture
def page(broken: hs.Cluster) -> Iterator[LivePage]:
    with broken.serve_page() as made:
        yield made
    broken.wait_leader()


def press(page: LivePage, body: object, **changed: str | None) -> tuple[int, str]:
    """Sends what a button sends; ``changed`` headers, or none with ``None``."""
    headers = {
        "Origin": f"http://{page.address}",
        "Sec-Fetch-Site": "same-origin",
        "X-Hustings-Key": page.url.rpartition("=")[2],
        "Content-Type": "application/json",
    }
    for name, value in changed.items():
        headers.pop(name.replace("_", "-"))
        headers.update({} if value is None else {name.replace("_", "-"): value})
    connection = http.client.HTTPConnection(page.address, timeout=60)
    try:
        text = body if isinstance(body, str) else json.dumps(body)
        connection.request("POST", "/act", text, headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def get(page: LivePage, path: str, **headers: str) -> tuple[int, dict[str, str], str]:
    connection = http.client.HTTPConnection(page.address, timeout=20)
    try:
        connection.request(
            "GET", path, headers={k.replace("_", "-"): v for k, v in headers.items()}
        )
        answer = connection.getresponse()
        told = {name.lower(): value for name, value in answer.getheaders()}
        return answer.status, told, answer.read().decode()
    finally:
        connection.close()


@pytest.mark.slow
def test_every_button_breaks_a_node_and_heal_mends_it(broken: hs.Cluster, page: LivePage) -> None:
    for action, state in (("kill", "killed"), ("freeze", "frozen"), ("cut", "running")):
        leader = broken.wait_leader().name
        status, text = press(page, {"action": action, "node": leader})
        assert status == 200, text
        assert leader in json.loads(text)["told"]
        assert {n.name: n.state for n in broken.nodes}[leader] == state
        eventually(lambda old=leader: broken.wait_leader().name != old)
        assert press(page, {"action": "heal", "node": leader})[0] == 200
        eventually(lambda: all(m.alive for m in broken.members()) and len(broken.members()) == 3)
    assert "nothing is broken" in press(page, {"action": "heal", "node": None})[1]


@pytest.mark.slow
def test_a_class_that_killed_everybody_heals_everybody(broken: hs.Cluster, page: LivePage) -> None:
    for node in [n.name for n in broken.nodes]:
        assert press(page, {"action": "kill", "node": node})[0] == 200
    assert not any(n.alive for n in broken.nodes)
    status, text = press(page, {"action": "heal", "node": None})
    assert (status, json.loads(text)) == (200, {"told": "healed: n1, n2, n3"})
    assert broken.wait_leader(60).name in ("n1", "n2", "n3")


def test_a_deed_needs_the_secret_and_the_page_itself(broken: hs.Cluster, page: LivePage) -> None:
    deed = {"action": "kill", "node": "n1"}
    refused = [
        press(page, deed, X_Hustings_Key=None),
        press(page, deed, X_Hustings_Key="x" * 32),
        press(page, deed, X_Hustings_Key="é"),
        press(page, deed, Origin=None),
        press(page, deed, Origin="http://other.example"),
        press(page, deed, Sec_Fetch_Site="cross-site"),
    ]
    assert [status for status, _ in refused] == [403] * 6
    assert press(page, {**deed, "more": "x" * hs._core.MAX_ACTION_BYTES})[0] == 413
    assert press(page, "[]")[0] == 400
    assert press(page, "{")[0] == 409
    for bad in ({"action": "burn", "node": "n1"}, {"action": "kill", "node": "n9"}, {}):
        status, text = press(page, bad)
        assert status == 409, text
    assert all(n.alive for n in broken.nodes)
    assert get(page, "/act")[0] == 404, "a link cannot press a button"
    assert page.url.rpartition("=")[2] not in repr(page)


def test_others_may_look_only_and_only_at_this_machine(page: LivePage) -> None:
    for path in ("/", "/view.js", "/view.css", "/icon.svg", "/tasks?state=succeeded"):
        status, headers, text = get(page, path)
        assert (status, headers["x-frame-options"]) == (200, "DENY"), path
        assert "default-src 'none'" in headers["content-security-policy"]
        assert page.url.rpartition("=")[2] not in text, "who looks is not told the secret"
    assert get(page, "/", Host="evil.example")[0] == 403
    assert get(page, "/tasks", Sec_Fetch_Site="cross-site")[0] == 403
    assert get(page, "/nowhere")[0] == 404


def test_without_buttons_nothing_can_be_pressed(broken: hs.Cluster) -> None:
    with broken.serve_page(buttons=False) as page:
        assert press(page, {"action": "kill", "node": "n1"})[0] == 405
        with pytest.raises(hs.BindError, match=str(page.address.rpartition(":")[2])):
            broken.serve_page(int(page.address.rpartition(":")[2]))
    page.close()
    with pytest.raises(ConnectionRefusedError):
        get(page, "/")
    for bad in (-1, 65_536, True, "80"):
        with pytest.raises(hs.ConfigError, match="0 to 65535"):
            broken.serve_page(bad)  # type: ignore[arg-type]


def test_a_connection_has_no_buttons(broken: hs.Cluster) -> None:
    with hs.Cluster.connect(broken.nodes[0].address) as client:
        assert Controls.of(client) is None
        with pytest.raises(hs.ConfigError, match="hustings node --http"):
            client.serve_page()


@pytest.mark.slow
def test_a_majority_in_memory_can_be_killed_and_healed() -> None:
    with hs.Cluster.local(3, name="memory", slots=1, config=hs.Config.ci()) as cluster:
        controls = Controls(cluster)
        leader = cluster.wait_leader().name
        controls.act("kill", leader)
        second = cluster.wait_leader().name
        controls.act("kill", second)
        assert "healed" in controls.act("heal", None)
        assert cluster.submit(abs, -1).result(60) == 1
        assert eventually(lambda: sum(m.alive and m.voter for m in cluster.members()) == 3)


def test_the_line_of_succession_is_that_of_the_voters(broken: hs.Cluster) -> None:
    def agreed() -> list[str] | None:
        told = [broken._client.status(node.address)["ranking"] for node in broken.nodes]
        orders = [[row["node"] for row in rows] for rows in told]
        return orders[0] if orders[0] == orders[1] == orders[2] and len(orders[0]) == 3 else None

    order: list[str] = eventually(agreed)
    assert set(order) == {node.id for node in broken.nodes}


def test_many_steals_do_not_push_out_who_led() -> None:
    kept = KeptRows()
    kept.add([{"kind": "became_leader", "n": 0}])
    kept.add([{"kind": "stolen", "n": n} for n in range(3 * KEPT_ROWS)])
    end, rows = kept.after(None)
    assert (rows[0]["kind"], len(rows)) == ("became_leader", KEPT_ROWS + 1)
    kept.add([{"kind": "voted", "n": "x"}])
    assert kept.after(end) == (end + 1, [{"kind": "voted", "n": "x"}])
    assert kept.after(end + 1) == (end + 1, [])
    kept.add([{"kind": "followed"}] * (KEPT_TERM_ROWS + 2 * KEPT_ROWS))
    assert len(kept.after(None)[1]) == KEPT_TERM_ROWS + KEPT_ROWS


@pytest.mark.slow
def test_the_command_serves_a_class_until_it_is_stopped(tmp_path: Path) -> None:
    port = str(free_ports(1)[0])
    command = [sys.executable, "-m", "hustings", "class", "3", "--http", port, "--json"]
    started = subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, cwd=tmp_path, start_new_session=True
    )
    with started as process:
        try:
            assert process.stdout is not None
            url = json.loads(process.stdout.readline())["url"]
            connection = http.client.HTTPConnection(url.split("/")[2], timeout=20)
            connection.request("GET", "/")
            assert connection.getresponse().status == 200
            connection.close()
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0
        finally:
            process.kill()
