"""The `finally` blocks that are found in bytecode are those of the source."""

import ast
import dis
import importlib
import inspect
from types import CodeType

import pytest

from hustings._inspect.cleanup import finally_lines

NESTED = """
async def order():
    try:
        try:
            return a()
        except:
            b()
        c()
    except (d(), KeyError) as error:
        e()
    else:
        f()
    finally:
        async for x in g():
            async with h():
                try:
                    await i()
                except ValueError:
                    j()
                    continue
                finally:
                    k()
        try:
            raise l()
        except Exception as error:
            m()
        if n():
            raise o()
    with p():
        q()
    r()
"""
MODULES = ["asyncio.base_events", "asyncio.tasks", "asyncio.locks", "subprocess", "shutil", "pdb"]


def codes_in(code):
    yield code
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from codes_in(inner)


@pytest.mark.parametrize("module", [None, *MODULES])
def test_each_call_is_classified_as_by_the_source(module):
    source = inspect.getsource(importlib.import_module(module)) if module else NESTED
    nodes = list(ast.walk(ast.parse(source)))
    blocks = [x for node in nodes for x in getattr(node, "finalbody", ())]
    expected = {line for x in blocks for line in range(x.lineno, x.end_lineno + 1)}
    codes = list(codes_in(compile(source, "<no source>", "exec")))
    compiled = {line for code in codes for _, line in dis.findlinestarts(code)}
    calls = {x.lineno for x in nodes if isinstance(x, ast.Call)} & compiled
    assert {line for code in codes for line in finally_lines(code)} & calls == expected & calls
