"""Writable ``np.memmap`` arrays in calls of joblib, which expects writes to reach their files.

Nodes on the script's machine open the file. Others get a copy, and a call that changes it fails.
"""

from __future__ import annotations

import importlib
import os
import pickle
import sys
import weakref
from collections.abc import Callable
from typing import Any

import joblib._memmapping_reducer  # type: ignore[import-untyped,import-not-found,unused-ignore]

from .. import _core
from .._platform.files import has_lost_its_name
from ..errors import HustingsError

_copies: dict[int, tuple[weakref.ref[Any], int, str]] = {}
"""The copies in this runner by their ``id``, each with its fingerprint and its file."""


def reduce(is_local: Callable[[], bool], value: Any) -> Any:
    """Reduces an array that is backed by a writable file."""
    numpy = sys.modules.get("numpy")
    if numpy is None or not isinstance(value, numpy.ndarray) or not value.flags.writeable:
        return NotImplemented
    backing = joblib._memmapping_reducer._get_backing_memmap(value)
    if backing is None or backing.mode not in ("r+", "w+") or not value.size:
        return NotImplemented
    path, address = str(backing.filename), value.ctypes.data
    is_named = backing.filename is not None and os.path.exists(path)
    if not is_named or not is_local() or has_lost_its_name(backing._mmap, address):
        return watch_copy, (numpy.array(value, subok=False), path)
    mapped = backing.offset, backing.nbytes
    # joblib's own reducer gets transposed and reversed views wrong.
    view = value.shape, value.dtype, address - backing.ctypes.data, value.strides
    return open_file, (path, _identity(path), mapped, view, isinstance(value, numpy.memmap))


def _identity(path: str) -> tuple[int, int]:
    status = os.stat(path)
    return status.st_dev, status.st_ino


def open_file(
    path: str,
    identity: tuple[int, int],
    mapped: tuple[int, int],
    view: tuple[Any, Any, int, Any],
    is_memmap: bool,
) -> Any:
    """Maps the script's file in a runner."""
    numpy = importlib.import_module("numpy")
    if not os.path.exists(path) or _identity(path) != identity:
        raise HustingsError(
            f"this node does not have the file {path} of a writable np.memmap; open it with "
            "mode='r' to send a copy, and return what the calls compute"
        )
    whole = numpy.memmap(path, "u1", "r+", *mapped)
    shape, dtype, offset, strides = view
    kind = numpy.memmap if is_memmap else numpy.ndarray
    array = numpy.ndarray.__new__(kind, shape, dtype, whole, offset, strides)
    if is_memmap:
        vars(array).update(vars(whole))
    return array


def watch_copy(array: Any, path: str) -> Any:
    """Notes the copy of a mapped file in a runner."""
    key = id(array)
    _copies[key] = weakref.ref(array, lambda _: _copies.pop(key, None)), _fingerprint(array), path
    return array


def check_copies() -> None:
    """Raises ``HustingsError`` if a call has written to a copy."""
    for key, (held, before, path) in list(_copies.items()):
        if (array := held()) is not None and (now := _fingerprint(array)) != before:
            _copies[key] = held, now, path
            raise HustingsError(
                f"a call wrote to a copy of the np.memmap {path}, which does not reach that file; "
                "return what the calls compute"
            )


def _fingerprint(array: Any) -> int:
    return _core.fingerprint(pickle.PickleBuffer(array.ravel("K").view("u1")).raw())
