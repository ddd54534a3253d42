"""``Cluster.ssh`` and ``hustings up --ssh`` against real sshd, on hosts without hustings."""

from __future__ import annotations

import glob
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest

import hustings as hs
from doc_blocks import write_files
from doc_reader import Reader
from harness import eventually, run_command
from hustings._launch import software
from ssh_hosts import NAMES, SshHosts

pytestmark = pytest.mark.timeout(300)
GUIDE = "docs/guide/machines.md"


@pytest.fixture
def hosts(tmp_path_factory, enter):
    with SshHosts(tmp_path_factory.mktemp("ssh")) as made:
        enter(made.laptop, made.environment)
        yield made


def start_script(name: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-W", "error", name]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def assert_nothing_left(hosts: SshHosts) -> None:
    for name in NAMES:
        eventually(lambda name=name: not hosts.processes(name), 5)
        assert not list(hosts.home(name).glob(".local/state/hustings/nodes/*"))
        assert not list(hosts.home(name).glob("tmp/hustings-code-*/*"))
    assert not list(hosts.laptop.glob(".state/clusters/*"))


def test_the_example_of_the_guide_runs(hosts):
    absent = subprocess.run(["ssh", "a", "python3 -c 'import hustings'"], capture_output=True)
    assert b"No module named 'hustings'" in absent.stderr
    list(Reader(GUIDE, hosts.laptop, "ssh", **hosts.environment).follow())
    assert_nothing_left(hosts)
    assert "PRIVATE KEY" not in (hosts.folder / "commands").read_text()


SCRIPT = """
import sys, threading, time
import hustings as hs
import helper

LOCK = threading.Lock()

def slowly(word):
    with LOCK:
        time.sleep(0.02)
        return helper.count(word)

if __name__ == "__main__":
    with hs.Cluster.{start} as cluster:
        futures = [cluster.submit(slowly, "be") for _ in range(600)]
        futures[20].result()
        print(cluster.wait_leader().name, flush=True)
        sys.stdin.readline()
        futures.append(cluster.submit(len, bytes(20 << 20)))
        print(sum(future.result() for future in futures), flush=True)
        sys.stdin.readline()
"""


@pytest.mark.parametrize("start", ["local(3)", "direct", "tunnels"])
def test_a_script_moves_to_three_hosts_and_outlives_that_of_its_leader(hosts, start):
    is_local = start == "local(3)"
    for name in NAMES if start == "tunnels" else ():
        hosts.allow_only_ssh(name)
    write_files(GUIDE, hosts.laptop)
    Path("words.txt").write_text("to be or not to be")
    call = start if is_local else 'ssh(["a", "b", "c"], files=["words.txt"])'
    Path("script.py").write_text(SCRIPT.format(start=call))
    with start_script("script.py") as script:
        leader = script.stdout.readline().strip()
        if not is_local:
            hosts.kill(leader)
        print(file=script.stdin, flush=True)
        assert int(script.stdout.readline()) == 1_200 + (20 << 20)
        if not is_local:
            hosts.boot(leader)
        script.communicate("\n")
    assert script.returncode == 0
    assert is_local or [hosts.logins(x) for x in NAMES if x != leader] == [1, 1]
    for name in NAMES:
        assert not hosts.processes(name)


def test_a_cluster_stays_while_the_laptop_is_away_and_hosts_reboot(hosts):
    up = run_command("up", "--ssh", "a,b,c,c", "--slots", "1", "--json")
    assert up.returncode == 0, up.stderr
    nodes = {node["name"]: node["voter"] for node in json.loads(up.stdout)["nodes"]}
    assert nodes == {"a": True, "b": True, "c": True, "c-2": False}, up.stderr
    assert not list(hosts.folder.glob("*home*/**/ca.key"))
    Path("helper.py").write_text("def twice(x):\n    return 2 * x\n")
    Path("leave.py").write_text(
        "import hustings as hs, helper\nwith hs.Cluster.attach() as c:\n"
        "    print(c.options(delay=3, keep='1h').submit(helper.twice, 21).task_id)"
    )
    with start_script("leave.py") as script:
        task = script.communicate()[0].strip()
    Path("helper.py").unlink()
    for name in NAMES:
        hosts.kill(name)
    hosts.boot("a")
    hosts.boot("b")
    again = run_command("up", "--ssh", "a,b,c,c", "--slots", "1")
    assert again.returncode == 0, again.stderr
    assert "c: ssh: connect to host" in again.stderr
    assert "2 of 3" in run_command("status").stdout
    assert "other options (slots)" in run_command("up", "--ssh", "a,b,c,c").stderr
    with hs.Cluster.attach(ship_code=False) as cluster:
        assert cluster.future(task).result(60) == 42
        cluster.submit(subprocess.call, ["setsid", "--fork", "sleep", "600"]).result(60)
    down = run_command("down")
    assert down.returncode == 1
    assert "default/a: stopped" in down.stdout
    assert "default/c: ssh: connect to host" in down.stdout
    hosts.boot("c")
    assert run_command("down").returncode == 0
    assert_nothing_left(hosts)


POOLS = """
import multiprocessing
import hustings as hs

def seven():
    return 7

def in_a_pool(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.apply(seven)

if __name__ == "__main__":
    with hs.Cluster.ssh(["a"]) as cluster:
        print(*cluster.map(in_a_pool, ["fork", "spawn", "forkserver"], timeout=60))
"""


@pytest.mark.parametrize("how", ["pools/main.py", "-mpools.main"])
def test_children_of_multiprocessing_have_the_functions_of_the_script(hosts, how):
    Path("pools").mkdir()
    Path("pools/main.py").write_text(POOLS)
    with start_script(how) as script:
        assert script.communicate()[0] == "7 7 7\n"


def test_a_broken_tunnel_is_opened_again(hosts):
    hosts.allow_only_ssh("a")
    with hs.Cluster.ssh(["a"], ship_code=False) as cluster:
        waiting = cluster.options(delay=1).submit(socket.gethostname)
        waiting.accepted(30)
        cluster._deployment.attachment.launcher._logins["a"]._session._process.kill()
        assert waiting.result(60) == "a"
    assert_nothing_left(hosts)


def test_down_ends_the_cluster_of_a_killed_script_but_not_that_of_a_running_one(hosts):
    Path("script.py").write_text(
        "import hustings as hs\nc = hs.Cluster.ssh('a,b')\nprint(flush=True)\ninput()"
    )
    with start_script("script.py") as script:
        script.stdout.readline()
        assert "goes on" in run_command("down").stdout
        assert hosts.processes("b")
        script.kill()
    assert run_command("down").returncode == 0
    assert_nothing_left(hosts)


def test_a_script_that_waits_learns_that_its_cluster_was_stopped(hosts):
    with hs.Cluster.ssh(["a"], name="lab", keep=True, ship_code=False) as cluster:
        waiting = cluster.submit(time.sleep, 600)
        waiting.accepted(30)
        refused = run_command("down", "lab")
        assert (refused.returncode, "1 unfinished task" in refused.stderr) == (1, True), refused
        assert run_command("down", "lab", "--grace", "0.1", "--force").returncode == 0
        with pytest.raises(hs.StoppedError):
            waiting.result(30)
    assert_nothing_left(hosts)


def test_hosts_that_cannot_be_used_are_named_with_their_reasons(hosts):
    hosts.kill("b")
    with pytest.raises(hs.LaunchError, match=r"2 of 3 .* b: .*refused.* nobody@c: .*denied"):
        hs.Cluster.ssh(["a", "b", "nobody@c"])
    with pytest.raises(
        hs.LaunchError, match=r"a: it has no Python 3\.\d+ \(tried /no such; \$\(id\)\)"
    ):
        hs.Cluster.ssh(["a"], python="/no such; $(id)")
    with pytest.raises(
        hs.LaunchError, match=r"a: its node ended at once: .*No module named 'absent'"
    ):
        hs.Cluster.ssh(["a", "c"], tasks=["absent"])
    with pytest.raises(hs.LaunchError, match=r"a: port 22 of .* in use"):
        hs.Cluster.ssh(["a"], port=22)
    hosts.boot("b")
    hosts.network.ignore(0, hosts.address("b"))
    hosts.network.ignore(2, hosts.address("b"))
    with pytest.raises(
        hs.WaitTimeoutError, match=r"still waits for a, b, c: .*no member of a cluster"
    ):
        hs.Cluster.ssh(["a", "b", "c"], timeout=8)
    assert_nothing_left(hosts)


def make_wheel(name: str, version: str, files: dict[str, bytes]) -> Path:
    path, info = Path(f"{name}-{version}-py3-none-any.whl"), f"{name}-{version}.dist-info"
    with zipfile.ZipFile(path, "w") as wheel:
        for file, content in files.items():
            wheel.writestr(file, content)
        wheel.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        wheel.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        wheel.writestr(f"{info}/RECORD", "".join(f"{file},,\n" for file in files))
    return path


def test_packages_are_installed_and_another_platform_needs_a_wheel(hosts, monkeypatch):
    monkeypatch.setattr(software, "this_platform", lambda: "another")
    with pytest.raises(hs.LaunchError, match=r"a: it is .*this machine is another; .* wheel="):
        hs.Cluster.ssh(["a"])
    own = {name: path.read_bytes() for name, path in software._own_files().items()}
    wheel = make_wheel("hustings", "0.1.0", own)
    package = make_wheel("answers", "1.0", {"answers.py": b"ANSWER = 42"})
    with hs.Cluster.ssh(["a"], wheel=wheel, packages=[package], ship_code=False) as cluster:
        assert cluster.submit(eval, "__import__('answers').ANSWER").result(60) == 42
    hs.Cluster.ssh(["a"], wheel=wheel, packages=[package], keep=True).close()
    make_wheel("answers", "1.0", {"answers.py": b"ANSWER = 43"})
    with pytest.raises(hs.ConfigError, match=r"other options \(contents of wheels\)"):
        hs.Cluster.ssh(["a"], wheel=wheel, packages=[package], keep=True)
    assert run_command("down").returncode == 0
    with pytest.raises(
        hs.LaunchError, match=r"a: packages= cannot be installed: .*such \$\(thing\)"
    ):
        hs.Cluster.ssh(["a"], wheel=wheel, packages=["no; such $(thing)"])
    assert_nothing_left(hosts)


def test_a_refused_login_is_not_repeated(hosts):
    with hs.Cluster.ssh(["a"], keep=True, ship_code=False) as cluster:
        key = (hosts.folder / "user_key.pub").rename(hosts.folder / "revoked")
        cluster._deployment.attachment.launcher._logins["a"]._session._process.kill()
        with pytest.warns(hs.HustingsWarning, match="a has refused a login") as caught:
            eventually(lambda: len(caught))
        with pytest.raises(hs.LaunchError, match="Permission denied"):
            cluster.fetch()
        assert cluster.submit(abs, -1).result(60) == 1
    assert hosts.logins("a") == 2
    key.rename(hosts.folder / "user_key.pub")
    assert run_command("down").returncode == 0


INTERRUPTED = """
import signal, time, hustings as hs
signal.signal(signal.SIGINT, signal.default_int_handler)
with hs.Cluster.ssh("a") as cluster:
    try:
        print(flush=True), time.sleep(200)
    except KeyboardInterrupt:
        print(len(cluster.submit(bytes, 50 << 20).result()))
"""


def test_ctrl_c_leaves_the_tunnel_open(hosts):
    hosts.allow_only_ssh("a")
    command = [sys.executable, "-c", INTERRUPTED]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as script:
        script.stdout.readline()
        os.killpg(script.pid, signal.SIGINT)
        assert int(script.communicate()[0]) == 50 << 20
    assert hosts.logins("a") == 1


def test_hosts_are_skipped_added_and_given_options_of_their_own(hosts):
    hosts.kill("c")
    wheel = make_wheel("answers", "1", {"answers.py": b""})
    Path("needs.txt").write_text(f"--no-index\n{wheel.absolute()}")
    up = [
        "up",
        "--env=A=it's",
        "--setup=export B=$(hostname)",
        f"--requirements={Path.cwd()}/needs.txt",
    ]
    first = run_command(*up, "--ssh=a,c")
    assert (first.returncode, "runs without them" in first.stderr) == (0, True), first.stderr
    own = [f"--host-option=b:{x}" for x in ("resources.gpu=1", "env.C=3", "folder=~/scratch")]
    more = run_command(*up, "--ssh=b,a,c", *own, "--json")
    assert {x["name"]: x["voter"] for x in json.loads(more.stdout)["nodes"]} == {"a": 1, "b": 0}
    with hs.Cluster.attach(ship_code=False) as cluster:
        command = 'python3 -c "import answers" && echo $A $B $C'
        found = cluster.options(resources={"gpu": 1}).submit(subprocess.getoutput, command)
        assert found.result(60) == "it's b 3"
    assert list(hosts.home("b").glob("scratch/nodes/*"))
    assert run_command("down").returncode == 0
    with pytest.raises(hs.LaunchError, match=r"absent.* command 2 of setup= ended with exit code"):
        hs.Cluster.ssh("a", setup=["cat", "absent"])


def test_changed_files_outlast_other_scripts_a_reboot_and_the_cluster(hosts, capfd):
    Path("table").write_text("0\n")
    for number in (1, 2):
        with hs.Cluster.ssh("a", files=["table"], keep=True, ship_code=False) as cluster:
            cluster.submit(os.system, f"echo {number} | tee -a table new{number}").result(60)
    assert "tasks have written new1, new2, table" in capfd.readouterr().err
    hosts.kill("a")
    hosts.boot("a")
    assert "cannot tell" in run_command("down").stderr
    assert "hustings fetch" in run_command("down", "--force").stderr
    assert "put beside" in run_command("fetch", f"--into={hosts.laptop}").stderr
    found = [x.read_text() for x in sorted(Path().glob("[nt]*"))]
    assert found == ["1\n", "2\n", "0\n", "0\n2\n", "0\n1\n"]


def test_without_files_tasks_run_at_home_and_only_their_files_are_fetched(hosts):
    (hosts.home("a") / "data").mkdir()
    for name in ("in", "out"):
        (hosts.home("a") / "data" / name).write_text(name)
    with hs.Cluster.ssh("a", ship_code=False) as cluster:
        cluster.submit(shutil.copyfile, "data/in", "data/out").result(60)
    (hosts.home("a") / "later").touch()
    assert {x: x.read_text() for x in cluster.fetch()} == {hosts.laptop / "data/out": "in"}


def test_each_script_is_told_of_a_variable_that_differs_for_it(hosts):
    Path("model.py").write_text("import os\ndef fit():\n    return os.getenv('SCALE')")
    code = "import model, hustings as hs\nhs.Cluster.ssh('a', keep=True).submit(model.fit).result()"
    for own in ({}, {"SCALE": "secret"}):
        done = subprocess.run(
            [sys.executable, "-c", code], env=os.environ | own, capture_output=True
        )
        assert (b"env=['SCALE']" in done.stderr, b"secret" in done.stderr) == (bool(own), False)
    assert run_command("down").returncode == 0


def test_a_kept_cluster_keeps_unread_results_after_their_script(hosts):
    config = hs.Config(limits=hs.Limits(outcome_ttl_s=1, fixed_ttl=False))
    with hs.Cluster.ssh("a", keep=True, ship_code=False, config=config) as cluster:
        unread = cluster.options(delay=3).submit(bytes, 5 << 20)
    with hs.Cluster.attach(ship_code=False) as cluster:
        later = cluster.options(delay=5).submit(abs, -1)
        later.result(60)
        eventually(lambda: cluster.why(later.task_id).kind != "succeeded")
        assert len(cluster.future(unread.task_id).result(60)) == 5 << 20
        cluster.shutdown(0)


def test_a_script_starts_the_node_of_a_rebooted_host_again(hosts):
    with hs.Cluster.ssh("a", ship_code=False) as cluster:
        waiting = cluster.submit(os.system, "until test -e go; do sleep 0.1; done")
        waiting.accepted(30)
        hosts.kill("a")
        (hosts.home("a") / "go").touch()
        hosts.boot("a")
        assert waiting.result(90) == 0
    assert_nothing_left(hosts)


def test_a_second_script_restores_no_file_under_a_running_task(hosts, recwarn):
    Path("log").write_text("0\n")
    script = "echo 1 >> log; touch ~/began; until test -e ~/go; do sleep 0.1; done; cat log"
    with hs.Cluster.ssh("a", name="lab", files=["log"], slots=2, ship_code=False) as first:
        list(first.map(subprocess.getoutput, ["sleep 1"] * 4))  # no runner is fresh
        running = first.submit(subprocess.getoutput, script)
        eventually((hosts.home("a") / "began").exists)
        with hs.Cluster.attach("lab", files=["log"], ship_code=False) as second:
            second.submit(os.system, "touch ~/go").result(60)
        assert running.result(60) == "0\n1"
    assert "two scripts share shipped files such as log" in str(recwarn[0].message)


def test_a_second_run_gets_what_a_program_overwrites_and_is_told_of_old_files(hosts, capfd):
    (hosts.home("a") / "solver").write_text("mkdir -p out; echo $1 > out/x")
    for run in "12":
        with hs.Cluster.ssh("a", ship_code=False) as cluster:
            cluster.submit(os.system, f"sh solver {run}").result(60)
            assert [x.read_text() for x in cluster.fetch(run)] == [f"{run}\n"]
            cluster.submit(Path("solver").read_text).result(60)
            assert cluster.submit(glob.glob, f"{run}/*").result(60) == []
        said = capfd.readouterr().err
        assert "a task reads solver in" in said
        assert f"did not find {run}, which is here" in said
        assert ("have left files such as out/x" in said) == (run == "2")


def test_a_fetch_names_runs_that_were_never_fetched_and_files_that_a_later_one_changed(
    hosts, capfd
):
    runs = []
    for text in "12":
        with hs.Cluster.ssh("a", ship_code=False) as cluster:
            cluster.submit(Path("out").write_text, text)
        runs.append(cluster)
    runs[1].fetch()
    assert "1 other run(s)" in capfd.readouterr().err
    with pytest.warns(hs.HustingsWarning, match="as by a later run: out"):
        runs[0].fetch()
    assert "other run(s)" not in capfd.readouterr().err


def test_values_in_a_shared_folder_outlast_the_leader_s_host_and_end_with_the_cluster(
    hosts, monkeypatch
):
    monkeypatch.delattr("hustings._core.erase_values")  # the script may not reach the store
    (store := hosts.folder / "values").mkdir()
    with hs.Cluster.ssh("a,b,c", external_store=store, ship_code=False) as cluster:
        value = cluster.put(data := os.urandom(3 << 20))
        upper = cluster.submit(bytes.upper, value)
        assert upper.result(60) == data.upper()
        assert any(x.stat().st_size >= len(data) for x in store.glob("*/*"))
        hosts.kill(leader := cluster.wait_leader().name)
        assert cluster.submit(bytes.lower, value).result(60) == data.lower()
        hosts.boot(leader)
    assert not list(store.iterdir())
