"""Task submission and lookup, shared by all cluster classes."""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
import uuid
import weakref
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sized
from types import FunctionType
from typing import TYPE_CHECKING, Any, Literal, TypeVar, cast, overload

from .. import _core
from .._base.durations import MAX_S, Duration, as_seconds
from .._base.tracing import current
from .._inspect.digests.hashing import hash_of, utf8
from .._inspect.names import is_named
from .._serialization.calls import Series, are_passive, digest_of
from .._serialization.codec import encode_value
from .._serialization.parts import Ref
from ..errors import (
    ConfigError,
    HustingsError,
    TaskNotFoundError,
)
from ..future import gather
from ..history.tasks import AnyTask, Explanation, TaskEvent, build_explanation, build_history
from ..options import TaskOptions, Variants, check_key, task_id_bytes
from ..tasks import Task, as_task, chunked, may_chunk
from . import offload, parent
from .bars import CallsBar
from .binding import CALL_CARRIED as CALL_CARRIED, Bound, NamedCall, Send as Send, Shipping
from .cache import CachedResult, LocalRunners, ProjectCode, list_cache
from .earlier_work import EarlierWork
from .insight import arguments
from .map_results import Results, check_map, chunks
from .naming import default_name
from .option_types import CallOptions, MapOptions, Unpack
from .prepared import MAX_CACHED as MAX_CACHED, Prepared
from .schedules import Pace, Schedule, build_schedule, find_schedule
from .stream import Stream, check_stream
from .waiting import Deadline

if TYPE_CHECKING:
    from .chunk_feeder import ChunkFeeder
    from .insight.description import TaskDescription
    from .script_process import ScriptProcess

R = TypeVar("R")

MAX_CANCELLED = 10_000
"""Maximum number of tasks cancelled by one request to the leader."""


class BaseCluster:
    """Base class of clusters: submits tasks and reports their state."""

    _client: _core.Client
    _client_name: str
    _allow_pickle: bool
    _shipping: Shipping | None = None
    _is_same_in_replays = True
    _is_nested = False
    """True if the submitter is itself a task."""
    _earlier_work: EarlierWork | None = None
    _initializer_key: Callable[[], bytes] | None = None
    """Returns the digest of the runners' initializer, which cached results depend on."""
    _local_runners: LocalRunners | None = None
    _script: ScriptProcess | None = None
    _is_local = False
    """True for ``Cluster.local``."""
    _inline: Any = None
    """The cluster itself, if it is an inline one."""
    _has_submitted = False
    """Set by each ``submit``. The end of a ``with`` clears it to learn whether callbacks submit."""
    _is_ending = False
    """True while the end of the script waits for the tasks."""
    _streams: weakref.WeakSet[Stream[Any]]
    """Streams that may still have a reader."""
    _streamed: list[_core.Future[Any]]
    """Futures of all streams, including abandoned ones that are being cancelled."""
    _streamed_before = 0
    """Length of ``_streamed`` when finished futures were last removed."""

    @property
    def client_name(self) -> str:
        """The client of the tasks that are submitted here without a ``client=`` of their own: the
        name that the connection was given, or one such as ``sweep.py@lab3#4f09a2c7``. In a task,
        the client of that task."""
        if self._is_nested and (attempt := parent.task.attempt()) is not None:
            return self.describe(attempt.task_id, steps=0).client or self._client_name
        return self._client_name

    def _name_client(self, client: _core.Client, given: str | None) -> None:
        self._client_name = given or default_name()
        client.set_name(self._client_name)

    @overload
    def submit(self, fn: str, /, *args: Any, **kwargs: Any) -> _core.Future[Any]: ...
    @overload
    def submit(
        self, fn: Callable[..., Coroutine[Any, Any, R]], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    @overload
    def submit(self, fn: Callable[..., R], /, *args: Any, **kwargs: Any) -> _core.Future[R]: ...
    def submit(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> _core.Future[Any]:
        """Queues a call and returns its future at once. ``fn``: a task, a function, or a
        registered name."""
        return self._submit(task_of(fn), args, kwargs)

    def stream(self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any) -> Stream[Any]:
        """Queues a call of a generator and returns its items as they are yielded, to ``for`` or to
        ``async for``.

        The generator goes no further than its reader has room. If its node dies, another runs it
        again from its beginning; what was read before is passed over, if it is the same.

        Args:
            fn: A generator function, ``def`` or ``async def``, as a task, or its registered name.
            *args: Its arguments.
            **kwargs: Its arguments by name.

        Raises:
            TypeError: It is a function that does not yield.
            ConfigError: Two streams would be one task: it has a ``key`` or a ``task_id``.
        """
        call = task_of(fn)
        check_stream(call._options)
        if isinstance(call, Task) and not call.yields:
            raise TypeError(
                f"{call.name!r} does not yield, so there is nothing to stream: use submit(), or "
                "make it a generator function (yield from ...)"
            )
        if call._options.idempotent:
            # A copy would have no reader.
            call = call.options(idempotent=False)
        send, payload = self._bind_stream(call).pack(call, args, kwargs)
        stream: Stream[Any] = Stream(send(payload))
        self._streams.add(stream)
        if len(self._streamed) >= 2 * self._streamed_before + 16:
            self._streamed = [future for future in self._streamed if not future._is_done()]
            self._streamed_before = len(self._streamed)
        self._streamed.append(stream.future)
        return stream

    @overload
    def map(
        self, fn: str, *iterables: Iterable[Any], **options: Unpack[MapOptions]
    ) -> Results[Any]: ...
    @overload
    def map(
        self,
        fn: Callable[..., Coroutine[Any, Any, R]],
        *iterables: Iterable[Any],
        **options: Unpack[MapOptions],
    ) -> Results[R]: ...
    @overload
    def map(
        self, fn: Callable[..., R], *iterables: Iterable[Any], **options: Unpack[MapOptions]
    ) -> Results[R]: ...
    def map(
        self,
        fn: Callable[..., Any] | str,
        *iterables: Iterable[Any],
        timeout: Duration | None = None,
        chunksize: int | Literal["auto"] = 1,
        buffersize: int | None = None,
        ordered: bool = True,
        progress: bool = False,
    ) -> Results[Any]:
        """Calls ``fn`` for every tuple of arguments; yields results to ``for`` or ``async for``.

        Leaving the iterator early cancels what has not begun. On a local cluster, Ctrl-C also ends
        the calls that run. A ``key`` or ``task_id`` is refused: all calls would be one task.

        Args:
            fn: A task, a function, or a registered name.
            *iterables: Arguments; the shortest one ends the calls.
            timeout: Seconds for all results, from this call.
            chunksize: So many calls travel, run and fail as one task (where pickle is allowed),
                unless they have a limit. ``"auto"`` chooses by their measured time, and copies
                each call's arguments.
            buffersize: Tasks submitted ahead of the consumer; ``None``: all, at once.
            ordered: Results in the order of the calls, else as they come.
            progress: Shows a bar, which counts finished calls.

        Raises:
            WaitTimeoutError: Raised during iteration if the timeout expires.
        """
        from . import tiny_calls

        called, began = task_of(fn), time.monotonic()
        is_auto, size = (True, 1) if chunksize == "auto" else (False, chunksize)
        if isinstance(size, str):
            raise TypeError(f'chunksize={size!r}: give a whole number, at least 1, or "auto"')
        check_map(size, buffersize, called._options)
        if not iterables:
            raise TypeError("map: give at least one iterable of arguments")
        deadline = Deadline.for_futures(timeout)
        total = min((len(i) for i in iterables if isinstance(i, Sized)), default=None)
        calls: Iterable[tuple[Any, ...]] = zip(*iterables, strict=False)
        # A chunk would have one key, which changes with each of its calls, and one journal.
        may_group = self._allow_pickle and may_chunk(called) and not called._options.cache
        grouped = size > 1 and may_group and not called._options.workflow
        if grouped:
            assert isinstance(called, Task)
            called, calls = chunked(called, size), chunks(calls, size)
        obstacle = tiny_calls.obstacle_to_chunks(
            called, allows_pickle=self._allow_pickle, is_nested=self._is_nested
        )
        on_end = None
        if obstacle and is_auto and not self._inline:
            tiny_calls.say_single_tasks(called.name, obstacle)
        elif isinstance(called, Task) and not (obstacle or grouped or self._inline):
            if not is_auto:
                on_end = functools.partial(
                    tiny_calls.suggest_chunks, self._client, called.name, began
                )
            elif first := list(itertools.islice(calls, 1)):
                calls = itertools.chain(first, calls)
                bar = CallsBar(progress, total=0 if buffersize is None else total)
                how = {"deadline": deadline, "buffersize": buffersize, "ordered": ordered}
                is_lazy = not are_passive(iterables)
                if results := self._map_in_chunks(
                    called, first[0], calls, bar, how, is_lazy=is_lazy
                ):
                    return results
        # All calls belong to where they were asked for, however late they are sent.
        trace = current() or ""
        series = Series(iterables, buffersize)

        def submit(call: tuple[Any, ...]) -> _core.Future[Any]:
            send, payload = self._bind(called).pack(called, call, {}, series)
            return send(payload, traceparent=trace)

        def submit_recorded(call: tuple[Any, ...]) -> _core.Future[Any]:
            return self._submit(called, call, {})

        is_recorded = self._is_nested and parent.task.recorded_calls() is not None
        return Results(
            submit_recorded if is_recorded else submit,
            calls,
            cancel=self._cancel_many,
            deadline=deadline,
            buffersize=buffersize,
            ordered=ordered,
            progress=progress,
            total=total,
            chunked=grouped,
            is_nested=self._is_nested and not is_recorded,
            interrupt=functools.partial(self._cancel_many, kill=self._is_local),
            # A replay must see the same exception.
            read_input=None if is_recorded else self._read_input,
            on_end=on_end,
        )

    def _map_in_chunks(
        self,
        inner: Task[..., Any],
        first: tuple[Any, ...],
        calls: Iterable[tuple[Any, ...]],
        bar: CallsBar,
        how: dict[str, Any],
        *,
        is_lazy: bool,
    ) -> Results[Any] | None:
        """Return ``None``, before any call is read, if they must be single tasks."""
        from .auto_map import AutoResults, Copier
        from .lazy_source import SourceWatch
        from .tiny_calls import LARGE_CALL, CopyCost, count_slots, say_single_tasks

        self._check_open()
        copier, count = Copier(), functools.partial(count_slots, self._client)
        if (task := copier.task_for(inner, first)) is None:
            if copier.is_too_large:
                say_single_tasks(inner.name, LARGE_CALL)
            return None
        if not (slots := count()):
            return None
        # All chunks get the globals of the first, whatever the script does while they are sent.
        series, trace = Series((), how["buffersize"]), current() or ""

        def submit(called: Task[..., Any], shared: Series | None, call: Any) -> _core.Future[Any]:
            self._has_submitted = True
            send, payload = self._bind(called).pack(called, call, {}, shared)
            return send(payload, traceparent=trace)

        submit_single = functools.partial(submit, inner, None)
        interrupt = functools.partial(self._cancel_many, kill=self._is_local)
        results: AutoResults[Any] = AutoResults(
            functools.partial(submit, task, series),
            (),
            cancel=self._cancel_many,
            chunked=True,
            interrupt=interrupt,
            read_input=self._read_input,
            **how,
        )
        source = SourceWatch(inner) if is_lazy else None
        cost = CopyCost(inner.name)
        feeder = results.start(calls, copier, (count, slots), bar, source, submit_single, cost)
        if how["buffersize"] is None:
            self._feeders.add(feeder)
        return results

    @functools.cached_property
    def _feeders(self) -> weakref.WeakSet[ChunkFeeder]:
        """The maps that may have calls which the cluster does not know yet."""
        return weakref.WeakSet()

    def _read_input(self, future: _core.Future[Any]) -> arguments.Arguments:
        return arguments.read(
            self._client, self._id_bytes(future), 2.0, allow_pickle=self._allow_pickle
        )

    def put(self, value: R) -> Ref[R]:
        """Upload an object for use by many tasks. A task that is passed the ``Ref`` receives the
        object. It is sent once to each machine, and freed when neither the script nor a task refers
        to it.

        Raises:
            CodecRefusedError: The cluster does not allow pickle.
            NotSerializableError: The object cannot be pickled.
            PayloadTooLargeError: The object exceeds ``limits.blob_bytes``.
        """
        self._check_open()
        return Ref(self, value)

    def options(self, **options: Unpack[CallOptions]) -> Submission:
        """``c.options(retries=3).submit(fn, 1)``: submits with these options."""
        if options.get("key") is not None:
            key = options.pop("key")
            return Submission(self, {"key": key}, self.options(**options))
        return self._submissions.get(options, functools.partial(Submission, self))

    @functools.cached_property
    def _submissions(self) -> Variants[Submission]:
        return Variants()

    def schedule(
        self,
        fn: Callable[..., Any] | str,
        /,
        *args: Any,
        every: Duration | None = None,
        cron: str | None = None,
        tz: str | None = None,
        catch_up: str = "once",
        overlap: str = "skip",
        name: str | None = None,
        **kwargs: Any,
    ) -> Schedule:
        """Run a call periodically, even after this script has exited.

        Args:
            fn: A task, a function, or a registered name.
            *args: Its arguments.
            every: ``"15m"``, seconds or a ``timedelta``: so long after the last time.
            cron: Minute, hour, day of the month, month, day of the week: ``"0 3 * * mon-fri"``.
            tz: The time zone of ``cron``, such as ``"Europe/Paris"``; ``None``: UTC.
            catch_up: What becomes of runs that were missed: one for all (``"once"``), ``"all"``, or
                ``"never"``.
            overlap: What becomes of a run while the last one is not over: it is left out
                (``"skip"``), both run (``"allow"``), or the last one is cancelled (``"replace"``).
            name: Its name in the cluster; by default the task's. One of the same name is replaced,
                but without ``name`` only if it has the same arguments.
            **kwargs: Arguments of ``fn`` by name.

        Raises:
            ConfigError: Something is out of bounds, or no such time ever comes.
        """
        pace = Pace(every, cron, tz, catch_up, overlap)
        call = task_of(fn)
        if call._options.task_id is not None:
            raise ConfigError("schedule: task_id= belongs to one call; each run has its own")
        if call._options.cache:
            raise ConfigError("schedule: with cache= only its first run would compute anything")
        self._check_open()
        # Methods, partials, closures and lambdas hold arguments, or share their name.
        held = None if isinstance(call, NamedCall) or is_named(call._function) else call._function
        digest = digest_of(held, None, args, kwargs)
        if name is None:
            name = call.name
            self._refuse_replacing(name, digest, has_arguments=bool(args or kwargs))
        Bound(self, call).schedule(call, args, kwargs, pace.to_json(name), digest)
        rows = self._client.schedules(name=name)
        return find_schedule([build_schedule(self._client, row) for row in rows], name)

    def _refuse_replacing(self, name: str, digest: bytes, *, has_arguments: bool) -> None:
        for known in self._client.schedules(name=name):
            # Those that code declares have no arguments. Those of earlier releases have no digest.
            is_other = (
                has_arguments if known["declared"] else known["call_digest"] not in (b"", digest)
            )
            if known["name"] == name and is_other:
                raise ConfigError(
                    f"schedule {name!r} exists with other arguments. To add this one, give it "
                    f"another name=; to replace the first, give name={name!r}"
                )

    def schedules(self) -> list[Schedule]:
        """Return the cluster's schedules, sorted by name."""
        return [build_schedule(self._client, told) for told in self._client.schedules()]

    def cached(
        self, fn: Callable[..., Any] | str | None = None, *, timeout: Duration = 10.0
    ) -> list[CachedResult]:
        """Return the entries of the cache, oldest first: all, or those of a function or name."""
        self._check_open()
        listed = list_cache(self._client, _name_of(fn), as_seconds("timeout", timeout))
        return sorted(listed, key=lambda entry: entry.stored_at)

    def clear_cache(
        self, fn: Callable[..., Any] | str | None = None, *, timeout: Duration = 10.0
    ) -> int:
        """Remove the entries that :meth:`cached` returns, and return their number."""
        self._check_open()
        return self._client.clear_cache(_name_of(fn), as_seconds("timeout", timeout))

    @functools.cached_property
    def _project_code(self) -> ProjectCode:
        return ProjectCode(
            getattr(self._shipping, "sources", None),
            self._initializer_key,
            self._earlier_work,
            self._client,
            self._local_runners if self._inline is None else LocalRunners(),
            self._how_to_keep_cache(),
        )

    def _how_to_keep_cache(self) -> str:
        """Return a remedy if the cache ends with this object."""
        return ""

    def _report_cache(self) -> None:
        if "_project_code" in vars(self):
            self._project_code.report()

    def gather(
        self,
        *fs: Any,
        timeout: Duration | None = None,
        progress: bool = False,
        return_exceptions: bool = False,
    ) -> list[Any]:
        """The results of futures, in order; see ``hustings.gather``."""
        return gather(*fs, timeout=timeout, progress=progress, return_exceptions=return_exceptions)

    def future(self, task_id: uuid.UUID | str | bytes) -> _core.Future[Any]:
        """Return a future for a task that any client has submitted.

        Its ``state``, ``done()`` and ``running()`` ask the cluster, so they are true at once. Where
        nobody can say, ``state`` raises ``NoQuorumError``, and the other two are false. Whoever
        stops waiting for it cancels nothing.
        """
        if self._is_nested and (workflow := parent.task.recorded_calls()) is not None:
            return workflow.follow(self._id_bytes(task_id))
        task = self._id_bytes(task_id)
        if self._earlier_work is not None:
            self._earlier_work.follow(task)
        return self._client.future(task)

    def cancel(self, task: AnyTask, *, kill: bool = False) -> bool:
        """Cancels a task; ``kill``: also one that runs. False if it had finished (or runs)
        already. The id of a workflow also stands for its later rounds."""
        if self._is_nested and (workflow := parent.task.recorded_calls()) is not None:
            if isinstance(task, _core.Future) and type(task) is not _core.Future:
                return task.cancel(kill)
            cancel = functools.partial(self.cancel, task, kill=kill)
            return bool(workflow.once("cancel", "cancel", cancel, task=task, kill=kill))
        try:
            is_cancelled = bool(self._client.cancel([self._id_bytes(task)], kill=kill))
        except TaskNotFoundError:
            if not self._cancel_later_round(task, kill=kill):
                raise
            return True
        return is_cancelled or self._cancel_later_round(task, kill=kill)

    def _cancel_later_round(self, task: Any, *, kill: bool) -> bool:
        later = self.why(task).facts.get("continues_as")
        return later is not None and self.cancel(str(later), kill=kill)

    def signal(
        self,
        task: AnyTask,
        name: str,
        value: Any = None,
        *,
        signal_id: str | None = None,
        timeout: Duration = 60.0,
    ) -> None:
        """Send a value to a workflow's ``ctx.wait_for(name)``, and return once a majority has it.

        The signal is kept until the workflow waits for it. A task that runs again does not repeat
        an equal signal. A repetition with the same name and ``signal_id`` is ignored.

        Raises:
            TaskNotFoundError: The task is not known, or has ended.
        """
        self._check_open()
        if not isinstance(name, str):
            raise TypeError(f"signal: name={name!r}: give text")
        check_key("signal: name", name)
        own_id = None if signal_id is None else _signal_id_bytes(name, signal_id)
        # A cluster without a leader is no error of a task.
        seconds = MAX_S if self._is_nested else as_seconds("timeout", timeout)
        if isinstance(task, _core.Future):
            task.accepted(seconds)
        identity = self._id_bytes(task)
        codec = "pickle" if self._allow_pickle else "safe"
        encoded = codec, encode_value(codec, value, f"the value of signal {name!r}")

        def send(made_id: bytes) -> bool:
            sent = own_id or made_id, own_id is not None, name, encoded
            return self._client.signal(identity, sent, seconds)

        if self._is_nested:
            asked = task._asked_id if isinstance(task, _core.Future) else identity.hex()
            is_sent = parent.task.send_signal(name, (asked, identity), value, send)
        else:
            is_sent = send(uuid.uuid4().bytes)
        if not is_sent:
            raise TaskNotFoundError(f"signal {name!r}: task {uuid.UUID(bytes=identity)} has ended")

    def why(self, task: AnyTask) -> Explanation:
        """Explain the current state of a task that any client has submitted."""
        return build_explanation(self._explain(task))

    def describe(
        self, task: AnyTask, timeout: Duration = 10.0, *, steps: int = 200
    ) -> TaskDescription:
        """Return all that the cluster stores of a task, with its latest ``steps``.

        Raises:
            TaskNotFoundError: The cluster does not hold the task.
        """
        from .insight.description import describe

        seconds = as_seconds("timeout", timeout)
        return describe(self._client, self._id_bytes(task), seconds, steps, self._allow_pickle)

    def find(self, key: str, timeout: Duration = 10.0) -> str:
        """Return the id of the unfinished task with this key, or else of the last that has failed
        with it: ``cluster.signal(cluster.find("order-17"), "paid")``.

        Raises:
            TaskNotFoundError: There is none. A task that has succeeded does not keep its key.
        """
        self._check_open()
        if not isinstance(key, str):
            raise TypeError(f"find: key={key!r}: give text")
        check_key("key", key)
        if self._is_nested and (workflow := parent.task.recorded_calls()) is not None:
            return str(
                workflow.once("find", "find", functools.partial(self.find, key, MAX_S), key=key)
            )
        if (found := self._client.find(key, as_seconds("timeout", timeout))) is None:
            raise TaskNotFoundError(f"no unfinished or failed task has the key {key!r}")
        return found

    async def find_async(self, key: str, timeout: Duration = 10.0) -> str:
        """Like :meth:`find`, but never blocks the event loop."""
        return await self._request(functools.partial(self.find, key, timeout))

    def history(self, task: AnyTask) -> list[TaskEvent]:
        """Return the events of a task that any client has submitted."""
        return build_history(self._explain(task))

    @overload
    async def submit_async(self, fn: str, /, *args: Any, **kwargs: Any) -> _core.Future[Any]: ...
    @overload
    async def submit_async(
        self, fn: Callable[..., Coroutine[Any, Any, R]], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    @overload
    async def submit_async(
        self, fn: Callable[..., R], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    async def submit_async(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> _core.Future[Any]:
        """Like :meth:`submit`, but never blocks the event loop. Calls under one limit keep their
        order. The arguments must not change until it returns."""
        call = task_of(fn)
        limit = (call._prototype or call)._options.limit
        # Equal children of a task are numbered in their order.
        lane = self if self._is_nested else None if limit is None else limit.key
        submit = functools.partial(self._submit, call, args, kwargs)
        return await offload.work.run(submit, inline=self._inline, lane=lane)

    async def signal_async(
        self,
        task: AnyTask,
        name: str,
        value: Any = None,
        *,
        signal_id: str | None = None,
        timeout: Duration = 60.0,
    ) -> None:
        """Like :meth:`signal`, but never blocks the event loop."""
        deadline = Deadline(timeout)
        send = functools.partial(self.signal, task, name, value, signal_id=signal_id)
        await self._request(lambda: send(timeout=deadline.left() or 0))

    async def cancel_async(self, task: AnyTask, *, kill: bool = False) -> bool:
        """Like :meth:`cancel`, but never blocks the event loop."""
        return await self._request(functools.partial(self.cancel, task, kill=kill))

    async def why_async(self, task: AnyTask) -> Explanation:
        """Like :meth:`why`, but never blocks the event loop."""
        return await self._request(functools.partial(self.why, task))

    async def history_async(self, task: AnyTask) -> list[TaskEvent]:
        """Like :meth:`history`, but never blocks the event loop."""
        return await self._request(functools.partial(self.history, task))

    async def stream_async(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> Stream[Any]:
        """Like :meth:`stream`, but never blocks the event loop."""
        return await offload.work.run(
            functools.partial(self.stream, fn, *args, **kwargs), inline=self._inline
        )

    async def _request(self, call: Callable[[], R]) -> R:
        return await offload.requests.run(call, inline=self._inline)

    def _explain(self, task: AnyTask) -> dict[str, Any]:
        return self._client.explain(self._id_bytes(task))

    def _id_bytes(self, task: AnyTask) -> bytes:
        return task_id_bytes(task._id if isinstance(task, _core.Future) else task)

    def _submit(
        self,
        call: Task[..., Any] | NamedCall,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        *,
        is_recorded: bool = False,
    ) -> _core.Future[Any]:
        if self._is_nested and not is_recorded and (workflow := parent.task.recorded_calls()):
            recorded = functools.partial(self._submit, call, args, kwargs, is_recorded=True)
            return workflow.submit(call, args, kwargs, recorded)
        if self._is_ending:
            self._check_open()
        self._has_submitted = True
        prototype = call._prototype
        plain = prototype or call
        bound = plain._bound
        if bound is None or bound.client is not self._client:  # saves a call for each task
            bound = self._bind(plain)
        send, payload = bound.pack(plain, args, kwargs)
        return send(payload) if prototype is None else send(payload, key=call._key)

    def _bind(self, call: Task[..., Any] | NamedCall) -> Bound:
        """Return the task's binding to this cluster, which the task caches."""
        bound = call._bound
        if bound is None or bound.client is not self._client:
            if isinstance(call, Task) and call.yields:
                raise TypeError(
                    f"{call.name!r} yields, and a future has one result: use stream() instead of "
                    "submit() or map(), or return a list"
                )
            self._check_open()
            bound = call._bound = Bound(self, call)
        return bound

    def _bind_stream(self, call: Task[..., Any] | NamedCall) -> Bound:
        """Like ``_bind``. The cache is separate, so that ``submit`` still refuses a generator."""
        bound = call._bound_stream
        if bound is None or bound.client is not self._client:
            self._check_open()
            bound = call._bound_stream = Bound(self, call)
        return bound

    def _finishes_with_script(self) -> bool:
        """Return True if the end of the script waits for all calls, so that no executor has to."""
        return False

    def _cancel_many(self, futures: Iterable[_core.Future[Any]], *, kill: bool = False) -> None:
        """Cancel tasks in batches; with ``kill``, running ones too. Errors are reported by the
        futures."""
        # The children of a workflow have a subclass. Only a recorded call may cancel them.
        ids = [
            task_id_bytes(f._id) for f in futures if type(f) is _core.Future and not f._is_done()
        ]
        # The last ones first, or they would begin in the slots of those that are killed.
        for start in reversed(range(0, len(ids), MAX_CANCELLED)):
            with contextlib.suppress(HustingsError):
                self._client.cancel(ids[start : start + MAX_CANCELLED], kill=kill)

    def _check_open(self) -> None:
        raise NotImplementedError


class Submission:
    """A cluster with options that every submitted call gets."""

    def __init__(
        self,
        cluster: BaseCluster,
        options: Mapping[str, Any],
        others: Submission | None = None,
    ) -> None:
        """``others`` supplies further options and caches the calls prepared with them."""
        check_options(options)  # refuses bad ones here, not at the first submit
        self._others = others
        self._cluster = cluster
        self._options = dict(options)
        self._calls: Prepared[Task[..., Any] | NamedCall] = Prepared()

    @overload
    def submit(self, fn: str, /, *args: Any, **kwargs: Any) -> _core.Future[Any]: ...
    @overload
    def submit(
        self, fn: Callable[..., Coroutine[Any, Any, R]], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    @overload
    def submit(self, fn: Callable[..., R], /, *args: Any, **kwargs: Any) -> _core.Future[R]: ...
    def submit(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> _core.Future[Any]:
        """As ``Cluster.submit``, with the options."""
        return self._cluster._submit(self.call_of(fn), args, kwargs)

    @overload
    async def submit_async(self, fn: str, /, *args: Any, **kwargs: Any) -> _core.Future[Any]: ...
    @overload
    async def submit_async(
        self, fn: Callable[..., Coroutine[Any, Any, R]], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    @overload
    async def submit_async(
        self, fn: Callable[..., R], /, *args: Any, **kwargs: Any
    ) -> _core.Future[R]: ...
    async def submit_async(
        self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> _core.Future[Any]:
        """As ``Cluster.submit_async``, with the options."""
        return await self._cluster.submit_async(cast("str", self.call_of(fn)), *args, **kwargs)

    @overload
    def map(self, fn: str, *iterables: Iterable[Any], **how: Any) -> Results[Any]: ...
    @overload
    def map(
        self, fn: Callable[..., Coroutine[Any, Any, R]], *iterables: Iterable[Any], **how: Any
    ) -> Results[R]: ...
    @overload
    def map(self, fn: Callable[..., R], *iterables: Iterable[Any], **how: Any) -> Results[R]: ...
    def map(
        self, fn: Callable[..., Any] | str, *iterables: Iterable[Any], **how: Any
    ) -> Results[Any]:
        """As ``Cluster.map``, with the options."""
        return self._cluster.map(cast("Any", self.call_of(fn)), *iterables, **how)

    def stream(self, fn: Callable[..., Any] | str, /, *args: Any, **kwargs: Any) -> Stream[Any]:
        """As ``Cluster.stream``, with the options."""
        return self._cluster.stream(cast("Any", self.call_of(fn)), *args, **kwargs)

    def call_of(self, fn: Callable[..., Any] | str) -> Task[..., Any] | NamedCall:
        """Return ``fn`` with the options. The result is cached, so that each function is prepared
        for the cluster only once."""
        if self._others is not None:
            return self._others.call_of(fn).options(**self._options)
        if not self._options:
            return task_of(fn)
        return self._calls.get(fn, self._with_options)

    def _with_options(self, fn: Callable[..., Any] | str) -> Task[..., Any] | NamedCall:
        return task_of(fn).options(**self._options)


def _name_of(fn: Callable[..., Any] | str | None) -> str:
    if fn == "":
        raise ConfigError('fn="": give a function or its name, or nothing for all')
    return "" if fn is None else task_of(fn).name


def check_options(options: Mapping[str, Any]) -> TaskOptions:
    """Validate the options of a call and return them."""
    return _NOTHING.options(**options)._options


@Task
async def _NOTHING() -> None:
    """Placeholder task for validating options. Only a coroutine takes all of them."""


def task_of(fn: Callable[..., Any] | str | NamedCall) -> Task[..., Any] | NamedCall:
    """Convert a function, task or registered name to an object that can be submitted."""
    if type(fn) is FunctionType:
        return _tasks.lasting.get(fn) or _tasks.get(fn, as_task)
    if isinstance(fn, (Task, NamedCall)):
        return fn
    if isinstance(fn, str):
        return _named(fn)
    if not callable(fn):
        raise TypeError(
            f"fn={fn!r} ({type(fn).__name__}): give a function, a task or a registered name"
        )
    return _tasks.get(fn, as_task)


_tasks: Prepared[Task[..., Any]] = Prepared()


@functools.lru_cache(maxsize=MAX_CACHED)
def _named(name: str) -> NamedCall:
    return NamedCall(name)


def _signal_id_bytes(name: str, signal_id: object) -> bytes:
    if not isinstance(signal_id, str):
        raise TypeError(f"signal_id={signal_id!r}: give text")
    if not signal_id:
        raise ConfigError("signal_id='': give an id, or leave it out")
    return hash_of("signal", [utf8(name), utf8(signal_id)])
