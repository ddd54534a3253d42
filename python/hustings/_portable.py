"""Stored pickles name this module. It forwards to ``_serialization.portable``."""

import sys

from ._serialization import portable as _module
from ._serialization.portable import *  # noqa: F403

sys.modules[__name__] = _module
