"""Keeps one login to a host for all that this process needs of it."""

from __future__ import annotations

import re
import socket
import threading
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from .backoff import Backoff
from .host_agent import HostError
from .multiplex import dial
from .ssh_session import RefusedError, Session

AT_ONCE = 8
"""By default, sshd drops connections while ten others have not logged in."""
LOGIN_S = 60.0
_MAX_BACKOFF_S = 60.0
_logging_in, _prompting = threading.Semaphore(AT_ONCE), threading.Semaphore()


class Login:
    """Logs in when it is first needed, and again after a break, but never after a refusal."""

    def __init__(self, host: str, options: Mapping[str, Any]) -> None:
        self._host, self._options = host, options
        self._lock, self._backoff = threading.Lock(), Backoff()
        self._session: Session | None = None
        self._is_closed = self.is_refused = False
        self.problem = ""
        """Why the last login has failed."""

    def session(self, timeout: float = LOGIN_S) -> Session:
        """Return an open session. Raises ``HostError``, at once during the backoff."""
        with self._lock:
            if self._session is not None and self._session.is_open:
                return self._session
            self.disconnect()
            may_ask = re.search(r"(?i)batchmode\W+no", " ".join(self._options["ssh_options"]))
            if self.is_refused or not self._backoff.is_due():
                raise HostError(self.problem)
            try:
                with _prompting if may_ask else _logging_in:
                    if self._is_closed:
                        raise HostError("the connection was closed")
                    self._session = session = Session(self._host, self._options)
                    session.open(timeout)
            except HostError as error:
                if not self._is_closed:
                    self.problem, self.is_refused = str(error), isinstance(error, RefusedError)
                    self._backoff.fail(_MAX_BACKOFF_S)
                self.disconnect()
                raise
            self.problem = ""
            self._backoff.reset()
            return session

    def allow(self) -> None:
        """Let the next request log in at once, because the user waits for it."""
        self._is_closed, self.problem = False, self.problem if self.is_refused else ""
        self._backoff.reset()

    def disconnect(self) -> None:
        """End the present session, and the requests that wait for it."""
        session, self._session = self._session, None
        if session is not None:
            session.close()

    def close(self) -> None:
        """Disconnect until :meth:`allow`."""
        self._is_closed = True
        self.disconnect()


class Tunnel:
    """A port of this machine that leads to a node, through whichever session its login has."""

    def __init__(self, login: Login, target: str) -> None:
        self._login, self._target, self._is_closed = login, target, False
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._serve, name="hustings-tunnel", daemon=True).start()

    def _serve(self) -> None:
        with self._listener:
            while not self._is_closed:
                with suppress(OSError, HostError), self._listener.accept()[0] as connection:
                    if not self._is_closed:
                        self._login.session().carry(connection.dup(), self._target)

    def close(self) -> None:
        """Take no more connections."""
        self._is_closed = True
        with suppress(OSError):
            dial(self.address, 1.0).close()  # ends the wait in `accept`
