"""Tells from the source of a module what its import does.

A module may be imported, and changed, before this package is, so its first values were never seen.
"""

from __future__ import annotations

import ast
import importlib.util
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

from ..._base.syntax import parse, quiet_file
from ..._inspect.modules import is_own, text_of
from ..capture.main_guard import as_imported
from .values import ABSENT

_UNSEEDED = "<unseeded>"
_PER_PROCESS = re.compile(
    r"(time|monotonic|perf_counter)(_ns)?|(utc)?now|today|strftime|getp?pid|get_ident|uuid[147]"
    r"|current_process|urandom|token_\w+|mk[ds]?temp|\w*Temporary\w+|id|hash|set|<unseeded>"
    r"|rand(om|int|range|n)?|getrandbits|choices?|shuffle"
)
"""Functions whose results differ between two imports; those of ``set`` in their order."""
_PER_MACHINE = re.compile(
    r"__file__|environ|getenv|(get)?cwd|home|expanduser|abspath|resolve|gettempdir|gethostname"
    r"|platform|uname|cpu_count|is_available|getuser|sys|open|read_\w+"
)
_LOADING = re.compile(r"open|read(_\w+)?|(safe_)?load(txt)?|genfromtxt|dotenv_values")
_INPUTS = re.compile(rf"{_LOADING.pattern}|environ|getenv|(utc)?now|today|strftime")
_GENERATORS = ("Random", "default_rng", "RandomState", "PCG64", "MT19937", "SeedSequence")
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class Source:
    """The statements at the top level of a module."""

    def __init__(self, tree: ast.Module, package: str | None = None) -> None:
        self._tree = tree
        self._statements: dict[str, list[ast.stmt]] = defaultdict(list)
        """Those that bind or change each global."""
        self._imports: dict[str, tuple[str, str | None]] = {}
        """The module that a global comes from, and its name there."""
        self._starred: list[str] = []
        for statement, _ in _simple_statements(tree.body):
            if isinstance(statement, ast.Import):
                for alias in statement.names:
                    self._imports[alias.asname or alias.name.partition(".")[0]] = alias.name, None
            elif isinstance(statement, ast.ImportFrom):
                with suppress(ImportError):
                    relative = "." * statement.level + (statement.module or "")
                    module = importlib.util.resolve_name(relative, package)
                    self._imports |= {x.asname or x.name: (module, x.name) for x in statement.names}
                    self._starred += [module for x in statement.names if x.name == "*"]
            else:
                for name in _targets(statement):
                    self._statements[name].append(statement)

    def literal(self, name: str) -> Any:
        """Return the value of a global that one literal defines, or ``ABSENT``."""
        match self._statements.get(name):
            case [ast.Assign([ast.Name()], value) | ast.AnnAssign(ast.Name(), _, value)] if value:
                with suppress(ValueError, TypeError):
                    return ABSENT if name in self._imports else ast.literal_eval(value)
        return ABSENT

    def is_assigned(self, name: str) -> bool:
        """Return False for a global that only ``def``, ``class`` or ``import`` binds."""
        statements = self._statements.get(name)
        if statements is None:
            return name not in self._imports and not self._starred
        return not all(isinstance(x, (*_FUNCTIONS, ast.ClassDef)) for x in statements)

    def is_loaded_once(self, name: str, *, is_stored: bool) -> bool:
        """Return True for a global that is ``None`` until its first use, unless the script has
        chosen its value before: by assignment (``is_stored``), or by the argument of a function."""
        if self.literal(name) is not None:
            return False
        nodes = list(ast.walk(self._tree))
        tests = {ast.unparse(x.test) for x in nodes if isinstance(x, ast.If)}
        if tests.isdisjoint([f"{name} is None", f"{name} is not None", f"not {name}"]):
            return False
        for fn in (x for x in nodes if isinstance(x, _FUNCTIONS)):
            for node in ast.walk(fn):
                if isinstance(node, (ast.Assign, ast.AugAssign)) and name in _targets(node):
                    behind = list(self._behind_node(node.value, set()))
                    if isinstance(node, ast.AugAssign) or _vary(behind):
                        return False
                    is_stored = is_stored or bool(ast.unparse(fn.args))
        return is_stored

    def is_from_library(self, name: str) -> bool:
        """Return True for a global that is imported from an installed package."""
        return name in self._imports and not is_own(self._imports[name][0])

    def varies(self, name: str, *, between_machines: bool) -> bool:
        """Return True if another import may give a global another value."""
        nodes = list(self._behind(name, set()))
        words = (_word(x) for x in nodes) if between_machines else ()
        return _vary(nodes) or any(map(_PER_MACHINE.fullmatch, words))

    def has_inputs(self, name: str) -> bool:
        """Return True if a global depends on a file, the environment or the date."""
        return any(_INPUTS.fullmatch(_word(x)) for x in self._behind(name, set()))

    def loaded_from_files(self) -> Iterator[str]:
        """Yield the globals that an import reads from files, equally each time."""
        for name in sorted(filter(self.is_assigned, self._statements)):
            nodes = list(self._behind(name, set()))
            if any(_LOADING.fullmatch(_called(x)) for x in nodes) and not _vary(nodes):
                yield name

    def _behind(self, name: str, seen: set[tuple[Source, str]]) -> Iterator[ast.AST]:
        """Yield the syntax that the value of a global depends on."""
        if (self, name) in seen:
            return
        seen.add((self, name))
        origins = [self._imports.get(name, ("", None)), *((x, name) for x in self._starred)]
        for module, there in origins:
            if there is not None and is_own(module):
                yield from source_of(module)._behind(there, seen)
        for statement in self._statements.get(name, ()):
            yield from self._behind_node(statement, seen)

    def _behind_node(self, top: ast.AST, seen: set[tuple[Source, str]]) -> Iterator[ast.AST]:
        parts = [x for x in top.body if _constructs(x)] if isinstance(top, ast.ClassDef) else [top]
        for node in (node for part in parts for node in ast.walk(part)):
            yield node
            if isinstance(node, ast.Name):
                yield from self._behind(node.id, seen)
            elif isinstance(node, ast.Attribute) and _root(node) in self._imports:
                module = ".".join(filter(None, self._imports[_root(node)]))
                if is_own(module):
                    yield from source_of(module)._behind(node.attr, seen)

    def seeding_calls(self) -> Iterator[tuple[str, ...]]:
        """Yield the dotted names of the functions called ``seed`` that an import calls."""
        for statement, _ in _simple_statements(self._tree.body):
            match statement:
                case ast.Expr(ast.Call(called, [_, *_])) if _word(called) == "seed":
                    yield tuple(ast.unparse(called).split("."))

    def effects(self) -> Iterator[tuple[ast.stmt, list[ast.stmt]]]:
        """Yield the statements that neither define, import nor bind a name, each with the
        statements that it depends on."""
        for statement, _ in _simple_statements(self._tree.body):
            match statement:
                case ast.Assign([target, *_]) | ast.AugAssign(target) | ast.AnnAssign(target):
                    is_effect = isinstance(target, (ast.Attribute, ast.Subscript))
                case ast.Expr(value):
                    is_effect = not isinstance(value, ast.Constant)
                case _:
                    is_effect = isinstance(statement, ast.Delete)
            if is_effect:
                # Other modules are in the key, and the statements about one are independent.
                behind = self._behind_node(statement, {(self, x) for x in self._imports})
                yield statement, [x for x in behind if isinstance(x, ast.stmt)]

    def erasing_calls(self) -> list[ast.Call]:
        """Return the calls by which another import erases what the first process has written."""
        appends = any(_opens(x, "a") for x in ast.walk(self._tree) if isinstance(x, ast.Call))
        found, entered = [], set()
        waiting = list(_simple_statements(self._tree.body))
        for statement, is_conditional in waiting:
            if isinstance(statement, (*_FUNCTIONS, ast.ClassDef)):
                continue
            for call, is_closed in _calls(statement):
                word = _word(call.func)
                # A file that is written at once gets the same content again.
                is_whole = word in ("write_text", "write_bytes", "to_csv") or _opens(call, "w")
                writes = (is_whole and appends) or (_opens(call, "w") and not is_closed)
                removes = word in ("rmtree", "unlink") or ast.unparse(call.func) == "os.remove"
                if removes or (writes and not is_conditional):
                    nodes = list(self._behind_node(call, set()))
                    if not _vary(nodes) and not any(map(_is_device, nodes)):
                        found.append(call)
                elif isinstance(call.func, ast.Name) and word not in entered:
                    entered.add(word)
                    for called in self._statements.get(word, ()):
                        if isinstance(called, ast.FunctionDef):
                            waiting += _simple_statements(called.body, is_conditional)
        return found


def _simple_statements(
    body: Iterable[ast.AST], is_conditional: bool = False
) -> Iterator[tuple[ast.stmt, bool]]:
    """Yield the statements of all blocks, each with whether it is below an ``if``. A ``with`` comes
    without its body."""
    for node in body:
        if isinstance(node, ast.If) and isinstance(node.test, ast.Constant):
            yield from _simple_statements(
                node.body if node.test.value else node.orelse, is_conditional
            )
        elif isinstance(node, (ast.If, ast.For, ast.While, ast.Try, ast.ExceptHandler, ast.With)):
            if isinstance(node, ast.With):
                yield ast.With(node.items, []), is_conditional
            is_below = is_conditional or isinstance(node, (ast.If, ast.ExceptHandler))
            yield from _simple_statements(ast.iter_child_nodes(node), is_below)
        elif isinstance(node, ast.stmt):
            yield node, is_conditional


def _targets(statement: ast.stmt) -> set[str]:
    if isinstance(statement, (*_FUNCTIONS, ast.ClassDef)):
        return {statement.name}
    match statement:
        case ast.Expr(ast.Call(ast.Attribute() as method)):
            return {_root(method)}
    return {_root(x) for x in ast.walk(statement) if isinstance(getattr(x, "ctx", 0), ast.Store)}


def _root(node: ast.AST) -> str:
    while isinstance(node, (ast.Attribute, ast.Subscript)):
        node = node.value
    return _word(node)


def _word(node: ast.AST) -> str:
    return node.id if isinstance(node, ast.Name) else getattr(node, "attr", "")


def _constructs(node: ast.stmt) -> bool:
    """Return False for an ordinary method, which the making of an object does not run."""
    return not isinstance(node, _FUNCTIONS) or "init" in node.name or bool(node.decorator_list)


def _vary(nodes: Iterable[ast.AST]) -> bool:
    return any(_PER_PROCESS.fullmatch(_called(node)) for node in nodes)


def _called(node: ast.AST) -> str:
    """Return the name of the function that a node calls."""
    if isinstance(node, ast.keyword) and node.arg == "default_factory":
        return _word(node.value).replace("set", "")
    if not isinstance(node, ast.Call):
        return ""
    word, given = _word(node.func), [*node.args, *(x.value for x in node.keywords)]
    if word in _GENERATORS:
        return _UNSEEDED if all(ast.unparse(x) == "None" for x in given) else ""
    if isinstance(node.func, ast.Attribute) and _word(node.func.value) == "random":
        return "" if word in ("Generator", "seed") else _UNSEEDED
    return "" if word == "set" and not given else word


def _calls(node: ast.AST, is_closed: bool = False) -> Iterator[tuple[ast.Call, bool]]:
    """Yield the calls that a statement makes, and whether it drops or closes their results."""
    if isinstance(node, ast.Call):
        yield node, is_closed
    if not isinstance(node, ast.Lambda):
        for child in ast.iter_child_nodes(node):
            yield from _calls(child, isinstance(node, (ast.withitem, ast.Attribute)))


def _opens(call: ast.Call, mode: str) -> bool:
    given = [x.value for x in call.keywords if x.arg in ("mode", "filemode")]
    if _word(call.func).endswith(("open", "File", "FileHandler")):
        given += call.args[:2]
    texts = (str(x.value) for x in given if isinstance(x, ast.Constant))
    return any(re.fullmatch(mode + r"[bt+]*", text) for text in texts)


def _is_device(node: ast.AST) -> bool:
    is_path = isinstance(node, ast.Constant) and str(node.value).startswith("/dev/")
    return is_path or _word(node) in ("devnull", "fileno", "BytesIO")


_sources: dict[str, tuple[object, Source]] = {}


def source_of(module: str) -> Source:
    """Return the source of an imported module. It is the same object until that is reloaded."""
    names = getattr(sys.modules.get(module), "__dict__", {})
    known = _sources.get(module)
    if known is None or known[0] is not names.get("__spec__"):
        tree = ast.Module([], [])
        with suppress(SyntaxError, ValueError):
            text = text_of(module)
            imported = as_imported(text, quiet_file()) if "__main__" in text else None
            tree = parse(text, quiet_file()) if imported is None else imported.tree
        known = _sources[module] = names.get("__spec__"), Source(tree, names.get("__package__"))
    return known[1]
