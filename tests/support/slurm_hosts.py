"""A real Slurm with its controller and each compute node on a host of its own (network namespaces).
This process is the login node. Needs root."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from harness import eventually
from namespaces import Hosts


class SlurmHosts:
    """``count`` compute nodes with one CPU each. Scripts run in ``login``, with ``environment``."""

    def __init__(self, folder: Path, count: int = 5) -> None:
        self.folder, self.login, self.count = folder, folder / "login", count
        self.network = Hosts(count + 1)
        self.environment = {
            **os.environ,
            "SLURM_CONF": str(folder / "slurm.conf"),
            # A path that breaks every command that does not quote it.
            "HUSTINGS_STATE_DIR": str(folder / "it's 100%j $state"),
        }

    def __enter__(self) -> SlurmHosts:
        folder, address = self.folder, self.network.address
        self.login.mkdir()
        nodes = "".join(
            f"NodeName=n{i} NodeHostname={address(i)} NodeAddr={address(i)} CPUs=1\n"
            for i in range(self.count)
        )
        (folder / "slurm.conf").write_text(
            f"ClusterName=test\nSlurmctldHost=controller({address(self.count)})\nSlurmUser=root\n"
            f"AuthInfo=socket={folder}/munge\nStateSaveLocation={folder}/state\n"
            f"SlurmdSpoolDir={folder}/spool-%n\nSlurmctldPidFile={folder}/controller.pid\n"
            f"SlurmdPidFile={folder}/%n.pid\nProctrackType=proctrack/linuxproc\n"
            "TaskPlugin=task/none\nMpiDefault=none\nSlurmdParameters=config_overrides\n"
            "SchedulerType=sched/builtin\nSchedulerParameters=sched_interval=1\nMinJobAge=3600\n"
            f"{nodes}PartitionName=all Nodes=ALL Default=YES State=UP\n"
        )
        # No plugin here uses control groups, and with this one slurmd starts without any.
        (folder / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
        for i in range(self.count):
            (folder / f"spool-n{i}").mkdir()
        subprocess.run(["/usr/sbin/mungekey", "-c", "-k", f"{folder}/munge.key"], check=True)
        self.network.__enter__()
        try:
            files = [f"--{name}={folder}/munge.{name}" for name in ("pid-file", "seed-file")]
            munged = ["/usr/sbin/munged", "-F", "-f", f"--key-file={folder}/munge.key", *files]
            self._serve(self.count, "controller", [*munged, f"--socket={folder}/munge"])
            eventually((folder / "munge").exists)
            self._serve(self.count, "controller", ["/usr/sbin/slurmctld", "-D"])
            for i in range(self.count):
                # The host's name is its address, so that others can resolve it.
                self._serve(i, address(i), ["/usr/sbin/slurmd", "-D", "-N", f"n{i}"])
            eventually(
                lambda: self.run("sinfo", "-h", "-t", "idle", "-o", "%D") == str(self.count), 60
            )
        except BaseException:
            self.__exit__()
            raise
        return self

    def _serve(self, host: int, name: str, command: list[str]) -> None:
        script = f"echo {name} > /proc/sys/kernel/hostname; exec {shlex.join(command)}"
        log, conf = self.folder / f"{name}.log", self.environment["SLURM_CONF"]
        self.network.run(host, ["unshare", "--uts", "sh", "-ec", script], log, SLURM_CONF=conf)

    def run(self, *command: str) -> str:
        """Return what a command of Slurm prints."""
        done = subprocess.run(
            command, capture_output=True, text=True, env=self.environment, cwd=self.login
        )
        return done.stdout.strip()

    def jobs(self, states: str = "PD,R,CG") -> list[tuple[str, str]]:
        """Return the id and the node's name of each job of hustings in these states."""
        rows = map(str.split, self.run("squeue", "-h", "-t", states, "-o", "%i %j").splitlines())
        return [(job, name.split("-", 2)[2]) for job, name in rows if name.startswith("hustings-")]

    def __exit__(self, *_: object) -> None:
        # Jobs are no children of this process, but all that runs in these namespaces is ours.
        for name in self.network.names:
            listed = subprocess.run(["ip", "netns", "pids", name], capture_output=True, text=True)
            for pid in listed.stdout.split():
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        self.network.close()
