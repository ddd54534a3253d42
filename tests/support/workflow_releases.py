"""Generates applications as source code in three releases, and interprets them.

An application takes orders, and refunds one at any exception. The release ``new`` changes types,
signatures and exceptions. The release ``fix`` is like ``new``, but also reads the data of ``old``.
"""

from __future__ import annotations

import dataclasses
import random
import textwrap
from typing import NamedTuple

RELEASES = OLD, NEW, FIX = "old", "new", "fix"
GATE = "packed"
"""The signal for which each order waits, possibly for a whole deploy."""


class Shape(NamedTuple):
    """A type that holds a number. In the source of its parts, ``#`` is the index of an op."""

    hint: str
    make: str
    read: str
    fields: tuple[str, ...] = ()


SHAPES = {
    "int": Shape("int", "{}", "{} + 0"),
    "text": Shape("str", "str({})", "int({}.strip())"),
    "list": Shape("list[int]", "[{}]", "{}[0]"),
    "dict": Shape("dict", "dict(number={})", "{}['number']"),
    "record": Shape("Label#", "Label#(number={})", "{}.number", ("number: int",)),
    "new field": Shape(
        "Label#", "Label#(number={})", "{0}.number + {0}.fee", ("number: int", "fee: int = 0")
    ),
    "renamed field": Shape("Label#", "Label#(amount={})", "{}.amount", ("amount: int",)),
    "renamed class": Shape("Parcel#", "Parcel#(number={})", "{}.number", ("number: int",)),
}
RETYPED = [
    ("int", "text"),
    ("text", "list"),
    ("dict", "record"),
    ("record", "int"),
    ("record", "renamed field"),
    ("record", "renamed class"),
]
COMPATIBLE = [
    ("step", "none"),
    ("step", "field"),
    ("step", "parameter"),
    ("child", "field"),
    ("child", "parameter"),
    ("signal", "field"),
    ("retried", "parameter"),
    ("resumed", "patch"),
]
INCOMPATIBLE = [
    ("step", "type"),
    ("child", "type"),
    ("signal", "type"),
    ("signal", "JSON"),
    ("step", "renamed error"),
    ("step", "moved error"),
    ("child", "renamed error"),
    ("child", "moved error"),
]
CHANGES = COMPATIBLE + INCOMPATIBLE


class Op(NamedTuple):
    """A call of the workflow, and how the release ``new`` changes it."""

    at: int
    kind: str
    change: str
    shapes: tuple[str, str]
    is_late: bool
    """Its outcome is taken after the gate."""
    is_json: bool
    """As a signal, a record is sent as a dict."""

    def shape(self, release):
        return SHAPES[self.shapes[release != OLD]]

    def declines(self, order):
        """Whether it raises the error that the workflow handles by a fallback."""
        return self.change.endswith("error") and order % 5 != 0

    def number(self, order):
        return 100 * order + self.at + 1


class App(NamedTuple):
    seed: int
    ops: list[Op]
    is_async: bool

    @property
    def module(self):
        return f"app{self.seed}"

    @property
    def is_compatible(self):
        return all((op.kind, op.change) in COMPATIBLE for op in self.ops)

    @property
    def passes_parameter(self):
        """Its new code makes a call that fails if only old nodes are left."""
        return any((op.kind, op.change) == ("child", "parameter") for op in self.ops)


def generate(seed):
    """Consecutive seeds go through all ``CHANGES``, and add others by chance."""
    rng, main = random.Random(seed), CHANGES[seed % len(CHANGES)]
    others = COMPATIBLE if main in COMPATIBLE or rng.random() < 0.7 else CHANGES
    if main in INCOMPATIBLE:  # it needs a rollback, which must not find such a call
        others = [x for x in others if x != ("child", "parameter")]
    ops = []
    for at, (kind, change) in enumerate([main, *rng.choices(others, k=rng.randint(1, 3))]):
        same = rng.choice(list(SHAPES))
        shapes = {
            "type": rng.choice(RETYPED),
            "field": ("record", "new field"),
            "JSON": ("record", "renamed field"),
        }
        # The main change meets old data: that of a step in a replay, any other when it is taken.
        is_late = kind in ("child", "signal") if at == 0 else rng.random() < 0.5
        is_json = change == "JSON" or (change != "type" and rng.random() < 0.5)
        ops.append(Op(at, kind, change, shapes.get(change, (same, same)), is_late, is_json))
    return App(seed, ops, rng.random() < 0.5)


def signal_value(op, order, release):
    """Returns what a sender of that release gives."""
    shape, names = op.shape(release), {}
    if shape.fields:
        fields = [x.partition(":")[0] for x in shape.fields[:1]]
        name = shape.hint.replace("#", str(op.at))
        names[name] = dict if op.is_json else dataclasses.make_dataclass(name, fields)
    return eval(shape.make.replace("#", str(op.at)).format(op.number(order)), names)


# --- the interpreter


def interpret(app, order, patches):
    """Returns the result and the effects of an order that has taken these patches."""
    effects, total = set(), 0
    for op in app.ops:
        if op.kind != "signal":
            is_express = op.kind == "child" and op.at in patches
            effects.add(f"express{op.at}" if is_express else f"call{op.at}")
        if op.kind in ("retried", "resumed"):
            effects.add(f"mail{op.at}")
        if op.kind == "resumed" and op.at in patches:
            effects.add(f"patched{op.at}")
        if op.declines(order):
            effects.add(f"fallback{op.at}")
        else:
            total += op.number(order)
    if order % 7 == 0:
        return "refunded after KeyError('out of stock')", effects | {"refund"}
    return total, effects | {"ship"}


# --- the source

_MODULE = """\
from dataclasses import dataclass

import hustings as hs
import workflow_ledger as ledger
import {module}_errors as errors

RELEASE = {release!r}

{definitions}

{define} effect(order: int, name: str) -> int:
    ledger.record(order, name, RELEASE)
    return 0

{define} ship(order: int, total: int) -> int:
    if order % 7 == 0:
        raise KeyError("out of stock")
    ledger.record(order, "ship", RELEASE)
    return total

@hs.workflow
{define} fulfil(order: int):
    ctx, patches = hs.get_context(), []
    try:
{body}
    except ledger.OutageError:
        raise
    except Exception as error:
        {wait}ctx.step(effect, order, "refund")
        return f"refunded after {{error!r}}", patches
"""


def sources(app, release):
    """Returns the text of each module by its name."""
    define, wait = ("async def", "await ") if app.is_async else ("def", "")
    definitions, errors, early, late, terms = [], [], [], [], []
    for op in app.ops:
        begin, end = _calls(op, release, wait)
        moved = [_ERROR.format("Declined#")] * (op.change == "moved error" and release != OLD)
        read = "ledger.number_of({})" if release == FIX else op.shape(release).read
        for lines, added in (
            (definitions, _classes(op, release) + _functions(op, release, define, wait)),
            (errors, moved),
            (early, begin),
            (late if op.is_late else early, end),
            (terms, [f"(0 if value# is None else {read.format('value#')})"]),
        ):
            lines += [x.replace("#", str(op.at)) for x in added]
    # Values are used after the last recorded call, where a replay cannot notice a difference.
    shipping = f"return {wait}ctx.step(ship, order, {' + '.join(terms)}), patches"
    body = "\n".join([*early, f"{wait}ctx.wait_for({GATE!r})", *late, shipping])
    text = _MODULE.format(
        module=app.module,
        release=release,
        definitions="\n".join(definitions),
        define=define,
        wait=wait,
        body=textwrap.indent(body, " " * 8),
    )
    return {app.module: text, f"{app.module}_errors": "\n".join(errors)}


_ERROR = "class {}(Exception): pass"


def _errors(op, release):
    """Returns the classes that the workflow handles. The last one is raised."""
    new = {"renamed error": "Rejected#", "moved error": "errors.Declined#"}.get(op.change)
    return {OLD: ["Declined#"], NEW: [new], FIX: ["Declined#", new]}[release] if new else []


def _shapes(op, release):
    return [op.shape(OLD), op.shape(NEW)] if release == FIX else [op.shape(release)]


def _hint(op, release):
    return " | ".join(dict.fromkeys(x.hint for x in _shapes(op, release)))


def _classes(op, release):
    records = {x.hint: x.fields for x in _shapes(op, release) if x.fields}
    if release == FIX and op.shapes == ("record", "renamed field"):
        records["Label#"] = "number: int = 0", "amount: int = 0"
    lines = [f"@dataclass\nclass {name}: {'; '.join(x)}" for name, x in records.items()]
    return lines + [_ERROR.format(name) for name in _errors(op, release) if "." not in name]


def _functions(op, release, define, wait):
    if op.kind == "signal":
        return []
    has_parameter = op.change == "parameter" and release != OLD
    parameters = "order: int" + ", express: bool = False" * has_parameter
    lines, body = [], ["ledger.record(order, 'call#', RELEASE)"]
    if op.kind in ("retried", "resumed"):
        lines += ["@hs.task\ndef mail#(order: int): ledger.record(order, 'mail#', RELEASE)"]
        body = [
            _result("mail#.submit(order)", wait),
            "ledger.record(order, 'call#', RELEASE, outages=2)",
        ]
    elif has_parameter:
        body = ["ledger.record(order, 'express#' if express else 'call#', RELEASE)"]
    if errors := _errors(op, release):
        body.append(f"if order % 5: raise {errors[-1]}('no')")
    body.append("return " + op.shape(release).make.format("100 * order + # + 1"))
    lines += ["@hs.task"] * (op.kind == "child")
    lines.append(f"{define} call#({parameters}) -> {_hint(op, release)}:")
    return lines + [f"    {line}" for line in body]


def _result(future, wait):
    return f"await {future}" if wait else f"{future}.result()"


def _calls(op, release, wait):
    """Returns the lines that begin an op, and those that take its outcome."""
    begin, end = [], []
    patch = ["if ctx.patched('#'):", "    patches.append(#)"]
    if op.kind == "signal":
        value = f"{wait}ctx.wait_for('signal#', type={_hint(op, release)})"
    elif op.kind == "child":
        begin, value = ["child# = call#.submit(order)"], _result("child#", wait)
        if op.change == "parameter" and release != OLD:
            express = "    child# = call#.submit(order, express=True)"
            begin = [*patch, express, "else:", f"    {begin[0]}"]
    else:
        retries = {"step": 0, "resumed": 1, "retried": 2}[op.kind]
        value = f"{wait}ctx.options(retries={retries}, backoff=0.05).step(call#, order)"
        if op.change == "patch" and release != OLD:
            end = [*patch, f"    {wait}ctx.step(effect, order, 'patched#')"]
    if not (errors := _errors(op, release)):
        return begin, [*end, f"value# = {value}"]
    return begin, [
        f"try: value# = {value}",
        f"except ({', '.join(errors)},):",
        "    value# = None",
        f"    {wait}ctx.step(effect, order, 'fallback#')",
    ]
