"""The native classes: node, client and futures run in Rust; this file is their reference."""

import os
from asyncio import Future as AsyncioFuture
from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping, Sequence
from concurrent.futures import Future as StdFuture
from mmap import mmap
from types import GenericAlias
from typing import Any, Generic, TypeVar, final

from typing_extensions import Self, disjoint_base

from ._base.attempt import Attempt
from ._base.durations import Duration
from ._client.insight.description import TaskDescription
from ._client.insight.stack import TaskStack
from .context import Progress
from .history.tasks import Explanation, TaskEvent

_R = TypeVar("_R")
_Answer = tuple[Any, ...]

__version__: str
VIEW_MODULE: str
"""The live page's ES module, which is the widget of notebooks too."""
VIEW_QUESTIONS: list[str]
VIEW_STYLE: str
"""Its style sheet."""
OPTIMISED: bool
"""False in a build without optimisation, such as that of ``make demo``."""
SYSTEM: str
"""``"linux"``, ``"macos"`` or ``"windows"``: whose implementations are used."""
MAX_BUNDLE_DATA: int
MAX_ACTION_BYTES: int
"""The largest body of a request from the page's buttons."""

@final
class PageServer:
    """Serves the live page on loopback. Without a ``key`` it refuses all actions."""

    def __new__(cls, port: int, key: str | None) -> PageServer: ...
    @property
    def address(self) -> str: ...
    def next_request(self, timeout: float) -> PageRequest | None:
        """Wait for a request that passed the guard; ``None`` after the timeout or ``close``."""
    def close(self) -> None: ...

@final
class KeptRows:
    def add(self, rows: list[dict[str, Any]]) -> None:
        """Append ``rows``."""
    def after(self, position: int | None) -> tuple[int, list[dict[str, Any]]]:
        """Return the next position and the rows since ``position``, or all rows for ``None``."""

@final
class PageRequest:
    """A request of the live page. Its parameters and its reply are JSON; an error is text."""

    @property
    def what(self) -> str: ...
    @property
    def parameters(self) -> str: ...
    def reply(self, text: str, *, is_error: bool = False) -> None: ...

def check_history(rows: Iterable[Mapping[str, Any]], whole: bool = True) -> dict[str, Any]:
    """Judges a history of tasks by what clients and nodes saw; blocks without the GIL.

    Each row is a mapping with ``at_us``, ``kind``, ``task``, ``node`` or ``client``, and where
    there is one ``token`` and ``outcome``. Kinds are ``submitted``, ``accepted``, ``refused``,
    ``unknown``, ``started``, ``ended``, ``outcome`` and ``cancelled``;
    ``docs/rules/simulation.md`` says what each means.

    Args:
        rows: In order of time, at most 50 million.
        whole: The history was kept until everything accepted had its time to come out. Only then
            can a task be lost.

    Returns:
        ``submitted``, ``accepted``, ``outcomes`` and ``attempts`` as counts, and ``lost``,
        ``double``, ``invented`` and ``contradicting`` as lists of ``(task, what was seen)``.

    Raises:
        ConfigError: A row is malformed; the text names its number and field.
    """

def certs_init(folder: str | os.PathLike[str]) -> tuple[str, str]:
    """Makes an authority; the id of its cluster and its fingerprint. Raises ``TlsConfigError``."""

def certs_issue(
    authority: str | os.PathLike[str],
    out: str | os.PathLike[str],
    role: str,
    name: str,
    hosts: Sequence[str],
    days: int,
) -> str:
    """Issues a certificate into ``out``; the identity in it. Raises ``ConfigError`` and its
    kinds."""

def read_traceparent(text: str) -> str | None:
    """A ``traceparent`` as version 00; ``None`` if it must be ignored."""

def certs_token(
    authority: str | os.PathLike[str], name: str, hosts: Sequence[str], days: int, life: int
) -> str:
    """A join token for a node of that name and addresses. Raises ``ConfigError`` and its kinds."""

def certs_worker_token(authority: str | os.PathLike[str], lasts: int, life: int) -> str:
    """A join token that admits workers for ``life`` seconds; a certificate ``lasts`` so many."""

def certs_tokens(authority: str | os.PathLike[str]) -> list[tuple[str, int]]:
    """The id of each token of workers, and the end of its admission in seconds since 1970."""

def certs_revoke(authority: str | os.PathLike[str], id: str) -> None:
    """Revokes a token of workers. Raises ``ConfigError``."""

def certs_read(folder: str | os.PathLike[str]) -> tuple[str, str, str, int]:
    """Cluster, role, name and expiry. Raises ``TlsConfigError``, ``AuthError``."""

def event_fields(kind: str, detail: str) -> dict[str, Any]:
    """Return ``cause``, ``name`` and ``groups`` for a history row that has only its text."""

def certs_enrol(address: str, token: str, out: str | os.PathLike[str], name: str) -> None:
    """Gets a certificate for a token, which must be for the node ``name`` unless that is empty.
    Raises ``AuthError``, ``ConfigError``, ``NoQuorumError``."""

def restore(
    file: str | os.PathLike[str], data_dir: str | os.PathLike[str], is_shared: bool
) -> dict[str, Any]:
    """Makes an empty folder the data directory of a cluster that continues a backup."""

def force_new_cluster(
    data_dir: str | os.PathLike[str], cluster: str | None = None, is_shared: bool = False
) -> tuple[str, str, int, int, list[tuple[str, str]]]:
    """Makes the voter of a stopped node's directory the only one, if ``cluster`` is its cluster's
    id; without that it only tells what is there.

    Returns:
        The id of the cluster, which is a new one afterwards, and of the node; term and index of
        its log's last entry; name and address of each voter, its own first.

    Raises:
        StorageError: It is no directory of a voter. Also ``DataDirLockedError`` and
            ``CorruptLogError``.
        ConfigError: ``cluster`` is another one.
    """

def erase_values(url: str, cluster: int, as_node: bool, limit: float | None) -> None:
    """Delete the objects of a cluster in an external store. Raises ``ConfigError``."""

def knobs() -> list[dict[str, Any]]:
    """Every numeric knob: ``name``, ``doc``, ``min``, ``max``, ``default``. Does not block."""

def run_hours(hours: float, seed: int, bug: str | None = None) -> dict[str, Any]:
    """Imagines schedules and tasks that wait for others for so many hours; blocks without the GIL.

    Raises:
        ConfigError: ``hours`` is out of bounds, or there is no such ``bug``.
    """

def run_shop(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Runs one simulation of tasks for ``hustings.TaskSimulation``. Holds the GIL only to call a
    policy.

    Raises:
        ConfigError: A part of ``spec`` is out of bounds.
    """

def run_simulation(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Runs one simulation described as ``hustings.Simulation`` does; blocks without the GIL.

    Raises:
        ConfigError: A part of ``spec`` is out of bounds.
    """

def run_sweep(spec: Mapping[str, Any], seeds: Sequence[int], threads: int) -> list[dict[str, Any]]:
    """Runs ``spec`` once for every seed on ``threads`` threads; blocks without the GIL.

    Raises:
        ConfigError: A part of ``spec``, or the number of seeds or threads, is out of bounds.
    """

def resolve_config(
    profile: str, overrides: Mapping[str, float | bool | str]
) -> dict[str, float | str]:
    """All knobs of ``profile`` with ``overrides`` applied and checked.

    Raises:
        ConfigError: an unknown knob or profile (with the nearest name), a value out of bounds, or a
            contradiction.
    """

@final
class NodeLine:
    """The connection of a runner to its node, for its main thread."""

    def __new__(cls) -> NodeLine: ...
    @staticmethod
    def while_idle(wait: Callable[[int], None]) -> None:
        """From now on ``wait(descriptor)`` runs between frames, until that is readable."""
    def flush(self) -> bool:
        """Send the queued frames. True: frames wait that the descriptor will not signal."""
    def started(self, fencing_token: int) -> None:
        """Say that the function of this attempt is called."""
    def beat(self) -> None:
        """Say that the event loop is not blocked."""
    def spend(self, must_die: bool) -> None:
        """Take no more attempts. ``must_die``: the next answers count once this process is dead."""

@final
class SharedRun:
    """One call in a shared runner. Its frames leave with the next ``NodeLine.flush``."""

    @property
    def seq(self) -> int: ...
    def pause(self, paused: bool) -> None: ...
    def end(self, answer: tuple[Any, ...]) -> None: ...

def on_shared_wait(begin: Callable[[], Callable[..., None] | None]) -> None:
    """``begin()`` frees the caller's part of a slot, and returns what takes it again."""

def end_descendants(process: int) -> None:
    """Kill the programs that a process has started, with all their descendants."""

def safe_dumps(
    value: Any, name: str, limit: int, describe: Callable[[Any], Any] | None = None
) -> bytes:
    """``value`` in the codec ``"safe"``, in at most ``limit`` bytes; errors call it ``name``.

    Raises:
        NotSerializableError: A part of it would not survive; the text says which.
        PayloadTooLargeError: It is over the limit.
    """

def safe_dumps_call(
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    limit: int,
    describe: Callable[[Any], Any] | None = None,
) -> bytes:
    """The arguments of a call, as ``safe_dumps``."""

def safe_loads(body: bytes | mmap, make: Callable[[Any, Any], Any] | None = None) -> Any:
    """The value in ``body``; executes nothing, whatever that is.

    Raises:
        ValueError: It is not what ``safe_dumps`` makes.
    """

def set_codec_hooks(
    decode: Callable[[str, bytes], Any],
    rebuild: Callable[[dict[str, Any]], BaseException],
) -> None:
    """Sets how results and failures become Python objects; called once by ``hustings`` itself.

    ``decode(codec, body)`` returns the value. ``rebuild(failure)`` returns the exception to raise;
    ``failure`` has ``kind`` ("failure", "lost", "timeout", "cancelled", "rejected"), ``type_name``,
    ``message``, ``traceback``, ``pickled``, ``attempts``, ``node``, ``task_id``, ``output`` (the
    last the task said), and for "rejected" ``refusal`` and ``retry_after_s``.
    """

def mentions(body: bytes, word: bytes) -> bool:
    """Whether ``word`` is somewhere in ``body``; much faster than ``in`` where that is large."""

@final
class AuditFilter:
    """An audit hook that calls ``hook`` only for these events."""

    def __new__(
        cls, events: frozenset[str], hook: Callable[[str, tuple[Any, ...]], None]
    ) -> AuditFilter: ...
    def __call__(self, event: str, arguments: tuple[Any, ...], /) -> None: ...

@final
class FileEvents:
    """A queue of inotify. Raises ``OSError`` where the system gives none."""

    def __new__(cls) -> FileEvents: ...
    def watch(self, path: str) -> int: ...
    def unwatch(self, watch: int) -> None: ...
    def count(self) -> int:
        """The number of all events until now, taken or not. Does not block."""
    def take(self) -> tuple[list[tuple[int, str, str]], int]:
        """The watch, kind and entry of each new event, and ``count``. Kinds are ``"opened"``,
        ``"written"``, ``"added"``, ``"gone"`` and ``"overflow"``. Does not block."""

@final
class SignalTimer:
    def __new__(cls, thread: int, stages: list[tuple[float, int, str]]) -> SignalTimer: ...
    @property
    def has_fired(self) -> bool: ...
    def cancel(self) -> None: ...

def find_programs(seconds: float) -> list[tuple[int, int]]:
    """The programs that this process has started within the last ``seconds``, whole trees: their
    ids, and when they were started."""

def end_programs(seconds: float, found: list[tuple[int, int]]) -> None:
    """Ends the same, and those ``found`` before with all below them."""

def run_runner(
    load_function: Callable[[str, str | None, bytes | None], Callable[..., Any]],
    call: Callable[[Callable[..., Any], Any, Any], _Answer],
    set_up: Callable[[], None],
) -> None:
    """The frame loop of a runner process, on file descriptor 0. Returns when the node closes it.

    ``set_up`` is called before the node hears that the runner is ready. If it fails,
    ``load_function`` says so.
    """

def after_callbacks(function: Callable[[], object]) -> None:
    """Calls ``function`` once the callbacks of all finished futures have returned."""

def awaited_futures() -> int:
    """How many futures coroutines of this process' tasks wait for."""

def call_paused(wait: Callable[[], _R]) -> _R:
    """Calls it without the slot of the task that runs here. Raises ``TooManyParentsError``."""

def fingerprint(data: bytes | memoryview) -> int:
    """A fast 128-bit hash of a buffer that is contiguous and not empty."""

def is_in_task() -> bool:
    """Whether a task runs here whose slot can be given back."""

@final
class FreedSlot:
    """Gives back the slot of the task that runs here. Raises ``TooManyParentsError``."""

    def __new__(cls) -> FreedSlot: ...
    def end(self) -> None:
        """Asks for a slot again, and does not wait for it. Any thread may call it."""

def usable_cores() -> float:
    """Cores this process may use: those it is pinned to, or less by the CPU quota of its control
    groups (containers), the tightest of all that nest."""

def share_arenas() -> None:
    """Keeps the memory of a process small that is a node and nothing else."""

def shared_folder() -> os.PathLike[str]:
    """Returns the folder for files that other processes open by name, on macOS. Those whose name
    starts with ``PROCESS.`` are removed after that process has ended."""

def shutdown() -> None:
    """Stops all nodes, clients and threads of this process.

    Registered with ``atexit``; safe to call twice.
    """

def _drain(chunk: list[tuple[AsyncioFuture[Any], Future[Any]]]) -> None:
    """On an event loop's own thread: copies outcomes into its futures. Native code calls it."""

@final
class TaskList:
    """The latest tasks of a cluster at one moment, with their histories."""

    @property
    def total(self) -> int:
        """The number of all tasks that the cluster held."""
    def rows(self) -> list[tuple[dict[str, Any], dict[str, Any] | None]]:
        """Each task with its explanation, oldest first."""

@final
class Node:
    """A node: election, scheduling and runners, all native.

    See ``hustings.Node`` for the documented face.
    """

    def __new__(cls, spec: object) -> Node:
        """Checks and keeps a ``NodeSpec`` of ``_local.node_spec``; ``bind`` acts on it."""
    def register(
        self,
        name: str,
        reference: str | None = None,
        pickled: bytes | None = None,
        own: str = "{}",
        signature: str = "",
        code_version: int = 0,
        files: Sequence[str] = ...,
    ) -> None:
        """Lets this node run a function under a name. ``own``: its options as fields of
        ``TaskSpec``, as JSON, for calls by its name. Without its ``files``, the node is
        not ready.
        """
    def declare(self, name: str, codec: str, payload: bytes, options: str, pace: str) -> None:
        """Its code declares a schedule of a registered task: its codec, its encoded arguments, its
        options as fields of ``TaskSpec``, and the rest as fields of ``Schedule``, as JSON."""
    def keep_only(self, functions: Sequence[str], schedules: Sequence[str]) -> None: ...
    def restart_runners(self) -> None: ...
    def load_to_score(self) -> dict[str, Any] | None:
        """The last load of a node with ``own_score``; ``None`` before the first measurement."""
    def set_score(self, score: float) -> None:
        """Sets the score of a node with ``own_score``, before smoothing."""
    def isolate(self, others: Sequence[str]) -> None:
        """Cuts the links to the nodes with these ids, and repairs all others."""
    def inject_faults(
        self,
        links: Sequence[tuple[str, str, bool, float, float, float]],
        *,
        heal: bool = False,
        clock_rate: float | None = None,
        quiet: bool = False,
        note: str = ...,
    ) -> None:
        """As ``Client.inject_faults``; it needs no ``allow_faults``."""
    @property
    def leadership(self) -> int | None:
        """The token of the leadership that the node holds right now."""
    def resign(self, token: int) -> None:
        """Ends the leadership with this token, and hands over once the callbacks have returned."""
    def retire_leadership(self) -> None:
        """The node is about to stop: it goes on leading, but holds no leadership again."""
    def begin_callbacks(self, token: int) -> bool:
        """Returns True if the node holds ``token``. A planned change of leader then waits."""
    def end_callbacks(self) -> None:
        """Ends that wait."""
    def note_callback_error(self, text: str) -> None:
        """Shows the exception of a callback in the status and in the history."""
    def note_fault(self, row: dict[str, Any]) -> None:
        """Adds the row of a fault that this process has injected into this node or another one."""
    def expire_leadership(self) -> None:
        """Ends the current leadership, if any. The node goes on leading, and claims a new one."""
    def watch_leadership(self, known: int | None, timeout: float) -> None:
        """Has the node claim leaderships, and blocks until ``leadership`` differs from ``known``,
        or for ``timeout`` seconds."""
    def latest_tasks(self, limit: int) -> TaskList:
        """The tasks that were accepted last, as this node knows them."""
    @property
    def is_stopped(self) -> bool:
        """True if it has been bound and has ended."""
    def bind(self, earlier: Node | None = None) -> str:
        """Starts to listen, opens its data directory and returns the address.

        Blocks for milliseconds, or as long as reading the data directory takes. Raises
        ``InsecureBindError``, ``BindError``, ``StorageError``, ``CorruptLogError``,
        ``DataDirLockedError``.
        """
    def enter(
        self, *, founders: Sequence[str] = ..., join: Sequence[str] = ..., voter: bool = False
    ) -> None:
        """Founds a cluster with ``founders`` (all given the same list), or joins one through
        ``join``; returns at once. Both are empty by default.
        """
    def wait_ready(self, timeout: float) -> None:
        """Blocks until this node is a member and knows a leader. Raises ``WaitTimeoutError``."""
    def wait_ready_async(self, timeout: float) -> AsyncioFuture[None]:
        """``wait_ready`` for a coroutine."""
    def stop(self, grace: float = 30.0) -> bool:
        """Hands over, hands back, finishes up to ``grace`` seconds.

        True if nothing was cut off. Blocks.
        """
    def stop_async(self, grace: float = 30.0) -> AsyncioFuture[bool]:
        """``stop`` for a coroutine. Cancelled, it leaves the node half stopped: ``abort`` it."""
    def hurry(self) -> None:
        """Ends the grace of a ``stop`` that is under way: what runs is handed back now."""
    def close_runners(self) -> None:
        """Lets idle runners exit in order and kills the others. It runs no task afterwards."""
    def abort(self) -> None:
        """Ends at once without a goodbye, as a crash would, and kills its runners."""
    def freeze(self) -> None:
        """Stops all of it, runners excepted, as SIGSTOP would stop a process. Blocks for
        milliseconds.
        """
    def resume(self) -> None:
        """Lets a frozen node go on."""
    def recorded_calls(self, task: int) -> tuple[str, int] | None:
        """Return the function of an unfinished task, and the number of calls in its journal."""
    def running_tasks(self) -> list[int]:
        """Return the ids of the tasks that run on this node."""
    def node_requests(self) -> tuple[tuple[int, list[str]], float, list[str]] | None:
        """Return the revision and the names of the requests for nodes, how many more nodes the
        waiting tasks need, and the idle nodes that end too soon. ``None`` unless this node leads.
        """

    def request_nodes(self, revision: int, names: Sequence[str]) -> None:
        """Propose the next revision of the requests for nodes."""

    def set_contacts(self, addresses: Sequence[str]) -> None:
        """Set further addresses at which this node asks to join whenever no leader reaches it."""

    def drain(self, timeout: float) -> bool:
        """Hands leadership and unstarted work over and finishes running work; the node stays up,
        idle. Blocks.
        """
    def status(self) -> dict[str, Any]:
        """This node's own view; same shape as ``Client.status``. Does not block."""
    def tasks(self, state: str | None = None, limit: int | None = None) -> list[dict[str, Any]]:
        """Tasks as this node knows them; same shape as ``Client.tasks``. Does not block."""
    def records(self) -> list[dict[str, Any]]:
        """This node's records. Does not block."""
    def notify_failure(self, descriptor: int) -> None:
        """Writes a zero byte to ``descriptor``, the writing end of a pipe, when the node ends by
        itself. The descriptor is duplicated. Does not block.
        """
    @property
    def failure(self) -> BaseException | None:
        """The error by which the node ended by itself; ``None`` while it runs or was stopped."""
    @property
    def founded(self) -> bool:
        """Whether it has a log with voters in it: after ``bind``, whether it came back with its
        data.
        """
    @property
    def client_address(self) -> str | None:
        """Where clients reach it; ``None`` before ``bind``."""
    @property
    def metrics_address(self) -> str | None:
        """Where Prometheus reads ``/metrics``; ``None``: nowhere, or before ``bind``."""
    @property
    def http_address(self) -> str | None:
        """Where the live page is; ``None``: nowhere, or before ``bind``."""
    @property
    def address(self) -> str | None: ...
    @property
    def name(self) -> str: ...
    @property
    def id(self) -> str: ...

@final
class Call:
    """What all calls of one task through one client have in common."""

    def schedule(self, payload: bytes, pace: str, timeout: float = ...) -> None:
        """Has the cluster run the task again and again. ``pace``: fields of ``Schedule`` in
        ``proto/``, as JSON. Blocks until that is committed."""
    def submit(
        self,
        payload: bytes,
        traceparent: str | None = None,
        inputs: list[tuple[Future[Any], int, str]] | None = None,
        key: str | None = None,
        cache: tuple[tuple[bytes, bytes, bytes], int, list[tuple[int, str]], str] | None = None,
        in_order: bool = False,
    ) -> Future[Any]:
        """Queues a task and returns at once; a refusal arrives as the future's exception.

        Blocks (interruptibly) only while the client's own bounded queue is full. ``inputs``:
        futures whose values are arguments, each with its position, counted from 1, or 0 and its
        name. ``key``: in place of the one among the options. ``in_order``: the field of
        ``TaskSpec``.
        """

@final
class SharedPart:
    """A large part of arguments that the cluster caches as long as this lives."""

    def view(self) -> Any:
        """The content as a writable buffer. Changes of it do not reach the part."""
    @property
    def name(self) -> str:
        """Its id in the cluster, which is a hash of the content."""
    @property
    def size(self) -> int:
        """Its bytes."""

_WorkflowStatus = tuple[bytes, int, int, str, bool, int, bool, int, int, bool]
_Encoded = tuple[str, bytes]
"""A codec and a value in it."""
_Written = tuple[tuple[bytes, int, str, int], str, _Encoded | None, int | None]
"""Key, number, name and position of a call; its state; its value; and in milliseconds the length of
a sleep or wait, or when the call was cancelled."""
_Blame = tuple[bytes, bytes, bytes]
"""Keys of blamed entries, ids of caught children, and ids of blamed children; 16 bytes each."""

@final
class JournalEntry:
    """A step, a sleep or a wait of an unfinished task, as the cluster has it."""

    @property
    def key(self) -> bytes:
        """Empty for a step that is known by its number."""
    @property
    def number(self) -> int: ...
    @property
    def code_versions(self) -> list[int]: ...
    @property
    def name(self) -> str:
        """That of its function or signal."""
    @property
    def position(self) -> int: ...
    @property
    def order(self) -> int:
        """Grows in the order in which the entries ended."""
    @property
    def cancelled_ms(self) -> int:
        """The task cancelled the call this long after its attempt began; 0: it did not."""
    @property
    def call(self) -> bytes:
        """Describes the call of a workflow."""
    @property
    def child(self) -> bytes:
        """The id of the task that the child of a workflow became; empty: it must be submitted."""
    @property
    def is_cleaning_up(self) -> bool: ...
    @property
    def left_ms(self) -> int | None:
        """The time that is left of an open sleep or wait."""
    @property
    def state(self) -> str:
        """returned, raised, sleeping, waiting, elapsed, signalled, cancelled, running or child."""
    @property
    def codec(self) -> str: ...
    def body(self) -> bytes:
        """The encoded result; a large one is fetched now."""

@final
class Client:
    """A connection to a cluster: follows the leader, reconnects, resubmits and resubscribes by
    itself.
    """

    def __new__(
        cls,
        addresses: Sequence[str],
        *,
        allow_pickle: bool = False,
        timeout: float = ...,
        pinned: bool = False,
        watch: bool = True,
        tls: str | os.PathLike[str] | None = None,
        door: str | None = None,
        wait: bool = True,
    ) -> Client:
        """Connects. ``tls``: the folder with this client's certificate. Raises ``AuthError``,
        ``NoQuorumError``, ``TlsConfigError``.

        ``pinned``: stay with the first reachable address instead of moving to the leader. ``door``:
        for a task, the socket of its node, through which all is reached.
        """
    def share_later(self, buffer: Any, has_files: bool = False) -> SharedPart:
        """Like ``share``, but uploaded only when the cluster refuses a task for lack of it.
        ``has_files``: the cluster caches it for later runs."""

    def put_part(self, part: SharedPart) -> None:
        """Uploads a part of ``share_later`` now, unless the cluster has it."""

    def share(
        self,
        buffer: Any,
        known: dict[int, SharedPart],
        seen: set[tuple[int, int]] | None = None,
    ) -> SharedPart:
        """Brings a buffer of arguments to the cluster, for calls that name it. ``known``: parts by
        the address of their memory; those in ``seen``, with address and size, are taken to be as
        they were."""
    def function(
        self, name: str, reference: str | None = None, pickled: bytes | None = None
    ) -> bytes:
        """The hash under which tasks may name this function; its body travels with the first task
        that needs it.
        """
    @staticmethod
    def hash_of(name: str, reference: str | None = None, pickled: bytes | None = None) -> bytes:
        """Return the hash of a function, without registering it."""

    def call(
        self,
        name: str,
        hash: bytes | None,
        codec: str,
        options: str = "{}",
        shipped: tuple[list[SharedPart] | None, bytes | None] = ...,
    ) -> Call:
        """A function with its options, to be submitted with one payload after the other.
        ``options`` are fields of ``TaskSpec`` in ``proto/``, as JSON. ``shipped``: the files that
        the tasks need, and the hash of the function without its description of the script.
        """
    def future(self, task_id: bytes) -> Future[Any]:
        """A handle on a task submitted earlier, by anybody."""
    def explain(self, task_id: bytes, timeout: float = ...) -> dict[str, Any]:
        """Why a task is where it is: ``kind``, ``sentence``, ``facts`` (a dict), ``history`` (a
        list of ``{at_ms, kind, node, node_name, attempt}``) and ``skipped``, the steps left out.

        Blocks for one question to the leader, at most ``timeout`` seconds; without a quorum that is
        the answer.
        """
    def cancel(
        self, task_ids: Sequence[bytes], kill: bool = False, timeout: float = ...
    ) -> list[bytes]: ...
    def change_schedule(
        self, what: str, name: str, task_id: bytes | None = None, timeout: float = ...
    ) -> None:
        """``what``: ``"remove"``, ``"pause"`` or ``"resume"``; with a ``task_id`` it runs now,
        under that id. Blocks until that is committed."""
    def schedules(self, timeout: float = ..., name: str | None = None) -> list[dict[str, Any]]:
        """All schedules, by name, as ``{name, function, every_ms, cron, timezone, catch_up,
        overlap, declared, undeclared, paused, next_ms, last_ms, last_run, runs, skipped,
        is_ahead, call_digest}``. With ``name`` the others may be left out."""
    def journal(
        self,
        task_id: bytes,
        token: int,
        entry: _Written | None = None,
        blame: _Blame | None = None,
    ) -> tuple[str, list[JournalEntry], int]:
        """Writes an entry or the blame for the attempt with that fencing token, and returns the
        entry that counts unless it is the step that was written. Without either, returns all
        entries. The text is ``live``, ``replaced``, or ``cleans_up`` for a cancelled attempt. The
        number is the version of the digests of its children; see ``_serialization.calls``."""
    def workflow(
        self, task_id: bytes, token: int, change: object
    ) -> tuple[str, list[JournalEntry], _WorkflowStatus | None]:
        """Like ``journal``, with a ``Change`` of ``_runner.workflow.log``. Also returns the fields
        of ``WorkflowStatus``."""
    def signal(
        self, task_id: bytes, signal: tuple[bytes, bool, str, _Encoded], timeout: float
    ) -> bool:
        """Sends a signal: its id, whether the user chose that, its name and its value. False if the
        task has ended."""
    def reopen(self, addresses: Sequence[str]) -> Client:
        """A client with the same options, which connects in the background, also after a fork."""
    def ignore_cancels(self, ignores: bool) -> None:
        """While this is set, no task is cancelled through this client or its futures."""
    def status(self, address: str | None = None, timeout: float = ...) -> dict[str, Any]:
        """The view of the node at ``address``, or of the leader (or any node, if none leads).

        The keys are the fields of ``Status`` in ``src/node/client/json.rs``. Ids of nodes are
        16-digit hex strings, ``None`` for nobody.
        """
    def tasks(
        self,
        state: str | None = None,
        limit: int | None = None,
        timeout: float = ...,
        only: dict[str, str] | None = None,
        newest_first: bool = False,
    ) -> list[dict[str, Any]]:
        """Tasks as ``{task_id, function, state, node, attempt, token, key, node_name, submitted_at,
        finished_at, error}``; ``state``: ``"pending"``, ``"assigned"``, ``"succeeded"``,
        ``"failed"``, ``"cancelled"``, ``"quarantined"`` or ``"expired"``.
        """
    def latest_tasks(self, limit: int, timeout: float) -> TaskList:
        """The tasks that were accepted last."""
    def failed(
        self,
        filter: dict[str, Any],
        limit: int | None = None,
        whole: bool = False,
        timeout: float = ...,
    ) -> tuple[list[dict[str, Any]], int, int]:
        """Failed tasks, the latest first; how many fit the filter; and how many evicted ones may
        have. The filter is ``{task_ids, name, key, node, since_ms, until_ms}``, all optional.
        """
    def download(self, task_id: bytes, id: bytes, size: int) -> Any:
        """Downloads a large value of a task, as a writable buffer."""
    def describe(self, task_id: bytes, steps: int, pickles: bool, timeout: float) -> str: ...
    def stored(self, task_id: bytes, entries: int, timeout: float) -> StoredTask | None: ...
    def saved_calls(self, timeout: float) -> Iterable[bytes]: ...
    def load_call(self, saved: bytes) -> StoredTask: ...
    def find(self, key: str, timeout: float) -> str | None: ...
    def answer_view(self, what: str, parameters: dict[str, str], timeout: float = ...) -> str:
        """What a node's page answers to its view, as JSON: ``what`` is ``"trouble"`` (parameters
        ``search``, ``name``, ``node``, ``since_ms``, ``until_ms``) or ``"task"`` (``task``)."""
    def retry(
        self,
        filter: dict[str, Any],
        timeout: float = ...,
        resume: bool = False,
        force: bool = False,
        current_options: bool = False,
    ) -> list[tuple[str | None, str | None, str, list[str]]]:
        """Runs failed tasks again. Returns the fields of ``Retried`` for each."""
    def requeue(self, task_id: bytes, timeout: float) -> bool: ...
    def drain_node(self, address: str, grace: float = 30.0) -> int: ...
    def undrain(self, address: str, timeout: float) -> None: ...
    def survey(
        self, lost: Sequence[str] = ..., *, force: bool = False, timeout: float = ...
    ) -> dict[str, Any]:
        """Asks all voters why there is no leader. With ``force``, continues the cluster from its
        latest log if the ``diagnosis`` is ``"force"``."""
    def backup(self, file: str | os.PathLike[str], timeout: float) -> dict[str, Any]: ...
    def list_cache(
        self, function: str, after: bytes, timeout: float
    ) -> list[tuple[bytes, str, int, int, int]]: ...
    def watch_cache(self, report: Callable[[], object]) -> None: ...
    def take_cache_notes(self) -> tuple[list[str], list[bytes]]: ...
    def hold_calls(
        self,
        timeout: float,
        function: str = "",
        accepted: int = 0,
        *,
        with_assigned: bool = False,
        continues: bool = False,
    ) -> list[tuple[str, int, int]]: ...
    def records_since(self, function: str, ms: int, timeout: float) -> list[bytes]: ...
    def clear_cache(self, function: str, timeout: float) -> int: ...
    def pause(self, function: str, paused: bool, timeout: float) -> None: ...
    def restart_runners(self, address: str, timeout: float = ...) -> int: ...
    def handover(self, to: str | None = None, timeout: float = ...) -> str: ...
    def remove_member(self, node: str, *, check_only: bool = False, timeout: float = ...) -> str:
        """Removes a member by its id; returns what is odd about the voters that are left, or an
        empty text. ``check_only``: only says whether it would be refused.

        Asks again while nobody leads. Raises ``UnsafeMembershipChangeError``,
        ``MembershipChangeInProgressError``, ``NoQuorumError``, ``ConfigError``.
        """
    def move_member(self, node: str, position: tuple[float, float], timeout: float = ...) -> None:
        """Says where a member, by its id, stands from now on; returns once that is committed.

        Asks again while nobody leads. Raises ``NoQuorumError``, ``ConfigError``.
        """
    def inject_faults(
        self,
        address: str,
        links: Sequence[tuple[str, str, bool, float, float, float]] = ...,
        *,
        heal: bool = False,
        clock_rate: float | None = None,
        quiet: bool = False,
        note: str = "",
        timeout: float = ...,
    ) -> None:
        """Makes and mends faults at the node at ``address``, which must be one end of each link.

        A link is ``(source, target, cut, drop, delay_s, jitter_s)``, ids of nodes first; none by
        default. ``heal`` ends all others before. Each change becomes a row of history unless
        ``quiet``; ``note`` becomes one for all. Raises ``FaultInjectionDisabledError``,
        ``ConfigError``, ``WaitTimeoutError``.
        """
    def note_fault(self, row: dict[str, Any], witnesses: list[str]) -> None:
        """Adds the row of an injected fault to its records, and to those of ``witnesses``."""
    def records(
        self, after: int = 0, limit: int = 100_000, condensed: bool = False, wait: bool = True
    ) -> tuple[int, list[dict[str, Any]]]:
        """Records of all nodes as received so far, from position ``after``; returns the next
        position and the rows. ``condensed``: as a view takes them, without those that every status
        shows anyway, and alike ones of what comes by the thousand as the last of them, with a
        ``count``.

        A row: ``seq, at_us, node, node_name, kind, term, subject, score, rank, task_id, attempt,
        value, detail``.
        """
    def wait_leader(self, timeout: float) -> dict[str, Any]:
        """Blocks until a node leads with its quorum's lease; returns that node's status.

        Obeys Ctrl-C.
        """
    def wait_leader_async(self, timeout: float) -> AsyncioFuture[dict[str, Any]]:
        """``wait_leader`` for a coroutine; cancelling it ends the wait."""
    def flush(self, timeout: float, last: bool = False) -> None:
        """Blocks until the cluster has answered for everything submitted before. ``last``: nothing
        more is taken from now on.

        Raises ``UnacceptedError`` for what it has not accepted. Obeys Ctrl-C.
        """
    def await_answers(self, timeout: float) -> None:
        """Wait like ``flush``, but report no task that was not accepted."""

    def flush_async(self, timeout: float) -> AsyncioFuture[None]:
        """``flush`` for a coroutine; cancelling it ends the wait."""
    def unanswered(self) -> int:
        """Tasks of this client that the cluster has neither accepted nor refused yet."""
    def pending(self) -> int:
        """Futures of this client that have no outcome yet."""
    def download_deferred(self, patience: float) -> None:
        """Downloads the large results that were only passed to other tasks."""
    def close(self, cancel: bool = False) -> None:
        """What has no outcome fails as stopped; with ``cancel`` it is cancelled."""
    @property
    def connected_to(self) -> str | None: ...
    @property
    def addresses(self) -> list[str]: ...
    def set_name(self, name: str) -> None:
        """Name the client of the tasks that are sent from now on."""
    def set_addresses(self, addresses: Sequence[str]) -> None:
        """Replace the addresses that were given at the start."""

@final
class ItemReader:
    """Reads what a generator task yields, each item once and in order. Thread-safe."""

    def __new__(cls, future: Future[Any]) -> ItemReader: ...
    def next(self, timeout: float | None = None) -> tuple[Any] | None:
        """The next item, in a tuple; ``None`` after the last one, when the task has its outcome, or
        after ``close``. Blocks, interruptibly. Raises ``WaitTimeoutError``, ``StreamError``.
        """
    def ready(self) -> AsyncioFuture[None]:
        """For a coroutine: done when ``next`` would not wait."""
    def close(self) -> None:
        """Reads no more; a task without an outcome is cancelled and killed. Waits for nothing."""
    @property
    def attempt(self) -> int:
        """The attempt that yielded the item given last; 0: none was given."""

@final
class InlineCluster:
    """The native half of ``hustings.testing``: ``functions`` has references, signatures and
    options."""

    def __new__(
        cls,
        functions: dict[str, tuple[str, str, str]],
        allow_pickle: bool,
        settings: dict[str, float] = ...,
    ) -> InlineCluster: ...
    def client(self) -> Client:
        """What submits to it."""
    def drive_by(self, driver: object) -> None:
        """From now on ``driver`` runs its tasks, by ``_run`` and ``_pass``; ``None``: nobody."""
    def begin(self, is_nested: bool) -> tuple[int, Any, Any, str, str | None, bytes | None] | None:
        """The next attempt that can begin now: its token, arguments and ``Attempt``; its
        function's name, and its reference or its body. ``end`` must follow. ``is_nested``: it
        runs inside of those that have begun."""
    def crash(self, token: int) -> None:
        """The attempt ends as if its runner had died."""
    def replace_leader(self) -> None:
        """A new term begins, with the state restored from a snapshot."""
    def is_empty(self) -> bool:
        """Whether no task is unfinished."""
    def end(self, token: int, answer: _Answer) -> None:
        """The attempt ended with that answer, as ``hustings._runner.execution.call`` returns it."""
    @property
    def payload_limit(self) -> int: ...
    def is_cancelled(self, token: int) -> bool: ...
    def progress(self, token: int, done: float, total: float, note: str) -> None: ...
    def until_next(self) -> float | None:
        """Seconds until something happens by itself; ``None``: nothing does."""
    def pass_time(self, seconds: float) -> None:
        """The clock moves."""

@disjoint_base
class Future(Generic[_R]):
    """A task's outcome to come. Thread-safe; the result stays bytes until it is asked for."""

    def __new__(cls, other: Future[_R] | None = None, /) -> Self: ...
    @property
    def task_id(self) -> str:
        """Its id; once it joined another task by its key, that one's."""
    @property
    def _asked_id(self) -> str: ...
    @property
    def _id(self) -> str: ...
    def _is_settled(self) -> bool: ...
    @staticmethod
    def _want_all(futures: list[Future[Any]]) -> None: ...
    def _was_awaited(self) -> bool: ...
    def _has_fitted(self) -> bool: ...
    def _is_done(self) -> bool: ...
    def _on_done(self, fn: Callable[[Future[Any]], object], /) -> None: ...
    def _notify(self, fn: Callable[[], object], /) -> None: ...
    def _is_accepted(self) -> bool: ...
    @property
    def key(self) -> str | None:
        """The ``key`` it was submitted with; ``None`` also where it was found by its id."""
    @property
    def state(self) -> str:
        """``"submitted"``, ``"accepted"``, ``"succeeded"``, ``"failed"``, ``"cancelled"``,
        ``"expired"``, ``"quarantined"``, ``"lost"`` (the cluster does not know it any more) or
        ``"rejected"``.

        Of a task that was asked for by its id, ``Cluster.future``, the cluster's word, and
        ``"running"`` once it has begun. That blocks for one question to the leader, and raises
        ``NoQuorumError`` where nobody can say.
        """
    def accepted(self, timeout: Duration | None = None) -> bool:
        """Blocks until the task is accepted, which is when a majority holds it; returns ``True``.

        Raises what the task was refused for, or ``WaitTimeoutError``. Obeys Ctrl-C.
        """
    def result_async(self, timeout: Duration | None = None) -> Coroutine[Any, Any, _R]:
        """``result`` for a coroutine. Unlike with ``await future``, a wait that is cancelled or
        times out leaves the task alone, and the result is decoded in a thread."""
    def state_async(self) -> Coroutine[Any, Any, str]:
        """``state``, without blocking the event loop."""
    def progress_async(self) -> Coroutine[Any, Any, Progress | None]:
        """``progress``, without blocking the event loop."""
    def cancel_async(self, kill: bool = False) -> Coroutine[Any, Any, bool]:
        """``cancel``, without blocking the event loop."""
    def why_async(self, timeout: Duration = 5.0) -> Coroutine[Any, Any, Explanation]:
        """``why``, without blocking the event loop."""
    def history_async(self, timeout: Duration = 5.0) -> Coroutine[Any, Any, list[TaskEvent]]:
        """``history``, without blocking the event loop."""
    def latest(self, timeout: Duration = 10.0) -> Future[_R]:
        """The future of the task's latest retry by ``Cluster.retry``, or this future if there is
        none. Asks the leader, which knows the retries as long as it keeps the failed task."""
    def latest_async(self, timeout: Duration = 10.0) -> Coroutine[Any, Any, Future[_R]]:
        """``latest``, without blocking the event loop."""
    def _retried_as(self, task_id: bytes, timeout: float) -> str | None: ...
    @property
    def _inline(self) -> Any: ...
    def accepted_async(self, timeout: Duration | None = None) -> AsyncioFuture[bool]:
        """``accepted`` for a coroutine; cancelling it only ends the wait."""
    @property
    def node(self) -> str | None:
        """The id of the node that ended the task; ``None`` before that."""
    @property
    def node_name(self) -> str | None:
        """The name of that node, or its id if this process has not heard the name."""
    @property
    def attempt(self) -> int:
        """The attempts that its outcome took; 0 until then. Unlike ``ctx.attempt``, it counts
        assignments that never began."""
    @property
    def progress(self) -> Progress | None:
        """How far the task's attempt was when it last said so, by ``get_context().progress``; a few
        times a second it is news, and the last report arrives with the outcome. ``None``: it said
        nothing yet. A future that was created from an id asks the leader once.
        """
    def output(self) -> str:
        """The last that the task's last attempt printed and logged, at most
        ``limits.task_output_bytes``; empty while it has no outcome. Does not block. Of the last one
        that came to an end, where the task's own end was none (a node died, it was cancelled).
        """
    def outputs(self) -> dict[int, str]:
        """The same by attempt, oldest first: of attempts before the last one, the last 2 KiB of all
        together. Does not block. Attempts that said nothing, or died with their node, are missing.
        """
    def result(self, timeout: Duration | None = None) -> _R: ...
    def exception(self, timeout: Duration | None = None) -> BaseException | None: ...
    def done(self) -> bool:
        """Whether the task has its outcome. A future created from an id asks the leader, and
        returns ``False`` if there is none."""
    def running(self) -> bool:
        """Whether the task is accepted and has no outcome, even if it is still queued. A future
        created from an id asks the leader whether the task runs, and returns ``False`` if there is
        no leader."""
    def _finish(self) -> None:
        """Moves the clock of a cluster of ``hustings.testing`` until it is done; elsewhere does
        nothing."""
    def cancelled(self) -> bool: ...
    def cancel(self, kill: bool = False) -> bool: ...
    def describe(self, timeout: Duration = 10.0, *, steps: int = 200) -> TaskDescription:
        """All that the cluster stores of the task; see ``Cluster.describe``."""
    def stack(self, timeout: Duration = 5.0) -> TaskStack:
        """Where the running task stands, with the memory and processor time of its runner. If it
        does not run, or its runner does not answer, ``problem`` says so."""
    def why(self, timeout: Duration = 5.0) -> Explanation:
        """Why the task is where it is, as its leader sees it.

        Blocks for one question to the leader, at most ``timeout`` seconds; without a quorum that is
        the answer. ``str()`` of it is a sentence.
        """
    def history(self, timeout: Duration = 5.0) -> list[TaskEvent]:
        """What happened to the task so far, oldest first, its outcome last. Blocks as ``why``."""
    def add_done_callback(self, fn: Callable[[Future[_R]], object], /) -> None: ...
    def as_future(self) -> StdFuture[_R]:
        """A real ``concurrent.futures.Future`` with the same outcome; cancelling it cancels the
        task, unless it was asked for by its id."""
    def __await__(self) -> Generator[Any, None, _R]:
        """Waits in a coroutine. Cancelling the wait cancels the task, unless it runs already or was
        asked for by its id."""
    def _repr_html_(self) -> str:
        """A card for notebooks."""
    def __class_getitem__(cls, key: Any) -> GenericAlias: ...

@final
class CompletionQueue:
    """Yields futures as they finish; one wake-up serves many."""

    def __new__(cls, futures: Iterable[Future[Any]]) -> CompletionQueue: ...
    def add(self, future: Future[Any]) -> None:
        """Adds a future, also while another thread waits."""
    def next(self, timeout: float | None = None) -> Future[Any] | None:
        """The next finished future; ``None`` when all were given out.

        Raises ``WaitTimeoutError``. Obeys Ctrl-C.
        """
    def remaining(self) -> int: ...

@final
class StoredTask:
    @property
    def large_bytes(self) -> int: ...
    @property
    def signatures(self) -> list[str]: ...
    @property
    def unread_signals(self) -> int: ...
    def call(self) -> tuple[Any, Attempt]: ...
    def source(self) -> tuple[str | None, bytes | None]: ...
    def journal(self) -> tuple[bytes, bool, list[JournalEntry], int]: ...
    def heading(self) -> tuple[str, str, str, str, bool]: ...
    def future(self, task_id: bytes) -> Future[Any]: ...

@final
class Problems:
    KINDS: list[str]
    def __new__(cls, has_tls: bool) -> Problems: ...
    def add_rows(self, rows: str) -> None: ...
    def note_tasks(self, trouble: str) -> None: ...
    def verdict(self, status: str, apart: list[str]) -> str: ...
