"""Task options as keyword arguments, for type checkers. ``TaskOptions`` documents them."""

from __future__ import annotations

import sys
import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from .._base.durations import Duration
from ..options import ExceptionClass, Limit, Paths

if sys.version_info >= (3, 11):
    from typing import Unpack as Unpack
elif TYPE_CHECKING:
    from typing_extensions import Unpack as Unpack
else:

    class Unpack:
        """Lets ``typing.get_type_hints`` work without a dependency on ``typing_extensions``."""

        def __class_getitem__(cls, options: type) -> Any:
            return Any


class StepOptions(TypedDict, total=False):
    """The arguments of ``ctx.options(...)``."""

    retries: int
    timeout: Duration | None
    backoff: Duration
    max_backoff: Duration | None
    retry_on: ExceptionClass | Sequence[ExceptionClass] | None
    no_retry_on: ExceptionClass | Sequence[ExceptionClass] | None


class _SharedOptions(StepOptions, total=False):
    name: str | None
    priority: int
    codec: str | None
    on_expired: str
    delay: Duration
    queue_timeout: Duration | None
    deadline: Duration | None
    keep: Duration | None
    keep_arguments: bool
    key: str | None
    on_duplicate: str | None
    limit: Limit | None
    after: Sequence[Any]
    labels: Mapping[str, str] | None
    resources: Mapping[str, float] | None
    idempotent: bool
    memory: float | None
    run_in: str
    traceparent: str | None
    cache: bool | str
    depends_on: Paths | Callable[..., Paths] | None
    workflow: bool
    concurrency: int | None
    client: str | None


class CallOptions(_SharedOptions, total=False):
    """The arguments of ``options(...)`` and of an executor."""

    task_id: uuid.UUID | str | bytes | None


class DecoratorOptions(_SharedOptions, total=False):
    """The arguments of ``@task(...)``."""

    every: Duration | None
    cron: str | None
    tz: str | None
    catch_up: str
    overlap: str


class MapOptions(TypedDict, total=False):
    """The keyword arguments of ``map``."""

    timeout: Duration | None
    chunksize: int | Literal["auto"]
    buffersize: int | None
    ordered: bool
    progress: bool
