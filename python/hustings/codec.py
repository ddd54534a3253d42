"""Stored pickles name this module. It forwards to ``_serialization.codec``."""

import sys

from ._serialization import codec as _module
from ._serialization.codec import *  # noqa: F403

sys.modules[__name__] = _module
