"""Reading source code while other threads do."""

import ast
import gc
import threading
import warnings

import pytest

from hustings._base.syntax import parse, quiet_file


def test_source_is_parsed_while_another_thread_parses():
    source = "x = [[[1]]]\n" * 2_000
    others = [threading.Thread(target=ast.parse, args=("y = 1",))]

    def switch_threads(phase, info):
        if others:
            other = others.pop()
            other.start()
            other.join()

    gc.collect()
    gc.callbacks.append(switch_threads)
    try:
        assert len(parse(source, "file").body) == 2_000
    finally:
        gc.callbacks.remove(switch_threads)


def test_only_source_that_is_read_again_gives_no_warning():
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        compile("x is 1", quiet_file(), "exec")
        with pytest.raises(SyntaxError, match="literal"):
            compile("x is 1", "script.py", "exec")
