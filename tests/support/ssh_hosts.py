"""Hosts with a real sshd each, in network, mount and process namespaces of their own. They have
Python, but see neither this checkout nor the folder of the script. Needs root."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from harness import ROOT, alive, eventually
from namespaces import Hosts

NAMES = "abc"
USER = "daemon"
"""An account without privileges that every Debian has."""


class SshHosts:
    """The hosts ``a``, ``b`` and ``c``. Scripts run in ``laptop``, with ``environment``."""

    def __init__(
        self, folder: Path, hidden: tuple[Path, ...] = (ROOT,), user: str = "root"
    ) -> None:
        self._user = pwd.getpwnam(user)
        self.folder, self.laptop = folder, folder / "laptop"
        self._hidden = (*hidden, self.laptop)
        self.network = Hosts(len(NAMES))
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {
            **os.environ,
            "PATH": f"{folder / 'bin'}:{os.environ['PATH']}",
            "HUSTINGS_STATE_DIR": str(self.laptop / ".state"),
        }

    def address(self, name: str) -> str:
        return self.network.address(NAMES.index(name))

    def home(self, name: str) -> Path:
        # A path that breaks every command that does not quote it.
        return self.folder / f"{name}'s $home; x"

    def __enter__(self) -> SshHosts:
        self.laptop.mkdir()
        Path("/run/sshd").mkdir(exist_ok=True)
        for key in ("host_key", "user_key"):
            command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.folder / key)]
            subprocess.run(command, check=True)
        hosts = "".join(f"Host {name}\nHostName {self.address(name)}\n" for name in NAMES)
        (self.folder / "config").write_text(
            f"{hosts}Host *\nIdentityFile {self.folder}/user_key\nIdentitiesOnly yes\n"
            f"IdentityAgent none\nUserKnownHostsFile {self.folder}/known_hosts\n"
            "StrictHostKeyChecking accept-new\nConnectTimeout 3\n"
        )
        # ssh reads its configuration from the account's real home, whatever HOME says.
        wrapper = self.folder / "bin" / "ssh"
        wrapper.parent.mkdir()
        wrapper.write_text(
            f'#!/bin/sh\nprintf "%s\\n" "$*" >> {self.folder}/commands\n'
            f'exec {shutil.which("ssh")} -F {self.folder}/config "$@"\n'
        )
        wrapper.chmod(0o755)
        for name in ("user_key", "commands", "known_hosts", "laptop"):
            (self.folder / name).touch()
            shutil.chown(self.folder / name, self._user.pw_name)
        self.network.__enter__()
        try:
            for name in NAMES:
                self.boot(name)
        except BaseException:
            self.__exit__()
            raise
        return self

    def boot(self, name: str) -> None:
        """Start the host, with the files that it had before."""
        home = self.home(name)
        (home / "tmp").mkdir(parents=True, exist_ok=True)
        for folder in (home, home / "tmp"):
            shutil.chown(folder, self._user.pw_name)
        # On the host, the account has a shell and this home.
        account = ":".join(map(str, [*self._user[:5], home, "/bin/sh"]))
        accounts = self.folder / f"{name}.passwd"
        accounts.write_text(f"{account}\n{Path('/etc/passwd').read_text()}")
        path = f"{sys.base_prefix}/bin:/usr/bin:/bin"
        options = [
            f"ListenAddress {self.address(name)}:22",
            f"AuthorizedKeysFile {self.folder}/user_key.pub",
            f'SetEnv "HOME={home}" "TMPDIR={home}/tmp" "PATH={path}"',
            "StrictModes no",
            "PidFile none",
            "PasswordAuthentication no",
        ]
        sshd = ["/usr/sbin/sshd", "-D", "-e", "-f", "/dev/null", "-h", f"{self.folder}/host_key"]
        sshd += [word for option in options for word in ("-o", option)]
        # The Python of .ci/run lies in the checkout, and must stay visible.
        python, kept = shlex.quote(sys.base_prefix), self.folder / "python"
        hide = f"mkdir -p {kept}; mount --rbind {python} {kept}; "
        hide += "".join(f"mount -t tmpfs none {shlex.quote(str(x))}; " for x in self._hidden)
        hide += f"mkdir -p {python}; mount --move {kept} {python}; "
        hide += f"mount --bind {accounts} /etc/passwd; "
        # The shell stays as the first process, which reaps orphans.
        script = f"cd /; hostname {name}; {hide}{shlex.join(sshd)} & wait"
        unshare = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        log = self.folder / f"{name}.log"
        self._servers[name] = self.network.run(
            NAMES.index(name), [*unshare, "sh", "-ec", script], log
        )
        eventually(lambda: self._answers(name))

    def _answers(self, name: str) -> bool:
        assert self._servers[name].poll() is None, (self.folder / f"{name}.log").read_text()
        with suppress(OSError), socket.create_connection((self.address(name), 22), 1):
            return True
        return False

    def kill(self, name: str) -> None:
        """End all processes of the host at once."""
        self._servers[name].kill()
        self._servers[name].wait()
        eventually(lambda: not self.processes(name, ()))

    def processes(self, name: str, but: tuple[str, ...] = ("unshare", "sh", "sshd")) -> list[str]:
        """Return the command lines of the host's processes, without those of the system."""
        command = ["ip", "netns", "pids", self.network.names[NAMES.index(name)]]
        found = []
        for pid in subprocess.run(command, capture_output=True, text=True).stdout.split():
            with suppress(OSError):
                if alive(int(pid)) and Path(f"/proc/{pid}/comm").read_text().strip() not in but:
                    found.append(Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " "))
        return found

    def logins(self, name: str) -> int:
        """Return how often ssh was run for a host."""
        return (self.folder / "commands").read_text().count(f" -- {name} ")

    def allow_only_ssh(self, name: str) -> None:
        """Drop what the laptop sends to other ports of the host than that of SSH."""
        rules = (
            "add table ip wall; add chain ip wall in { type filter hook input priority 0; }; "
            f"add rule ip wall in ip saddr {self.network.here} tcp dport != 22 drop"
        )
        namespace = self.network.names[NAMES.index(name)]
        subprocess.run(["ip", "netns", "exec", namespace, "nft", rules], check=True)

    def __exit__(self, *_: object) -> None:
        self.network.close()
