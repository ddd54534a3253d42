"""What will end, reach a limit or has stopped is in `status`, in the log and in one metric."""

import json
import re
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_command
from hustings import certs
from hustings._client.insight.problems import Problems, sentence
from processes import free_ports

pytestmark = pytest.mark.filterwarnings("ignore:node .a. founds a cluster of its own")


@pytest.fixture
def importable(tmp_path, monkeypatch):
    """Modules whose files are gone would keep the results of later tests out of the cache."""
    monkeypatch.syspath_prepend(tmp_path)
    yield
    for name, module in list(sys.modules.items()):
        if Path(getattr(module, "__dict__", {}).get("__file__") or "").parent == tmp_path:
            del sys.modules[name]


def conditions(cluster):
    return {(x["kind"], x["subject"]): x for x in cluster._client.status()["conditions"]}


def get(address, path):
    try:
        with urllib.request.urlopen(f"http://{address}/{path}", timeout=30) as page:
            return page.status, page.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_a_limit_is_announced_until_there_is_room_again(caplog):
    with hs.Cluster.local(1, config=hs.Config(limits=hs.Limits(queued_tasks=10))) as cluster:
        futures = [cluster.options(delay=3600).submit(abs, x) for x in range(8)]
        text = "the cluster has 8 of at most 10 unfinished tasks (limits.queued_tasks)"
        eventually(lambda: text in caplog.text)
        (problem,) = Problems().verdict(cluster._client.status())["problems"]
        assert (problem["kind"], problem["is_severe"]) == ("limit", False)
        assert sentence(problem).startswith(text.capitalize())
        for future in futures:
            future.cancel()
        eventually(lambda: not conditions(cluster))


@pytest.mark.slow
@pytest.mark.parametrize("gone", ["module", "entry", "interpreter"])
def test_a_worker_whose_code_is_gone_is_not_ready(tmp_path, importable, monkeypatch, caplog, gone):
    files = {x: tmp_path / f"{x}_of_{gone}.py" for x in ("module", "entry", "interpreter")}
    files["module"].write_text("import hustings as hs\n@hs.task\ndef run(): pass\n")
    files["entry"].write_text(f"import module_of_{gone}\n")
    files["interpreter"].write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    files["interpreter"].chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(files["interpreter"]))
    at, of_leader, of_worker = (f"127.0.0.1:{port}" for port in free_ports(3))
    with (
        hs.Node("a", listen=at, slots=0, metrics=of_leader),
        hs.Node("w", join=[at], slots=1, tasks=[f"entry_of_{gone}"], metrics=of_worker),
    ):
        eventually(lambda: get(of_worker, "readyz")[0] == 200)
        file = files[gone]
        file.rename(tmp_path / "away")
        sample = f'hustings_problem{{kind="code",subject="{file}",member="w",level="critical"}} 1'
        eventually(lambda: sample in get(of_leader, "metrics")[1])
        assert sample in get(of_worker, "metrics")[1]
        code, why = get(of_worker, "readyz")
        assert (code, str(file) in why) == (503, True)
        eventually(lambda: "the code of node w is gone" in caplog.text)
        (tmp_path / "away").rename(file)
        eventually(lambda: get(of_worker, "readyz")[0] == 200)
        eventually(lambda: "hustings_problem{" not in get(of_leader, "metrics")[1])


@pytest.mark.slow
def test_a_task_submits_by_name_after_its_file_has_gone(tmp_path, importable):
    (tmp_path / "removed_release.py").write_text(
        "import os, hustings as hs\n"
        "@hs.task\ndef child(): return 7\n"
        "@hs.task(retries=0)\ndef parent(): os.remove(__file__); return child.submit().task_id\n"
    )
    with (
        hs.Node("a", slots=1, tasks=["removed_release"]) as node,
        hs.Cluster.connect(node.address) as cluster,
    ):
        child = cluster.submit("removed_release.parent").result(60)
        assert cluster.describe(child).function == "removed_release.child"


@pytest.mark.slow
def test_the_end_of_a_client_certificate_is_announced_until_it_is_renewed(tmp_path, caplog):
    def issue(role, name, **options):
        certs.issue(role, name, ca=tmp_path / "ca", out=tmp_path / name, **options)
        return tmp_path / name

    certs.create_authority(tmp_path / "ca")
    admin, shop = issue("admin", "admin"), issue("client", "shop", days=1)
    with (
        hs.Node("a", tls=issue("peer", "a"), slots=0) as node,
        hs.Cluster.connect(node.address, tls=shop) as cluster,
    ):
        eventually(lambda: ("client_certificate", "shop") in conditions(cluster))
        text = f'certificate of client "shop" expires on {certs.expiry(shop):%Y-%m-%d %H:%M} UTC'
        status = run_command("status", "--json", "--connect", node.address, "--tls", str(admin))
        (problem,) = json.loads(status.stdout)["problems"]
        assert (problem["kind"], text in problem["text"]) == ("client_certificate", True)
        eventually(lambda: text in caplog.text)
        assert text in run_command("members", "--connect", node.address, "--tls", str(shop)).stderr
        hs.Cluster.connect(node.address, tls=issue("client", "brief", days=1)).close()
        issue("client", "shop")
        eventually(lambda: list(conditions(cluster)) == [("client_certificate", "brief")])
        hs.Cluster.connect(node.address, tls=issue("client", "brief")).close()
        eventually(lambda: not conditions(cluster))


@pytest.mark.slow
def test_the_end_of_a_token_that_has_served_for_months_is_announced(tmp_path):
    ca = tmp_path / "ca"
    certs.create_authority(ca)
    certs.issue("peer", "a", ca=ca, out=tmp_path / "a")
    certs.issue("admin", "admin", ca=ca, out=tmp_path / "admin")
    made = run_command("certs", "worker-token", "--ca", str(ca), "--at", "127.0.0.1:7401")
    assert made.returncode == 0
    (record,) = (ca / "tokens").iterdir()
    earlier = f"made {int(time.time()) - 300 * 86_400}"
    record.write_text(re.sub(r"made \d+", earlier, record.read_text()))
    with (
        hs.Node("a", tls=tmp_path / "a", ca=ca, slots=0) as node,
        hs.Cluster.connect(node.address, tls=tmp_path / "admin") as cluster,
    ):
        eventually(lambda: ("token", record.name) in conditions(cluster))
