"""The options of a task, each declared once: its default, its bounds, and how it travels.

An option travels as a field of ``TaskSpec`` in ``proto/hustings/v1/peer.proto``.
"""

from __future__ import annotations

import builtins
import json
import math
import os
import re
import sys
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Generic, TypeVar

from ._base.durations import MAX_S, Duration, as_seconds, show
from ._base.tracing import read_traceparent
from ._core import Future
from ._inspect.names import class_names, is_one_line, is_task
from ._serialization import codec as codecs
from .errors import ConfigError, InvalidTaskIdError, did_you_mean

V = TypeVar("V")

MAX_VARIANTS = 16
"""Sets of options that are remembered for a task."""
_OF_ONE_CALL = frozenset({"task_id", "traceparent"})
"""Options that differ with every call."""
MAX_CONCURRENCY = 100_000
"""The most calls that share a slot."""
MAX_RETRIES = 1_000_000
MAX_AFTER = 10_000
"""Tasks that one task may wait for."""
MAX_CLASSES = 64
"""Exception classes in ``retry_on``, and in ``no_retry_on``."""
MAX_KEY = 256
"""Bytes of a task's key."""
MAX_CONCURRENT = 1_000_000
MAX_PER_SECOND = 10_000
"""The greatest numbers of a :class:`Limit`."""
MIN_MEMORY = 1 << 20
"""The least ``memory``, in bytes: an interpreter alone has more."""
ANY_KEY = "any"
"""Stands for the key in options that the calls with different keys share."""
ON_DUPLICATE = ("join", "reject", "replace")
ON_EXPIRED = ("refuse", "new")
RUN_IN = ("process", "thread")

ExceptionClass = type[BaseException] | str
"""A class, or its full name, such as ``"requests.exceptions.Timeout"``."""
Paths = str | os.PathLike[str] | Iterable[str | os.PathLike[str]]
Check = Callable[[str, Any], Any]
"""Takes name and value; returns the value to keep, or raises. A default of ``None`` skips it."""
Travel = Callable[[str, Any], Mapping[str, Any]]
"""Takes name and value; returns fields of ``TaskSpec``."""


def _as_it_is(name: str, value: Any) -> Mapping[str, Any]:
    return {name: value}


def _option(default: Any, check: Check, travel: Travel = _as_it_is) -> Any:
    return field(default=default, metadata={"check": check, "travel": travel})


def _whole(default: int | None, low: int, high: int) -> Any:
    def check(name: str, value: object) -> object:
        text = f"{name}={value!r}: give a whole number from {low} to {high}"
        if isinstance(value, bool) or not isinstance(value, int):
            is_number = isinstance(value, float) and not math.isfinite(value)
            raise ValueError(text) if is_number else TypeError(text)
        if not low <= value <= high:
            raise ValueError(text)
        return value

    return _option(default, check)


def _seconds(default: float | None) -> Any:
    """A time; where the default is ``None``, that is no bound, and 0 is refused."""
    positive = default is None
    bound = f"seconds, {'more than' if positive else 'at least'} 0 and at most {MAX_S:.0f}"

    def check(name: str, value: object) -> object:
        seconds = as_seconds(name, value)
        if not 0 <= seconds <= MAX_S or (positive and seconds == 0):
            raise ValueError(f"{show(name, value)}: give {bound}")
        return seconds

    def travel(name: str, value: float) -> Mapping[str, Any]:
        return {f"{name}_ms": max(1, round(value * 1000)) if value else 0}

    return _option(default, check, travel)


def _tasks() -> Any:
    """Tasks, as futures or ids; kept as ids."""

    def check(name: str, value: Any) -> object:
        if not isinstance(value, (list, tuple, set, frozenset)):
            raise TypeError(f"{name}={value!r}: give a list of futures or ids")
        if len(value) > MAX_AFTER:
            raise ConfigError(f"{name}: {len(value)} tasks; give at most {MAX_AFTER}")
        return tuple(task_id_bytes(_identity(one)) for one in value)

    def travel(name: str, value: tuple[bytes, ...]) -> Mapping[str, Any]:
        return {"inputs": [{"task_id": list(one)} for one in value]}

    return _option((), check, travel)


def _identity(task: Any) -> Any:
    return task._id if isinstance(task, Future) else getattr(task, "task_id", task)


def _classes() -> Any:
    """Exception classes, kept as their full names: the nodes may not have them."""

    def check(name: str, value: Any) -> object:
        given = (value,) if isinstance(value, (str, type)) else value
        if not isinstance(given, (tuple, list)):
            raise TypeError(f"{name}={value!r}: give an exception class, or a tuple of them")
        if not 1 <= len(given) <= MAX_CLASSES:
            raise ConfigError(
                f"{name}: {len(given)} classes; give 1 to {MAX_CLASSES}, or None for no such rule"
            )
        names = [_class_name(name, cls) for cls in given]
        return tuple(dict.fromkeys([*names, *_imported_names(names)][:MAX_CLASSES]))

    return _option(None, check)


def _class_name(name: str, cls: object) -> str:
    if isinstance(cls, type) and issubclass(cls, BaseException):
        return class_names(cls)[0]
    if not isinstance(cls, str):
        raise TypeError(f"{name}: {cls!r} is no exception class")
    known = getattr(builtins, cls, None)
    if isinstance(known, type) and issubclass(known, BaseException):
        return class_names(known)[0]
    module, _, last = cls.rpartition(".")
    if not (module and last) or len(cls.encode()) > MAX_KEY or not is_one_line(cls):
        shown = ascii(cls[:60])
        raise ConfigError(
            f"{name}: {shown} is no full name of an exception class, such as "
            "'requests.exceptions.Timeout'; give the class itself, or the name that a traceback "
            "shows"
        )
    return cls


def _imported_names(names: Iterable[str]) -> Iterator[str]:
    """Yields what classes of the main module are called by nodes that import it."""
    own = [name.partition(".")[2] for name in names if name.startswith("__main__.")]
    if own:
        main = sys.modules["__main__"]
        spec, file = getattr(main, "__spec__", None), getattr(main, "__file__", None)
        module = spec.name if spec is not None else Path(file).stem if file else ""
        yield from (f"{module}.{name}" for name in own if module)


def _choice(default: str | None, choices: tuple[str, ...], travel: Travel) -> Any:
    def check(name: str, value: object) -> object:
        if value not in choices:
            listed = ", ".join(map(repr, choices))
            raise ConfigError(f"{name}={value!r}: give one of {listed}")
        return value

    return _option(default, check, travel)


def _flag(default: bool = False, travel: Travel = _as_it_is) -> Any:
    def check(name: str, value: object) -> object:
        if not isinstance(value, bool):
            raise TypeError(f"{name}={value!r}: give True or False")
        return value

    return _option(default, check, travel)


def _check_codec(name: str, value: object) -> object:
    if value not in codecs.CODECS:
        choices = " or ".join(map(repr, codecs.CODECS))
        raise ConfigError(f"{name}={value!r}: give {choices}, or None")
    return value


def _check_task_id(name: str, value: Any) -> object:
    task_id_bytes(value)
    return value


def check_key(name: str, value: object) -> str | None:
    """Refuses what can be no key."""
    if value is None:
        return None
    if not isinstance(value, str):
        raise TypeError(f"{name}={value!r}: give text, or None")
    # Most keys are plain, and many calls have one each.
    if value.isascii() and value.isprintable() and 1 <= len(value) <= MAX_KEY:
        return value
    size = len(value.encode("utf-8", "surrogatepass"))
    if not 1 <= size <= MAX_KEY or not is_one_line(value):
        shown = ascii(value[:60])
        raise ConfigError(f"{name}={shown}: give 1 to {MAX_KEY} bytes of printable text")
    return value


def _check_limit(name: str, value: object) -> object:
    if not isinstance(value, Limit):
        key = value if isinstance(value, str) else "api.example.com"
        raise TypeError(f"{name}={value!r}: give hs.Limit({key!r}, concurrent=5), or None")
    return value


def _limit_travels(name: str, value: Limit) -> Mapping[str, Any]:
    names = ("key", "concurrent", "per_second_thousandths")
    return {name: dict(zip(names, value.as_numbers(), strict=True))}


def _check_cache(name: str, value: object) -> object:
    text = f'{name}={value!r}: give True, False, or a text that names the code, such as "v2"'
    if not isinstance(value, (bool, str)):
        raise TypeError(text)
    if value == "":
        raise ValueError(text)
    return value


def _check_depends_on(name: str, value: object) -> object:
    if callable(value) and not is_task(value):
        return value
    from ._serialization.caching.dependencies import check_paths

    return check_paths(value)


def _check_memory(name: str, value: object) -> object:
    text = f"{name}={value!r}: give bytes, from {MIN_MEMORY} to 1e15, or None"
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise TypeError(text)
    if not MIN_MEMORY <= value <= 1e15:
        raise ValueError(text)
    return value


def _labels_travel(name: str, value: Mapping[str, str]) -> Mapping[str, Any]:
    return {name: [{"name": label, "value": word} for label, word in value.items()]}


def _resources_travel(name: str, value: Mapping[str, float]) -> Mapping[str, Any]:
    slots, rest = split_cpu(value)
    amounts = [{"name": x, "thousandths": round(amount * 1000)} for x, amount in rest.items()]
    return {"slots": slots, name: amounts}


@dataclass(frozen=True)
class Limit:
    """A bound for all tasks of the cluster that have a limit with the same key, together. They take
    turns with those of other keys. What the newest task says holds for all of them."""

    key: str
    """What they share: a server, an account, a customer."""
    concurrent: int | None = None
    """How many run at once, from 1 to 1 000 000; ``None``: any number."""
    per_second: float | None = None
    """How many start in a second, from 0.001 to 10 000; ``None``: any number."""

    def __post_init__(self) -> None:
        """Raises ``ValueError`` or ``TypeError`` naming the field."""
        if not isinstance(self.key, str):
            raise TypeError(f"Limit: key={self.key!r}: give text")
        check_key("Limit: key", self.key)
        if self.concurrent is None and self.per_second is None:
            raise ConfigError(f"Limit({self.key!r}): give concurrent=5, per_second=10 or both")
        if self.concurrent is not None:
            _check_bound("concurrent", self.concurrent, 1, MAX_CONCURRENT, int)
        if self.per_second is not None:
            _check_bound("per_second", self.per_second, 0.001, MAX_PER_SECOND, (int, float))

    def as_numbers(self) -> tuple[str, int, int]:
        """Key, ``concurrent`` and thousandths of ``per_second``; 0 for any number."""
        return self.key, self.concurrent or 0, round((self.per_second or 0) * 1000)


def _check_bound(
    name: str, value: object, low: float, high: int, kind: type | tuple[type, ...]
) -> None:
    number = "a whole number" if kind is int else "a number"
    text = f"Limit: {name}={value!r}: give {number} from {low} to {high}, or None"
    if isinstance(value, bool) or not isinstance(value, kind):
        raise TypeError(text)
    if not low <= value <= high:  # type: ignore[operator]
        raise ValueError(text)


@dataclass(frozen=True)
class TaskOptions:
    """How a task is run; every field can be set by ``@task(...)`` and by ``.options(...)``.

    A time may be given as a ``timedelta`` or as text such as ``"15m"``; it is kept as seconds.
    """

    retries: int = _whole(0, 0, MAX_RETRIES)
    """Further attempts after the function raised or timed out."""
    timeout: Duration | None = _seconds(None)  # noqa: RUF009
    """Seconds one attempt may take. Then it raises ``TaskTimeoutError`` where it stands; what does
    not end by that is killed with its runner a second later."""
    backoff: Duration = _seconds(0.0)  # noqa: RUF009
    """Seconds before the first retry; doubles each time up to ``max_backoff``, and is a quarter
    more or less by chance, so that tasks that failed together do not come back together."""
    max_backoff: Duration | None = _seconds(None)  # noqa: RUF009
    """Seconds where the doubling of ``backoff`` ends. ``None``: 30, or ``backoff`` if more."""
    retry_on: ExceptionClass | Sequence[ExceptionClass] | None = _classes()  # noqa: RUF009
    """Retry only after exceptions of these classes, as ``except`` would catch them. ``None``: after
    all."""
    no_retry_on: ExceptionClass | Sequence[ExceptionClass] | None = _classes()  # noqa: RUF009
    """Never retry after exceptions of these classes, whatever ``retry_on`` says."""
    priority: int = _whole(5, 0, 9)
    """0 (last) to 9 (first)."""
    codec: str | None = _option(None, _check_codec, lambda name, value: {})
    """``"safe"``, ``"json"`` or ``"pickle"``; ``None``: pickle where the cluster allows it, else
    safe."""
    task_id: uuid.UUID | str | bytes | None = _option(  # noqa: RUF009
        None, _check_task_id, lambda name, value: _id_fields(value)
    )
    """An id of your own: the same call under the same id joins the task that is already there, also
    from a script that was started again; another call is refused. A UUID of version 7 says when it
    was made and is refused once it may have been forgotten; any other is remembered while
    there is room (``limits.remembered_ids``)."""
    on_expired: str = _choice("refuse", ON_EXPIRED, lambda name, value: {"renew": value == "new"})
    """What becomes of a call whose ``task_id`` has no result any more. ``"refuse"``:
    ``TaskIdExpiredError``, or the old failure. ``"new"``: it runs again as a new task, also after
    it failed or was cancelled; its future says the new id."""
    delay: Duration = _seconds(0.0)  # noqa: RUF009
    """Seconds from acceptance before which it does not start."""
    queue_timeout: Duration | None = _seconds(None)  # noqa: RUF009
    """Seconds it waits for its first start, after ``delay``; then its outcome is a
    ``TaskTimeoutError`` and it never runs."""
    deadline: Duration | None = _seconds(None)  # noqa: RUF009
    """Seconds from acceptance until it must have its outcome, all attempts and waits included; then
    that is a ``TaskTimeoutError``, and what still runs is killed."""
    keep: Duration | None = _seconds(None)  # noqa: RUF009
    """Seconds its result is kept for everybody who knows the id, whoever has read it. ``None``:
    ``limits.outcome_ttl_s``, or ``limits.unread_ttl_s`` while its submitter has not read it."""
    keep_arguments: bool = _flag(True, lambda name, value: {"drop_arguments": not value})
    """If it fails, its arguments are kept with it, so that it can be run again (``hustings
    retry``). False: they are gone with its outcome."""
    key: str | None = _option(None, check_key)
    """At most one unfinished task of the cluster has this key."""
    on_duplicate: str | None = _choice(
        None, ON_DUPLICATE, lambda name, value: {name: 1 + ON_DUPLICATE.index(value)}
    )
    """What becomes of a call whose ``key`` is held: ``"join"``, its future is that of the task that
    is there; ``"reject"``, ``DuplicateTaskError``; ``"replace"``, the other one is cancelled.
    ``None``: an equal call joins, and any other is rejected."""
    limit: Limit | None = _option(None, _check_limit, _limit_travels)  # noqa: RUF009
    """What it shares with all tasks of the same key: how many run at once, and how many start in a
    second. While it waits for that, it takes no slot and no attempt."""
    after: Sequence[Any] = _tasks()
    """Futures, or ids, of tasks that must have succeeded before it starts. Futures among its
    arguments need not be named here."""
    labels: Mapping[str, str] | None = _option(
        None, lambda name, value: check_labels(value), _labels_travel
    )
    """Labels a node must have, with these values, to run it."""
    resources: Mapping[str, float] | None = _option(
        None, lambda name, value: check_resources(value, cpu=True), _resources_travel
    )
    """What it takes of a node while it runs: ``{"cpu": 2, "memory": 2e9, "gpu": 1}``. ``cpu`` are
    slots, 1 by default; of the others it takes what nodes offer by ``resources=``."""
    idempotent: bool = _flag()
    """Running it twice, even at once, does no harm. Then an attempt that takes much longer than its
    kind usually does gets a copy on an idle node; the first to end counts, the other one is killed.
    """
    memory: float | None = _option(None, _check_memory, lambda name, value: {name: int(value)})
    """Bytes of memory that its process may take; beyond, it is killed: ``TaskMemoryError``, which
    costs a retry. ``None``: what the node allows (``limits.runner_memory``)."""
    run_in: str = _choice("process", RUN_IN, lambda name, value: {"in_thread": value == "thread"})
    """``"process"``, a process of its own kind; or ``"thread"``, a thread of the node itself, where
    the node allows that (``allow_threads``; else in a process). A thread costs less and shares what
    its process holds, but not even a timeout can end it where it waits in native code, and what
    crashes it crashes the node."""
    traceparent: str | None = _option(None, lambda name, value: read_traceparent(value))
    """The trace it belongs to, as W3C Trace Context has it in the head of a request:
    ``00-<32 hex>-<16 hex>-<2 hex>``. What is malformed there is ignored.
    ``None``: the current one, where the script uses opentelemetry."""
    cache: bool | str = _option(False, _check_cache, lambda name, value: {})
    """``True``: a call with the same code and arguments as an earlier one gets its result. A text
    such as ``"v2"`` stands for the code, so that only a new text or other arguments compute again.
    """
    depends_on: Paths | Callable[..., Paths] | None = _option(  # noqa: RUF009
        None, _check_depends_on, lambda name, value: {}
    )
    """Files, folders and patterns whose contents belong to the key of a cached call. A function
    gets the arguments of each call, and returns those of that call."""
    workflow: bool = _flag()
    """It follows the rules of workflows. ``@workflow`` sets this."""
    concurrency: int | None = _whole(None, 1, MAX_CONCURRENCY)
    """So many calls of an ``async def`` function share a slot, a runner and its event loop."""
    client: str | None = _option(None, check_key)
    """The client whose share of the slots it uses, such as a tenant. ``None``: that of its parent,
    or else of its connection; for a schedule, ``"schedules"``."""

    def __post_init__(self) -> None:
        """Checks every field; raises ``ValueError`` or ``TypeError`` naming it."""
        _keep(self, vars(self))

    def with_options(self, given: Mapping[str, Any]) -> TaskOptions:
        """These with others in their place; only those are checked."""
        if not given:
            return self
        check_names(given)
        other = object.__new__(TaskOptions)
        vars(other).update(vars(self))
        _keep(other, given)
        # Other values need no record, since nothing takes them for unset.
        if unset := {x for x in given if getattr(other, x) in (_DECLARED[x][0], {}, {"cpu": 1})}:
            vars(other)[_EXPLICIT] = tuple(sorted(unset | self._set_to_default()))
        return other

    def _set_to_default(self) -> set[str]:
        """Return the options that were given, but with their default values."""
        return set(vars(self).get(_EXPLICIT, ()))

    def _explicit_fields(self) -> dict[str, list[str]]:
        """Return the field of ``TaskSpec`` that names the options which a call has set."""
        names = sorted(_FIELDS.get(name, name) for name in self._set_to_default())
        return {"explicit_fields": names} if names else {}

    def __setstate__(self, state: dict[str, Any]) -> None:
        # Stored tasks have an option that no longer exists.
        vars(self).update({name: x for name, x in state.items() if name != "own_options"})

    def to_json(self, call_digest: bytes = b"", lineage: Mapping[str, Any] | None = None) -> str:
        """Those that are not as by default, and ``lineage``, as fields of ``TaskSpec``."""
        told: dict[str, Any] = {"call_digest": list(call_digest)} if call_digest else {}
        for name, value in vars(self).items():
            if name != _EXPLICIT and value != _DECLARED[name][0]:
                told.update(_DECLARED[name][2](name, value))
        told.update(lineage or {})
        if needs := {name: told.pop(name) for name in _NEEDS if name in told}:
            told["needs"] = needs
        return json.dumps(told) if told else "{}"


RETRY_RULES = ("retry_on", "no_retry_on", "max_backoff")
"""The options that a function may declare only together with ``retries``."""
_DECLARED = {
    f.name: (f.default, f.metadata["check"], f.metadata["travel"]) for f in fields(TaskOptions)
}
_EXPLICIT = "_explicit"
_FIELDS = {f.name: f"{f.name}_ms" for f in fields(TaskOptions) if "Duration" in str(f.type)}
"""The fields of ``TaskSpec`` that are not named like their options."""
_FIELDS["keep_arguments"] = "drop_arguments"
_NEEDS = ("slots", "labels", "resources")


class Variants(Generic[V]):
    """What was made for some options, so that the same options cost next to nothing again."""

    def __init__(self) -> None:
        self._made: dict[tuple[Any, ...], V] = {}

    def get(self, options: Mapping[str, Any], make: Callable[[Mapping[str, Any]], V]) -> V:
        """What ``make`` made for equal options, or makes now."""
        if not _OF_ONE_CALL.isdisjoint(options):
            return make(options)
        try:
            # With the types: True is equal to 1, and refused where 1 is taken.
            given = tuple([(name, type(value), value) for name, value in options.items()])
            known = self._made.get(given)
        except TypeError:  # a dictionary or a list is among them
            return make(options)
        if known is None:
            known = make(options)
            if len(self._made) >= MAX_VARIANTS:
                self._made.clear()
            self._made[given] = known
        return known


def _keep(options: TaskOptions, given: Mapping[str, Any]) -> None:
    for name, value in given.items():
        default, check, _ = _DECLARED[name]
        vars(options)[name] = None if value is None and default is None else check(name, value)
    # Tasks are pickled with their options, and earlier releases refuse one that they lack.
    for name in ("cache", "depends_on", "workflow", "concurrency", "client", "on_duplicate"):
        if not getattr(options, name):
            vars(options).pop(name, None)
    if options.concurrency:
        needs = options.resources or {}
        if options.run_in == "thread" or "gpu" in needs or needs.get("cpu", 1) > 1:
            raise ConfigError(
                "concurrency=: calls share one slot of a runner, so leave out run_in, cpu and gpu"
            )
    if options.workflow and options.idempotent:
        raise ConfigError("idempotent=True: a workflow never runs twice at once; its children may")


def check_names(given: Mapping[str, Any]) -> None:
    """Refuses options that no task has, with the nearest name."""
    for option in given:
        if option not in _DECLARED:
            known = [*_DECLARED, "name"]
            hint = did_you_mean(option, known) or f"; the options are {', '.join(known)}"
            raise TypeError(f"task: unknown option {option!r}{hint}")


_TEXT_IDS = uuid.UUID("8d2232dd-bfbb-576f-b9dc-8a9f5adf64fe")
"""The namespace of ids that are given as text. Stored tasks depend on it."""

MAX_TEXT_ID = 256
"""Characters of such a text that are shown and searched. All of them identify the task."""


def _id_fields(value: uuid.UUID | str | bytes) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields for a checked id."""
    identity = task_id_bytes(value)
    if not isinstance(value, str) or identity != uuid.uuid5(_TEXT_IDS, value).bytes:
        return {"task_id": list(identity)}
    shown = value if len(value) <= MAX_TEXT_ID else value[: MAX_TEXT_ID - 3] + "..."
    return {"task_id": list(identity), "text_id": shown}


def suffix_of(value: object) -> str | None:
    """Return the digits of text that is the end of a task's id, 4 or more, but not a whole id."""
    digits = value.lower().replace("-", "") if isinstance(value, str) else ""
    return digits if re.fullmatch("[0-9a-f]{4,31}", digits) else None


def task_id_bytes(value: uuid.UUID | str | bytes) -> bytes:
    """The 16 bytes of a task id. Raises ``InvalidTaskIdError``."""
    if isinstance(value, uuid.UUID):
        return value.bytes
    if isinstance(value, (bytes, bytearray)):
        if len(value) == 16:
            return bytes(value)
        raise InvalidTaskIdError(f"task_id: {len(value)} bytes; give 16, or a uuid.UUID")
    if isinstance(value, str):
        try:
            return uuid.UUID(value).bytes
        except ValueError:
            # A number with fewer digits too, so that a counter fails at once and not at 1000.
            is_end = suffix_of(value) or value.isdigit()
            if value.strip() and value.isprintable() and not is_end:
                return uuid.uuid5(_TEXT_IDS, value).bytes
            why = "it reads as the end of one" if is_end else "it is empty or not printable"
            raise InvalidTaskIdError(
                f"task_id={value[:60]!a}: not a UUID, and {why}; give text such as 'task-1'"
            ) from None
    raise InvalidTaskIdError(f"task_id={value!r}: give text, a uuid.UUID or its 16 bytes")


# --- labels and resources -------------------------------------------------------------------------


MAX_LABELS = 32
"""Labels of one node or task."""
MAX_RESOURCES = 16
"""Resources of one node or task, ``cpu`` not counted."""
MAX_WORD = 256
"""Bytes of a name or value."""
MAX_AMOUNT = 1e15
"""The greatest amount of a resource; amounts count in thousandths."""
MAX_CPU = 4_096
"""Slots one task may take."""


def check_labels(value: object) -> dict[str, str] | None:
    """A copy of the labels, or ``None`` for none.

    Raises:
        TypeError: Not a mapping of text to text.
        ValueError: Too many, or a word that is empty, too long or not printable.
    """
    if value is None:
        return None
    if not isinstance(value, Mapping):
        raise TypeError(f"labels={value!r}: give a mapping of text to text, e.g. {{'zone': 'eu'}}")
    if len(value) > MAX_LABELS:
        raise ValueError(f"labels: {len(value)} given; at most {MAX_LABELS}")
    for name, word in value.items():
        _check_word("labels", name)
        _check_word(f"labels[{name!r}]", word)
    return dict(value)


def check_resources(value: object, *, cpu: bool) -> dict[str, float] | None:
    """A copy of the resources, or ``None`` for none. ``cpu``: whether slots may be among them.

    Raises:
        TypeError: Not a mapping of text to numbers.
        ValueError: Too many, a bad name, or an amount out of bounds.
    """
    if value is None:
        return None
    if not isinstance(value, Mapping):
        raise TypeError(
            f"resources={value!r}: give a mapping of text to numbers, e.g. {{'gpu': 1}}"
        )
    if len(value) - ("cpu" in value) > MAX_RESOURCES:
        raise ValueError(f"resources: {len(value)} given; at most {MAX_RESOURCES}")
    for name, amount in value.items():
        _check_word("resources", name)
        if name == "cpu":
            _check_cpu(amount, allowed=cpu)
        else:
            _check_amount(name, amount)
    return dict(value)


def split_cpu(resources: Mapping[str, float] | None) -> tuple[int, dict[str, float]]:
    """How many slots a task takes, and what else."""
    rest = dict(resources or {})
    return int(rest.pop("cpu", 1)), rest


def _check_cpu(amount: object, *, allowed: bool) -> None:
    if not allowed:
        raise ValueError("resources: a node's cpu is its slots; give slots=")
    number = isinstance(amount, (int, float)) and not isinstance(amount, bool)
    if not number or amount not in range(1, MAX_CPU + 1):
        raise ValueError(f"resources: cpu={amount!r}: give whole slots from 1 to {MAX_CPU}")


def _check_amount(name: str, amount: object) -> None:
    if isinstance(amount, bool) or not isinstance(amount, (int, float)):
        raise TypeError(f"resources: {name}={amount!r}: give a number")
    if not math.isfinite(amount) or not 0.001 <= amount <= MAX_AMOUNT:
        raise ValueError(f"resources: {name}={amount!r}: give a number from 0.001 to 1e15")


def _check_word(field: str, word: object) -> None:
    if not isinstance(word, str):
        raise TypeError(f"{field}: {word!r}: give text")
    size = len(word.encode("utf-8", "surrogatepass"))
    if not 1 <= size <= MAX_WORD or not is_one_line(word):
        raise ValueError(f"{field}: {word[:60]!a}: give 1 to {MAX_WORD} bytes of printable text")


__all__ = ["Limit", "TaskOptions"]
