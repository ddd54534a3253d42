"""Drops records of all loggers. A filter of the root logger would not see those of the others."""

from __future__ import annotations

import functools
import logging
from collections.abc import Callable
from typing import Any


@functools.cache
def drop_if(is_unwanted: Callable[[logging.LogRecord], bool]) -> None:
    """From now on, neither handlers nor Sentry get these records."""
    original = logging.Logger.filter

    @functools.wraps(original)
    def passes(logger: logging.Logger, record: logging.LogRecord) -> Any:
        return not is_unwanted(record) and original(logger, record)

    logging.Logger.filter = passes  # type: ignore[method-assign,assignment]
