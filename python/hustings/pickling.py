"""Stored pickles name this module. It forwards to ``_serialization.pickling``."""

import sys

from ._serialization import pickling as _module
from ._serialization.pickling import *  # noqa: F403

sys.modules[__name__] = _module
