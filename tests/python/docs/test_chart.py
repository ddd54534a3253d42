"""The chart for Kubernetes, rendered by Helm and checked against Kubernetes' schemas. The commands
of its pods run as local processes."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

import hustings as hs
import sample_tasks
from harness import ROOT, TASKS, eventually
from hustings import certs, cli
from processes import free_ports
from skips import program

CHART = ROOT / "examples" / "deploy" / "helm" / "hustings"
KUBERNETES = ("1.25", "1.31")


def render(folder: Path, **values: Any) -> list[dict[str, Any]]:
    """Every object of the chart with these values, as release ``tasks`` in namespace ``work``.
    ``voter`` and ``worker`` are those below ``nodes``."""
    helm = program("helm", package="kubernetes-helm of conda-forge")
    nodes = {kind: values.pop(kind, {}) for kind in ("voter", "worker")}
    given = folder / "values.yaml"
    given.write_text(yaml.safe_dump({**values, "nodes": nodes}))
    command = [helm, "template", "tasks", CHART, "--namespace", "work", "--values", given]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [made for made in yaml.safe_load_all(done.stdout) if made]


@pytest.fixture(scope="module")
def objects(tmp_path_factory: pytest.TempPathFactory) -> list[dict[str, Any]]:
    """The objects with the default values."""
    return render(tmp_path_factory.mktemp("chart"))


def sets(objects: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """The sets of nodes by kind."""
    return {
        made["metadata"]["labels"]["app.kubernetes.io/component"]: made
        for made in objects
        if made["kind"] in ("StatefulSet", "Deployment")
    }


def services(objects: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """The specifications of the services by name."""
    return {made["metadata"]["name"]: made["spec"] for made in objects if made["kind"] == "Service"}


def pod(made: dict[str, Any]) -> dict[str, Any]:
    return made["spec"]["template"]["spec"]


def variables(container: dict[str, Any], name: str, ip: str) -> dict[str, str]:
    """The environment of a container in the pod with this name and address."""
    fields = {"metadata.name": name, "status.podIP": ip}
    return {
        v["name"]: v.get("value") or fields[v["valueFrom"]["fieldRef"]["fieldPath"]]
        for v in container["env"]
    }


def argv(container: dict[str, Any], name: str, ip: str) -> list[str]:
    """The arguments of a container, with ``$(VARIABLE)`` expanded as Kubernetes does."""
    known = variables(container, name, ip)
    return [re.sub(r"\$\((\w+)\)", lambda m: known[m[1]], word) for word in container["args"]]


@pytest.mark.parametrize("version", KUBERNETES)
def test_every_object_is_what_kubernetes_takes(objects: list[dict[str, Any]], version: str) -> None:
    assert sorted(made["kind"] for made in objects) == [
        "Deployment",
        "Pod",
        "PodDisruptionBudget",
        "Service",
        "Service",
        "StatefulSet",
    ]
    for made in objects:
        kubernetes_validate.validate(made, version, strict=True)
    voters = sets(objects)["voter"]
    wrong = {**voters, "spec": {**voters["spec"], "replica": 3}}
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(wrong, version, strict=True)


def test_the_sets_select_their_own_pods_and_the_service_all(objects: list[dict[str, Any]]) -> None:
    service, admit = services(objects)["tasks"], services(objects)["tasks-admit"]
    budget = next(made for made in objects if made["kind"] == "PodDisruptionBudget")
    for kind, made in sets(objects).items():
        labels = made["spec"]["template"]["metadata"]["labels"].items()
        assert made["spec"]["selector"]["matchLabels"].items() <= labels
        assert service["selector"].items() <= labels
        assert (admit["selector"].items() <= labels) == (kind == "voter")
        assert (budget["spec"]["selector"]["matchLabels"].items() <= labels) == (kind == "voter")
    voters = sets(objects)["voter"]
    assert voters["spec"]["serviceName"] == "tasks"
    ports = {port["name"]: port["containerPort"] for port in pod(voters)["containers"][0]["ports"]}
    assert [(port["port"], ports[port["targetPort"]]) for port in admit["ports"]] == [(7401, 7401)]


def test_nodes_are_started_as_the_command_line_takes_it(objects: list[dict[str, Any]]) -> None:
    domain = "tasks.work.svc.cluster.local:7400"
    voters = ",".join(f"tasks-voter-{i}.{domain}" for i in range(3))
    expected = {
        "voter": (f"tasks-voter-0.{domain}", 3, 0, "[::]:7401"),
        "worker": ("192.0.2.1:7400", None, 1, None),
    }
    for kind, made in sets(objects).items():
        (container,) = pod(made)["containers"]
        given = cli.make_parser().parse_args(argv(container, f"tasks-{kind}-0", "192.0.2.1"))
        assert (given.advertise, given.voters, given.slots, given.admit) == expected[kind]
        assert given.join == voters
        assert given.grace < pod(made)["terminationGracePeriodSeconds"]


def test_pods_with_ipv6_addresses_listen_and_advertise_there(objects: list[dict[str, Any]]) -> None:
    (container,) = pod(sets(objects)["worker"])["containers"]
    given = cli.make_parser().parse_args(argv(container, "w", "2001:db8::1"))
    assert given.advertise == "[2001:db8::1]:7400"
    assert (given.listen, given.metrics) == ("[::]:7400", "[::]:9464")


def test_a_worker_gets_no_secret_but_its_token(objects: list[dict[str, Any]]) -> None:
    worker = pod(sets(objects)["worker"])
    filled = [volume for volume in worker["volumes"] if "emptyDir" not in volume]
    assert [volume["secret"]["secretName"] for volume in filled] == ["hustings-worker-token"]
    assert "secretKeyRef" not in str(worker)
    assert "envFrom" not in str(worker)
    assert worker["automountServiceAccountToken"] is False


def test_a_list_of_certificates_gives_the_number_of_nodes(tmp_path: Path) -> None:
    lists = {"voter": {"certificates": list("abcde")}, "worker": {"certificates": ["w"]}}
    made = sets(render(tmp_path, **lists))
    assert [made[kind]["spec"]["replicas"] for kind in ("voter", "worker")] == [5, 1]
    given = cli.make_parser().parse_args(
        argv(pod(made["voter"])["containers"][0], "v", "192.0.2.1")
    )
    assert given.voters == len(given.join.split(",")) == 5


@pytest.mark.filterwarnings("ignore:node .voter. founds a cluster of its own")
def test_an_upgrade_is_refused_while_a_voter_is_not_ready(objects):
    (hook,) = (made for made in objects if made["kind"] == "Pod")
    assert hook["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    *program, voters, port = hook["spec"]["containers"][0]["command"]
    assert f"--join={voters}" in pod(sets(objects)["voter"])["containers"][0]["args"]
    assert port == "9464"
    (port,) = free_ports(1)

    def check():
        command = [sys.executable, *program[1:], "127.0.0.1:7400,127.0.0.1:7400", str(port)]
        return subprocess.run(command, capture_output=True, text=True)

    assert "127.0.0.1 is not ready" in check().stderr
    with hs.Node("voter", slots=0, metrics=f"127.0.0.1:{port}") as node:
        eventually(lambda: check().returncode == 0)
        node.drain()
        assert (check().returncode, "is leaving" in check().stderr) == (1, True)


def create_secrets(folder: Path, at: str) -> dict[str, Path]:
    """Creates an authority in ``folder / "ca"``, a token, and a folder for each Secret."""
    ca = folder / "ca"
    certs.create_authority(ca)
    token = certs.create_worker_token(ca=ca, at=at)
    names = ("hustings-authority", "hustings-token-hashes", "hustings-worker-token")
    authority, hashes, given = (folder / name for name in names)
    shutil.copytree(ca, authority, ignore=shutil.ignore_patterns("tokens"))
    shutil.copytree(ca / "tokens", hashes)
    given.mkdir()
    (given / "token").write_text(f"{token}\n")
    return {name: folder / name for name in names}


def host_of(ip: str) -> str:
    return f"[{ip}]" if ":" in ip else ip


def init_pod(
    spec: dict[str, Any],
    name: str,
    folder: Path,
    secrets: dict[str, Path],
    listen: int,
    ip: str = "127.0.0.1",
) -> list[str]:
    """Runs a pod's init containers, with folders for its volumes. Returns the command of its node,
    changed to listen on the loopback address ``ip`` at the port ``listen``."""
    folder.mkdir()
    volumes = {}
    for volume in spec["volumes"]:
        if "secret" in volume:
            volumes[volume["name"]] = source = secrets[volume["secret"]["secretName"]]
            for file in source.iterdir():
                file.chmod(volume["secret"]["defaultMode"])
    (node,) = spec["containers"]
    inits = spec.get("initContainers", [])
    mounts = {
        mount["mountPath"]: volumes.get(mount["name"], folder / mount["name"])
        for container in (*inits, node)
        for mount in container["volumeMounts"]
    }
    for path in mounts.values():
        path.mkdir(exist_ok=True)

    def local(word: str) -> str:
        word = re.sub(r"(?<=[ =@])/\w+", lambda path: str(mounts[path[0]]), word)
        word = re.sub(r"^(--(?:listen|advertise)=.*):\d+$", rf"\1:{listen}", word)
        word = re.sub(r"^--metrics=.*", "--metrics=127.0.0.1:0", word)
        return re.sub(r"(\[::\]|[\w.-]+\.cluster\.local):", f"{host_of(ip)}:", word)

    path = f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}"
    for init in inits:
        environment = {"PATH": path, **variables(init, name, ip)}
        subprocess.run([local(word) for word in init["command"]], check=True, env=environment)
    return [sys.executable, "-m", "hustings", *map(local, argv(node, name, ip))]


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[None]:
    process = subprocess.Popen(command, cwd=TASKS)
    try:
        yield
    finally:
        process.terminate()
        process.wait(60)


def test_a_voter_finds_its_certificate_and_the_tokens_where_the_node_looks(
    objects: list[dict[str, Any]], tmp_path: Path
) -> None:
    """The init container's own script, on folders as Kubernetes would mount them."""
    secrets = create_secrets(tmp_path, "127.0.0.1:7401")
    command = init_pod(pod(sets(objects)["voter"]), "tasks-voter-1", tmp_path / "pod", secrets, 0)
    given = cli.make_parser().parse_args(command[3:])
    own = Path(given.tls)
    assert certs.read(own)[1:] == ("peer", "tasks-voter-1")
    assert sorted(file.name for file in own.iterdir()) == ["ca.pem", "cert.pem", "key.pem"]
    assert (own / "key.pem").stat().st_mode & 0o777 == 0o600
    assert own.stat().st_mode & 0o777 == 0o700
    (token,) = certs.worker_tokens(given.ca)
    (secrets["hustings-token-hashes"] / token).unlink()
    assert certs.worker_tokens(given.ca) == {}


@pytest.mark.slow
@pytest.mark.parametrize("ip", ["127.0.0.1", "::1"])
def test_a_worker_joins_by_its_token_until_that_is_revoked(tmp_path: Path, ip: str) -> None:
    port, admit, other = free_ports(3)
    values = {"voter": {"replicas": 1}, "worker": {"autoscaled": True}, "tasks": ["sample_tasks"]}
    made = sets(render(tmp_path, port=port, admitPort=admit, **values))
    assert "replicas" not in made["worker"]["spec"]
    secrets = create_secrets(tmp_path, f"{host_of(ip)}:{admit}")
    certs.issue("client", "me", ca=tmp_path / "ca", out=tmp_path / "me")
    voter = init_pod(pod(made["voter"]), "tasks-voter-0", tmp_path / "voter", secrets, port, ip)
    worker = init_pod(
        pod(made["worker"]), "tasks-worker-x", tmp_path / "worker", secrets, other, ip
    )
    with (
        running(voter),
        hs.Cluster.connect(f"{host_of(ip)}:{port}", tls=tmp_path / "me", timeout=60) as cluster,
        running(worker),
    ):
        assert cluster.submit(sample_tasks.square, 7).result(60) == 49
        assert certs.read(tmp_path / "worker" / "tls" / "node")[1:] == ("worker", "tasks-worker-x")
        (stored,) = secrets["hustings-token-hashes"].iterdir()
        stored.unlink()  # as the kubelet does when the Secret is replaced
        token = (secrets["hustings-worker-token"] / "token").read_text()
        with pytest.raises(hs.AuthError, match="revoked"):
            certs.enrol(token, tmp_path / "late")


@pytest.mark.parametrize(
    ("values", "limit"),
    [
        ({}, 768 << 20),
        ({"slots": 3, "worker": {"memory": "1.5G"}}, 375_000_000),
        ({"worker": {"memory": 4_000_000_000}}, 3_000_000_000),
        ({"runnerMemory": "100Mi"}, 100 << 20),
        ({"runnerMemory": 0}, 0),
    ],
)
def test_runners_reach_their_memory_limit_before_their_container(tmp_path, values, limit):
    (worker,) = pod(sets(render(tmp_path, **values))["worker"])["containers"]
    assert variables(worker, "w", "ip")["HUSTINGS_LIMITS__RUNNER_MEMORY"] == str(limit)


def test_variables_arguments_and_a_storage_class_can_be_given(tmp_path):
    more = {"env": [{"name": "A", "value": "b: c"}], "extraArgs": ["--label=x=y: z"]}
    made = sets(render(tmp_path, voter={"storageClassName": "ssd"}, **more))
    assert made["voter"]["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "ssd"
    for (node,) in (pod(one)["containers"] for one in made.values()):
        assert (variables(node, "n", "ip")["A"], node["args"][-1]) == ("b: c", "--label=x=y: z")


@pytest.mark.parametrize("store", [{"url": "s3://b/p", "secret": "keys"}, {"claim": "shared"}])
def test_all_nodes_get_the_external_store(tmp_path, store):
    for made in sets(render(tmp_path, externalStore=store)).values():
        kubernetes_validate.validate(made, KUBERNETES[-1], strict=True)
        (node,) = pod(made)["containers"]
        assert f"--external-store={store.get('url', '/store')}" in node["args"]
        if "claim" in store:
            assert {"name": "store", "mountPath": "/store"} in node["volumeMounts"]
            assert pod(made)["volumes"][0]["persistentVolumeClaim"] == {"claimName": "shared"}
        else:
            assert node["envFrom"] == [{"secretRef": {"name": "keys"}}]
