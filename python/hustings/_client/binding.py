"""Binds a task to a cluster: registers its function and options, and prepares its calls."""

from __future__ import annotations

import copy
import functools
import inspect
import os
import pickle
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from .. import _core
from .._base.tracing import carrying
from .._inspect.names import NUMBERS, is_named, is_sent_by_value
from .._inspect.parameters import callee_of, parameters_of
from .._serialization import input_classes, typed
from .._serialization.calls import CallEncoder, Series, digest_by_value, digest_of, stable_digest
from .._serialization.portable import PortableFunction
from ..errors import TaskNotRegisteredError
from ..options import ANY_KEY, TaskOptions, Variants, task_id_bytes
from ..tasks import Task
from . import parent
from .cache import ProjectCode
from .registered import registration_of

if TYPE_CHECKING:
    from .._serialization.capture.script import FunctionSnapshot
    from .._serialization.state.verification import Expected
    from .script_process import ScriptProcess

CALL_CARRIED = "hustings._unpickling:call_carried"
"""Entry point for a callable that is sent with its arguments."""
Send = Callable[..., "_core.Future[Any]"]
"""Submits a payload of one task with its options."""
_NUMBERS = frozenset(NUMBERS)


class NamedCall:
    """A function known by its registered name alone."""

    def __init__(self, name: str, options: TaskOptions | None = None) -> None:
        self.name = name
        self._options = options or TaskOptions()
        self._variants: Variants[NamedCall] = Variants()
        self._prototype: NamedCall | None = None
        """This call with ``ANY_KEY`` for the key from ``options(key=...)``."""
        self._key: str | None = None
        self._bound: Bound | None = None
        self._bound_stream: Bound | None = None
        self.hints: dict[str, Any] = {}
        """The fields of ``TaskSpec`` that an integration knows of the function."""

    def _hints(self) -> dict[str, Any]:
        return self.hints

    def options(self, **options: Any) -> NamedCall:
        """Return a copy with different options."""
        if (key := options.get("key")) is not None:
            options["key"] = ANY_KEY
        made = self._variants.get(options, self._with_options) if options else self
        if key is None:
            return made
        keyed = NamedCall(made.name, made._options.with_options({"key": key}))
        keyed._prototype, keyed._key = made, key
        return keyed

    def _with_options(self, options: Mapping[str, Any]) -> NamedCall:
        return NamedCall(self.name, self._options.with_options(options))


class Shipping(Protocol):
    """Sends code and data with the tasks of a cluster; see ``shipping.shipment``."""

    def note(self, fn: Callable[..., Any] | None) -> None:
        """Prepare for the tasks of this function."""

    def part_at(self, client: _core.Client) -> list[_core.SharedPart] | None:
        """Return the parts of the bundle for the next task."""

    def describer(self) -> Callable[[PortableFunction], PortableFunction] | None:
        """Return what adds the script's packages to a function, if anything does."""

    def send_again(self) -> None:
        """Forget the bundle of an earlier client."""

    def read_again(self) -> None:
        """Take over the edits of all modules."""


class Connection(Protocol):
    """The part of a cluster that a binding uses."""

    _client: _core.Client
    _allow_pickle: bool
    _shipping: Shipping | None
    _is_nested: bool
    _script: ScriptProcess | None

    @property
    def _project_code(self) -> ProjectCode: ...


class Bound:
    """A task's function and options, prepared for one cluster.

    The task holds it, and passes itself to each method. A reference back would form a cycle, which
    keeps the object of a submitted method alive.
    """

    __slots__ = (
        "_by_name",
        "_cached",
        "_codec",
        "_encoder",
        "_inner",
        "_sent",
        "_shipping",
        "_state",
        "client",
        "cluster",
    )

    def __init__(self, cluster: Connection, call: Task[..., Any] | NamedCall) -> None:
        self.cluster = cluster
        self.client = cluster._client
        """A forked child has another."""
        self._codec = codec = call._options.codec or ("pickle" if cluster._allow_pickle else "safe")
        function = packer = shipping = None
        if isinstance(call, Task):
            function, shipping = call._function, cluster._shipping
            if cluster._allow_pickle and (
                codec == "pickle"
                or call.reference() is None
                or is_sent_by_value(function.__module__)
            ):
                packer = call.packer
            if codec == "safe":
                typed.declare(call.name, function)
                if (known := registration_of(function)) is not None:
                    typed.declare(known.name, function)
            if shipping is not None:
                shipping.note(function)
        self._state = self._cached = None
        cache = call._options.cache
        # A task's own state is that of a runner, which its children are not expected to have,
        # unless it is part of their keys.
        if (
            function is not None
            and packer is not None
            and (cache is True or not cluster._is_nested)
        ):
            from .._serialization.state.expectations import StateWatch

            self._state = StateWatch(
                function, is_remote=shipping is not None, is_wide=cache is True
            )
        if cache:
            from .cached_calls import CachedCalls

            self._cached = CachedCalls(
                function, call.name, call._options, cluster._project_code, self._state
            )
        self._encoder = CallEncoder(
            cluster._client,
            codec,
            function,
            packer,
            has_id=call._options.task_id is not None,
            has_key=call._options.key is not None and call._options.on_duplicate is None,
            is_cached=bool(cache),
        )
        self._shipping = shipping
        inner = inspect.unwrap(callee_of(function)[0])
        self._inner = inner if hasattr(inner, "__code__") else _sender
        """A notebook's autoreload replaces its code, and with that the names of its parameters."""
        self._by_name = None if cluster._allow_pickle else function
        """The function, if the nodes run their registered copy of it."""
        self._sent: tuple[object, list[_core.SharedPart] | None, Expected | None, Send] | None = (
            None
        )
        """The identity of the last call's snapshot, its bundle and state, and its send function."""

    def pack(
        self,
        call: Task[..., Any] | NamedCall,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        series: Series | None = None,
    ) -> tuple[Send, bytes]:
        """Serialize a call, and return its send function and payload."""
        if series is not None and series.plain is not None and _has_only_numbers(args, kwargs):
            return self._pack_alike(args, series, *series.plain)
        cluster = self.cluster
        # A series has a pickler from its second call on, if the script cannot run in between.
        if (script := cluster._script) is not None and not (series and series.pickler):
            # Compared here, since a call for each task would cost more than the comparison.
            try:
                has_changed = sys.path != script.path or os.getcwd() != script.folder
            except OSError:  # a removed folder has no files to confuse
                has_changed = False
            if has_changed:
                script.update()
        is_child = cluster._is_nested
        version = parent.task.child_digests(cluster._client) if is_child else 0
        payload, snapshot, inputs, digest = self._encoder.encode(
            args, kwargs, series, is_child, version
        )
        if self._by_name is not None and (known := registration_of(self._by_name)):
            known.warn_if_changed()
        bundle = None if self._shipping is None else self._shipping.part_at(cluster._client)
        expected = None
        if self._state is not None:
            missing = () if snapshot is None else snapshot.function.missing
            expected = self._state.expected(args, kwargs, missing, series and series.identity)
        key = None
        if self._cached is not None:
            key = self._cached.key_of(
                (args, kwargs), snapshot, expected, series, has_inputs=bool(inputs)
            )
        if digest:
            if is_child:
                # Other clients compare the digest of a call with an id, so it has the globals.
                has_id = call._options.task_id is not None
                lineage = _describe_child(call, b"" if version and has_id else digest)
            else:
                has_id, lineage = True, {}
            # A child that is identified as in earlier releases keeps its fingerprint.
            if has_id and (version or not is_child):
                arguments = args, kwargs
                lineage |= self._describe_id(call, snapshot, arguments, has_inputs=bool(inputs))
            send = _sender(cluster, call, self._codec, snapshot, bundle, expected, digest, lineage)
            if is_child:
                send = parent.task.watching(send, may_share=bool(call._options.concurrency))
        else:
            sent = self._sent
            identity = self._inner.__code__ if snapshot is None else snapshot.identity
            if (
                sent is None
                or sent[0] is not identity
                or sent[1] is not bundle
                or sent[2] is not expected
            ):
                send = _sender(cluster, call, self._codec, snapshot, bundle, expected)
                sent = self._sent = identity, bundle, expected, send
            send = sent[3]
        if series is not None and series.identity:
            is_plain = (
                _has_only_numbers(args, kwargs)
                and not digest
                and call._options.depends_on is None
                and type(payload) is bytes
                and payload == pickle.dumps((args, kwargs), 5)
            )
            series.plain = (send, snapshot, expected) if is_plain else None
        if inputs is None and key is None:
            return send, payload
        send = functools.partial(send, inputs=inputs, cache=key)
        if self._cached is not None and key and key[3]:
            if inputs or call._options.after:
                send = self._cached.watching_files(send, (args, kwargs), key[3])
            send = self._cached.noting_call(send)
        return send, payload

    def _pack_alike(
        self,
        args: tuple[Any, ...],
        series: Series,
        send: Send,
        snapshot: FunctionSnapshot | None,
        expected: object,
    ) -> tuple[Send, bytes]:
        """Like ``pack``, for a call that differs from the last one only in its numbers."""
        if self._cached is not None:
            key = self._cached.key_of((args, {}), snapshot, expected, series, has_inputs=False)
            send = functools.partial(send, cache=key)
        return send, pickle.dumps((args, {}), 5)

    def _describe_id(
        self,
        call: Task[..., Any] | NamedCall,
        snapshot: FunctionSnapshot | None,
        arguments: tuple[tuple[Any, ...], dict[str, Any]],
        *,
        has_inputs: bool,
    ) -> dict[str, Any]:
        """Return the further ``TaskSpec`` fields by which calls with one id are compared."""
        function = call._function if isinstance(call, Task) else None
        if self._codec == "safe" and (data := typed.without_defaults(*arguments)):
            arguments = tuple(data[0]), dict(zip(arguments[1], data[1].values(), strict=True))
            by_value = digest_by_value(function, snapshot, arguments, has_inputs=False)
            by_value = by_value or digest_of(function, snapshot, *arguments)
        else:
            by_value = digest_by_value(function, snapshot, arguments, has_inputs=has_inputs)
        # Without pickle the nodes run their own code, whatever this script has.
        cluster = self.cluster
        has_code = function is not None and cluster._allow_pickle and not cluster._is_nested
        version = cluster._project_code.version_for(function, snapshot) if has_code else 0
        stable = stable_digest(function, snapshot, arguments, has_inputs=has_inputs)
        return {
            "value_digest": list(by_value),
            "stable_digest": list(stable),
            "code_version": version,
        }

    def schedule(
        self,
        call: Task[..., Any] | NamedCall,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        pace: str,
        digest: bytes,
    ) -> None:
        """Register the call as a schedule. ``digest`` is that of its arguments."""
        payload, snapshot = self._encoder.encode_payload(args, kwargs, set())
        client = self.cluster._client
        function, _ = _function_hashes(self.cluster, call, self._codec, snapshot)
        bundle = None if self._shipping is None else self._shipping.part_at(client)
        names = _names_of(self.cluster, call, snapshot)
        options = call._options.to_json(digest, {**names, **call._options._explicit_fields()})
        bound = client.call(
            _name_at(self.cluster, call), function, self._codec, options, (bundle, None)
        )
        bound.schedule(payload, pace)


def _has_only_numbers(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    return not kwargs and _NUMBERS.issuperset(map(type, args))


def _describe_child(call: Task[..., Any] | NamedCall, digest: bytes) -> dict[str, Any]:
    """Return the ``TaskSpec`` fields that make the call a child of the running task."""
    own_id = call._options.task_id
    if own_id is not None:
        digest += task_id_bytes(own_id)
    if isinstance(call, NamedCall):
        digest += call.name.encode()
    is_stream = isinstance(call, Task) and call.yields
    return parent.task.describe_child(digest, has_own_id=own_id is not None, is_stream=is_stream)


def _sender(
    cluster: Connection,
    call: Task[..., Any] | NamedCall,
    codec: str,
    snapshot: FunctionSnapshot | None,
    bundle: list[_core.SharedPart] | None,
    expected: Expected | None,
    digest: bytes = b"",
    lineage: Mapping[str, Any] = {},
) -> Send:
    """Return the function that submits payloads of this task."""
    client, options = cluster._client, call._options
    function, plain = _function_hashes(cluster, call, codec, snapshot, expected)
    hints = {**call._hints(), **_names_of(cluster, call, snapshot)}
    fields = options.to_json(digest, {**lineage, **hints, **options._explicit_fields()})
    bound = client.call(_name_at(cluster, call), function, codec, fields, (bundle, plain))
    classes = () if snapshot is None else snapshot.classes
    on_sent = functools.partial(input_classes.note, classes) if classes else None
    return carrying(bound.submit, options.traceparent, on_sent)


def _names_of(
    cluster: Connection, call: Task[..., Any] | NamedCall, snapshot: FunctionSnapshot | None
) -> dict[str, str]:
    """Return the ``TaskSpec`` field with the function's parameters, unless its code travels."""
    if isinstance(call, NamedCall) or (snapshot and snapshot.function.target[0] == "closure"):
        return {}
    module = getattr(callee_of(call._function)[0], "__module__", None)
    if cluster._allow_pickle and (module == "__main__" or is_sent_by_value(module)):
        return {}
    return {"parameters": parameters_of(call._function)}


def _function_hashes(
    cluster: Connection,
    call: Task[..., Any] | NamedCall,
    codec: str,
    snapshot: FunctionSnapshot | None,
    expected: Expected | None = None,
) -> tuple[bytes | None, bytes | None]:
    """Return the hash by which nodes find the function, or ``None`` if they use its registered
    name. If it describes the script's packages or state, the second is its hash without them."""
    if isinstance(call, NamedCall):
        return None, None
    client, shipping = cluster._client, cluster._shipping
    describe = None if shipping is None else shipping.describer()
    if expected is not None and (shipping is None or describe is not None):
        describe = functools.partial(_with_state, describe or copy.copy, expected)
    if snapshot is not None:
        return snapshot.hash_at(client, call.name, describe, expected)
    # With other codecs a node without pickle can run it, if it has registered the same reference.
    if describe is None or codec != "pickle":
        return _reference_hash(cluster, call), None
    function, reference = PortableFunction(), call.reference() or CALL_CARRIED
    function.target = "import", reference
    described = client.function(call.name, pickled=pickle.dumps(describe(function), 5))
    return described, client.hash_of(call.name, reference)


def _with_state(
    describe: Callable[[PortableFunction], PortableFunction],
    expected: Expected,
    function: PortableFunction,
) -> PortableFunction:
    described = describe(function)
    described.expected = expected
    return described


def _reference_hash(cluster: Connection, call: Task[..., Any]) -> bytes | None:
    if not cluster._allow_pickle:
        return None
    return cluster._client.function(call.name, reference=call.reference() or CALL_CARRIED)


def _name_at(cluster: Connection, call: Task[..., Any] | NamedCall) -> str:
    """Return the name under which the nodes know the function."""
    if cluster._allow_pickle or isinstance(call, NamedCall) or call._named or call.reference():
        return call.name
    if (known := registration_of(call._function)) is not None:
        return known.name
    # A runner has imported the module, also if its file has gone since.
    if cluster._is_nested and is_named(fn := call._function) and fn.__module__ != "__main__":
        return call.name
    raise TaskNotRegisteredError(
        f"{call.name!r} can only travel by value, which this connection does not allow. Register "
        "it on nodes of this script (@node.task), put it in a module and start the nodes with "
        '--tasks MODULE, give the name it is registered under (@task(name="...")), or allow '
        "pickle on both sides (allow_pickle=True, --allow-pickle)"
    )
