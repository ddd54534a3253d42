"""What a task is: a function with a name and options, callable here, submitted to a cluster, and
how it travels."""

from __future__ import annotations

import contextlib
import functools
import inspect
import pickle
from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
)
from contextvars import ContextVar
from types import FunctionType
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    Literal,
    ParamSpec,
    TypeVar,
    cast,
    overload,
)

from ._base.durations import MAX_S, Duration
from ._base.imports import asyncio
from ._client import parent
from ._client.current import current_cluster, has_local_cluster
from ._client.option_types import CallOptions, DecoratorOptions, MapOptions, Unpack
from ._client.schedules import Pace, refuse_pace, take_pace
from ._inspect.names import (
    INDEX_IN_CHUNK,
    WORKFLOW_MARK,
    find,
    is_one_line,
    named,
    reference_of,
    unwrap,
)
from ._inspect.parameters import adapt
from ._serialization import typed
from .errors import ConfigError
from .options import ANY_KEY, RETRY_RULES, TaskOptions, Variants, check_key, check_names

if TYPE_CHECKING:
    from ._client.binding import Bound
    from ._client.stream import Stream
    from ._core import Future
    from ._serialization.capture.script import CallPacker
    from .future import Results

P = ParamSpec("P")
Q = ParamSpec("Q")
R = TypeVar("R", covariant=True)
T = TypeVar("T")

MAX_NAME = 256
"""Characters of a task's name."""


class _Wrapped:
    """``Task.__wrapped__``, which ``inspect`` and ``functools`` use: the function of the task.

    ``functools.update_wrapper(task, other)`` sets it. That changes the signature that ``inspect``
    shows, as for any function, and not what the task runs.
    """

    def __get__(self, task: Task[P, R] | None, owner: type) -> Callable[P, R]:
        if task is None:
            raise AttributeError("__wrapped__")  # the class wraps nothing
        return task._function

    def __set__(self, task: Task[..., Any], shown: Any) -> None:
        vars(task).pop("__signature__", None)
        if shown is not task._function:
            with contextlib.suppress(Exception):  # not everything has a signature
                vars(task)["__signature__"] = inspect.signature(shown)


class Task(Generic[P, R]):
    """A function that a cluster can run. Made by :func:`task`.

    ``square(3)`` runs here; ``square.submit(3)`` runs on the current cluster and returns a future.
    A function that nodes can import travels as ``module:qualname``, any other with the names it
    needs, as they are when it is submitted; where pickle is not allowed only registered names
    travel.
    """

    # functools.wraps copies the __dict__ of what it wraps. So only what belongs to the function is
    # there, and nothing that says what a task runs and how.
    __slots__ = (
        "__dict__",
        "__weakref__",
        "_bound",
        "_bound_stream",
        "_function",
        "_key",
        "_name",
        "_named",
        "_options",
        "_packer",
        "_prototype",
        "_travels_as",
        "_variants",
        "pace",
    )

    if TYPE_CHECKING:
        __wrapped__: Callable[P, R]
    else:
        __wrapped__ = _Wrapped()
    _function: Callable[P, R]
    _options: TaskOptions
    _name: str
    _named: bool
    """Whether the name was given."""
    _travels_as: Callable[..., Any] | None
    _packer: CallPacker | None
    pace: Pace | None
    """When nodes that have it by ``--tasks`` run it by themselves; ``None``: never."""
    _bound: Bound | None
    """Calls on the cluster that had the last one."""
    _bound_stream: Bound | None
    """The same for calls of ``stream``."""
    _variants: Variants[Task[P, R]] | None
    _prototype: Task[P, R] | None
    """The same task with ``ANY_KEY`` for the key that ``options(key=...)`` gave it."""
    _key: str | None
    """That key."""

    def __init__(
        self,
        fn: Callable[P, R],
        name: str | None = None,
        options: TaskOptions | None = None,
        *,
        travels_as: Callable[..., Any] | None = None,
    ) -> None:
        if isinstance(fn, Task):
            raise TypeError(f"{fn!r} is a task already; use .options(...)")
        if not (callable(fn) or isinstance(fn, classmethod)):
            raise TypeError(f"task: {fn!r} is not callable")
        self._function = fn
        functools.update_wrapper(self, fn)
        self._options = options or TaskOptions()
        self._named = name is not None
        self._name = _checked_name(name) if name is not None else _default_name(fn)
        self._travels_as = travels_as
        self.pace = self._key = self._prototype = None
        self._forget()
        self._check_place()
        typed.declare(self._name, fn)

    def _forget(self) -> None:
        """Forgets what was prepared for calls."""
        self._packer = self._bound = self._bound_stream = self._variants = None

    def _copy(self) -> Task[P, R]:
        """The same task, for one part of it to be changed."""
        made: Task[P, R] = object.__new__(Task)
        vars(made).update(vars(self))
        made._function, made._travels_as = self._function, self._travels_as
        made._name, made._named, made._options = self._name, self._named, self._options
        made.pace, made._key, made._prototype = self.pace, None, None
        made._forget()
        return made

    @property
    def name(self) -> str:
        """The name under which nodes know the function."""
        return self._name

    @property
    def yields(self) -> bool:
        """Whether the function is a generator, whose items ``stream`` reads."""
        fn = self._function
        return inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Runs the function here."""
        return self._function(*args, **kwargs)

    @overload
    def __get__(self, instance: None, owner: type) -> Task[P, R]: ...
    @overload
    def __get__(self: Task[Concatenate[T, Q], R], instance: T, owner: type) -> Task[Q, R]: ...
    @overload
    def __get__(self, instance: object, owner: type) -> Task[P, R]: ...
    def __get__(self, instance: Any, owner: type) -> Task[..., Any]:
        """A task in a class is a method: ``shop.greet.submit("you")``."""
        fn = self._function
        if not isinstance(fn, (FunctionType, classmethod, staticmethod)):
            return self
        method = fn.__get__(instance, owner)
        if method is fn:
            return self
        bound: Task[..., Any] = self._copy()
        bound._function = method
        return bound

    @overload
    def submit(
        self: Task[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs
    ) -> Future[T]: ...
    @overload
    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Future[R]: ...
    def submit(self, *args: Any, **kwargs: Any) -> Future[Any]:
        """Queues a call on the current cluster and returns its future at once."""
        return current_cluster()._submit(self, args, kwargs)

    @overload
    async def submit_async(
        self: Task[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs
    ) -> Future[T]: ...
    @overload
    async def submit_async(self, *args: P.args, **kwargs: P.kwargs) -> Future[R]: ...
    async def submit_async(self, *args: Any, **kwargs: Any) -> Future[Any]:
        """Like :meth:`submit`, but never blocks the event loop."""
        return await current_cluster().submit_async(self, *args, **kwargs)

    @overload
    def stream(self: Task[P, Iterator[T]], *args: P.args, **kwargs: P.kwargs) -> Stream[T]: ...
    @overload
    def stream(self: Task[P, AsyncIterator[T]], *args: P.args, **kwargs: P.kwargs) -> Stream[T]: ...
    def stream(self: Task[..., Any], *args: Any, **kwargs: Any) -> Stream[Any]:
        """Queues a call of a generator on the current cluster; iterates over what it yields, as
        it is yielded. See ``Cluster.stream``."""
        return current_cluster().stream(self, *args, **kwargs)

    @overload
    def map(
        self: Task[..., Coroutine[Any, Any, T]],
        *iterables: Iterable[Any],
        **options: Unpack[MapOptions],
    ) -> Results[T]: ...
    @overload
    def map(self, *iterables: Iterable[Any], **options: Unpack[MapOptions]) -> Results[R]: ...
    def map(
        self,
        *iterables: Iterable[Any],
        timeout: Duration | None = None,
        chunksize: int | Literal["auto"] = 1,
        buffersize: int | None = None,
        ordered: bool = True,
        progress: bool = False,
    ) -> Results[Any]:
        """Calls the function for every tuple of arguments on the current cluster; see
        ``Cluster.map``."""
        return current_cluster().map(
            self,
            *iterables,
            timeout=timeout,
            chunksize=chunksize,
            buffersize=buffersize,
            ordered=ordered,
            progress=progress,
        )

    def options(self, **options: Unpack[CallOptions]) -> Task[P, R]:
        """The same task with other options: ``square.options(retries=3).submit(2)``."""
        if (key := options.get("key")) is not None:
            options["key"] = ANY_KEY
        if not options:
            return self
        if self._variants is None:
            self._variants = Variants()
        made = self._variants.get(options, self._with_options)
        return made if key is None else _KeyedTask(made, key)

    def _with_options(self, given: Mapping[str, Any]) -> Task[P, R]:
        options = dict(given)
        name = options.pop("name", None)
        checked = self._options.with_options(options)
        # It shares what was found out about the function, so that a call with options of its own
        # costs little more than one without.
        packer = self.packer if name is None else None
        other = self._copy()
        other._options, other._packer = checked, packer
        if name is not None:
            other._name, other._named = _checked_name(name), True
        other._check_place()
        return other

    @property
    def packer(self) -> CallPacker:
        """Packs calls of the function."""
        if self._packer is None:
            from ._serialization.capture.script import CallPacker

            self._packer = CallPacker(self._travels_as or self._function, self._name)
        return self._packer

    def _is_coroutine(self) -> bool:
        fn: Any = self._function
        if isinstance(fn, ChunkCall):
            return fn.inner._is_coroutine()
        if type(fn) is functools.partial and isinstance(fn.func, Task):
            return fn.func._is_coroutine()
        wrapped = (
            inspect.unwrap(self._function)
            if isinstance(fn, (FunctionType, classmethod, staticmethod))
            else type(fn).__call__
        )
        return (
            inspect.iscoroutinefunction(fn)
            or inspect.iscoroutinefunction(wrapped)
            or getattr(fn, "_returns_coroutine", None) is True
        )

    def _hints(self) -> dict[str, Any]:
        """The fields of ``TaskSpec`` that describe its function."""
        return {"is_coroutine": True} if self._is_coroutine() else {}

    def _check_place(self) -> None:
        if self._options.concurrency and not self._is_coroutine():
            raise TypeError(
                f"task {self._name!r}: concurrency= needs an `async def` that returns its result"
            )
        if self._options.workflow and self.yields:
            raise TypeError(
                f"workflow {self._name!r} yields, which no journal records; return a list"
            )
        if self._options.run_in == "thread" and self.yields:
            raise TypeError(
                f"task {self._name!r} yields, which needs a process: leave out run_in='thread', or "
                "return a list"
            )

    def reference(self) -> str | None:
        """``module:qualname`` if a node can import the function, else ``None``."""
        return reference_of(self._travels_as or self._function)

    def pickled(self) -> bytes:
        """The function by value."""
        return pickle.dumps(self.packer.pack_function().whole(), 5)

    def __reduce__(self) -> str | tuple[Any, ...]:
        """Inside another task or its arguments: by name where that is found, else with the
        function."""
        reference = self.reference()
        if reference is not None:
            return _import_task, (reference, self._name, self._options)
        if named(self) is self:
            return str(self.__qualname__)
        return Task, (self._function, self._name, self._options)

    def __repr__(self) -> str:
        where = self.reference() or "travels by value"
        return f"Task({self._name!r}, {where})"


class _KeyedTask(Task[P, R]):
    """A task with a key. As a key often belongs to one call alone, all else is that of its
    prototype, also what was prepared for a cluster."""

    _prototype: Task[P, R]
    _key: str

    def __init__(self, prototype: Task[P, R], key: str) -> None:
        self._prototype, self._key = prototype, cast("str", check_key("key", key))
        self._bound = self._bound_stream = None
        vars(self).update(vars(prototype))

    def __getattr__(self, name: str) -> Any:
        if name == "_options":
            options = self._options = self._prototype._options.with_options({"key": self._key})
            return options
        return getattr(self._prototype, name)

    def __get__(self, instance: Any, owner: type) -> Any:
        return _KeyedTask(self._prototype.__get__(instance, owner), self._key)

    def options(self, **options: Unpack[CallOptions]) -> Task[P, R]:
        made = self._prototype.options(**options)
        return made if "key" in options else _KeyedTask(made, self._key)

    @property
    def packer(self) -> CallPacker:
        return self._prototype.packer


@overload
def task(fn: Callable[P, R], /, **options: Unpack[DecoratorOptions]) -> Task[P, R]: ...
@overload
def task(
    fn: None = None, /, **options: Unpack[DecoratorOptions]
) -> Callable[[Callable[P, R]], Task[P, R]]: ...
def task(fn: Callable[..., Any] | None = None, /, **options: Any) -> Any:
    """Makes a function a task: ``@task`` or ``@task(retries=3, timeout=30)``.

    Raises:
        TypeError: an unknown option (with the nearest name), or a value of the wrong type.
        ValueError: a value out of its bounds.
    """
    name = options.pop("name", None)
    pace = take_pace(options)
    check_names(options)
    if "task_id" in options:
        raise TypeError(
            "task: a task_id belongs to one call; use .options(task_id=...).submit(...)"
        )
    checked = TaskOptions().with_options(options)
    for rule in RETRY_RULES:
        if options.get(rule) is not None and "retries" not in options:
            raise ConfigError(f"task: {rule}= is about retries, and there are none; add retries=3")

    def make(wrapped: Callable[..., Any]) -> Task[..., Any]:
        made: Task[..., Any] = Task(wrapped, name, checked)
        made.pace = pace
        if checked.workflow and isinstance(wrapped, FunctionType):
            setattr(wrapped, WORKFLOW_MARK, checked.to_json())
        if pace is not None and made.__module__ == "__main__" and has_local_cluster():
            refuse_pace(made.name)
        return made

    return make if fn is None else make(fn)


@overload
def workflow(fn: Callable[P, R], /, **options: Unpack[DecoratorOptions]) -> Task[P, R]: ...
@overload
def workflow(
    fn: None = None, /, **options: Unpack[DecoratorOptions]
) -> Callable[[Callable[P, R]], Task[P, R]]: ...
def workflow(fn: Any = None, /, **options: Any) -> Any:
    """Makes a function a workflow: a task whose replay repeats its recorded calls, or stops.

    It takes the options of :func:`task`. ``retries``, ``retry_on`` and ``backoff`` hold for each of
    its steps; the function itself is not retried.
    """
    options["workflow"] = True
    return task(fn, **options)


class ChunkCall:
    """Runs several calls of one task in one go: what ``map(chunksize=...)`` submits."""

    _hustings_chunk = True

    def __init__(self, inner: Task[..., Any]) -> None:
        self.inner = inner

    @property
    def function(self) -> Callable[..., Any]:
        """What each call runs."""
        return self.inner._function

    def __call__(self, calls: list[tuple[Any, ...]]) -> Any:
        fn = adapt(self.function, parent.task.attempt())
        if inspect.iscoroutinefunction(self.function):
            # All at once, on the runner's event loop.
            return _run_all(fn, calls)
        results = []
        try:
            for args in parent.with_own_keys(calls):
                results.append(fn(*args))
        except Exception as error:
            vars(error)[INDEX_IN_CHUNK] = len(results)
            raise
        return results


async def _run_all(fn: Callable[..., Any], calls: list[tuple[Any, ...]]) -> list[Any]:
    keys, attempt = ContextVar[str]("hustings_call_key"), parent.task.attempt()
    assert attempt is not None
    attempt.call_keys = None if attempt.has_stored_rules else keys

    async def run(index: int) -> Any:
        keys.set(f"{attempt.first_id or attempt.task_id}-{index}")
        try:
            return await fn(*calls[index])
        except Exception as error:
            vars(error)[INDEX_IN_CHUNK] = index
            raise

    return list(await asyncio.gather(*map(run, range(len(calls)))))


def may_chunk(call: object) -> bool:
    """Whether several calls may be one task, which would count once for a limit, and have one
    journal. A parent with stored rules must find the chunks that it has recorded."""
    if not isinstance(call, Task):
        return False
    has_stored_rules = (attempt := parent.task.attempt()) is not None and attempt.has_stored_rules
    return has_stored_rules or not (call._options.limit or call._options.workflow)


def chunked(inner: Task[..., R], chunksize: int) -> Task[..., list[R]]:
    """A task that runs up to ``chunksize`` calls of ``inner``; its timeout grows with the chunk."""
    made, timeout = chunk_task(ChunkCall(inner), inner), inner._options.timeout
    return made if timeout is None else made.options(timeout=min(timeout * chunksize, MAX_S))


def chunk_task(run: Callable[..., Any], inner: Task[..., Any]) -> Task[..., Any]:
    """``run`` as a task with the options of ``inner``, and a name like it."""
    name = f"{inner.name}[chunk]"[-MAX_NAME:]
    return Task(run, name, inner._options.with_options({"codec": "pickle"}))


def as_task(fn: Callable[..., Any]) -> Task[..., Any]:
    """``fn`` as a task; a plain function gets default options, and a partial those of its task."""
    if type(fn) is functools.partial and isinstance(fn.func, Task):
        return Task(fn, None, fn.func._options)
    return fn if isinstance(fn, Task) else Task(fn)


def _import_task(reference: str, name: str, options: TaskOptions) -> Task[..., Any]:
    return Task(unwrap(find(reference)), name, options)


def _default_name(fn: Callable[..., Any]) -> str:
    qualname = getattr(fn, "__qualname__", None) or type(fn).__qualname__
    module = getattr(fn, "__module__", None) or "__main__"
    return f"{module}.{qualname}"[-MAX_NAME:]


def _checked_name(name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f"name={name!r}: give text")
    if not 1 <= len(name) <= MAX_NAME or not is_one_line(name):
        shown = ascii(name[:60])
        raise ConfigError(f"name={shown}: give 1 to {MAX_NAME} printable characters")
    return name


__all__ = ["Task", "TaskOptions", "task", "workflow"]
