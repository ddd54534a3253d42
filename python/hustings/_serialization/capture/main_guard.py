"""Prepares a script for being imported: code below ``if __name__ == "__main__":`` is left out."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass

from ..._base.syntax import parse


@dataclass
class Imported:
    """A script, ready to be run as an import does."""

    tree: ast.Module
    made: frozenset[str]
    """Globals that the import binds."""
    rebound: frozenset[str]
    """Names that the script itself may bind anew when it is started."""


def as_imported(source: str, file: str) -> Imported | None:
    """Replaces comparisons of ``__name__`` at the top of a script by their value in an import.

    Returns ``None`` if there are none: importing such a script would start it again. Raises
    ``SyntaxError``.
    """
    tree = parse(source, file)
    answers = _Answers()
    answers.visit(tree)
    if not answers.found:
        return None
    named_global = [name for x in ast.walk(tree) if isinstance(x, ast.Global) for name in x.names]
    rebound = frozenset([*answers.rebound, *named_global])
    made = frozenset(name for statement in tree.body for name in _bound_by(statement))
    return Imported(ast.fix_missing_locations(tree), made, rebound)


class _Answers(ast.NodeTransformer):
    """Replaces the comparisons."""

    def __init__(self) -> None:
        self.found = False
        self.rebound: list[str] = []

    def _leave(self, node: ast.AST) -> ast.AST:
        return node  # functions are called later

    visit_FunctionDef = visit_AsyncFunctionDef = visit_Lambda = visit_ClassDef = _leave

    def visit_If(self, node: ast.If) -> ast.AST:
        """Notes the names that are bound below a guard."""
        before, self.found = self.found, False
        node.test = self.visit(node.test)
        if self.found:
            self.rebound += [name for x in node.body for name in _bound_by(x)]
        self.found = before or self.found
        node.body = [self.visit(x) for x in node.body]
        node.orelse = [self.visit(x) for x in node.orelse]
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        """Evaluates a comparison of ``__name__`` with constants."""
        parts = [*ast.walk(node.left), *(part for x in node.comparators for part in ast.walk(x))]
        names = [part.id for part in parts if isinstance(part, ast.Name)]
        texts = [part.value for part in parts if isinstance(part, ast.Constant)]
        plain = (ast.Name, ast.Constant, ast.Tuple, ast.List, ast.Set, ast.expr_context)
        if names != ["__name__"] or "__main__" not in texts:
            return node
        if not all(isinstance(part, plain) for part in parts):
            return node
        self.found = True
        code = compile(ast.Expression(node), "<__name__>", "eval")
        return ast.copy_location(ast.Constant(bool(eval(code, {"__name__": "__mp_main__"}))), node)


def _bound_by(node: ast.AST) -> Iterator[str]:
    """Yields the globals that a statement binds, as far as an import runs it."""
    if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
        yield node.name
    elif isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
        yield node.id
    elif isinstance(node, ast.alias):
        yield (node.asname or node.name).partition(".")[0]
    elif isinstance(node, ast.If) and isinstance(node.test, ast.Constant):
        for statement in node.body if node.test.value else node.orelse:
            yield from _bound_by(statement)
    elif not isinstance(node, (ast.Lambda, ast.comprehension)):
        for part in ast.iter_child_nodes(node):
            yield from _bound_by(part)
