"""Stored pickles name this module. It forwards to ``_serialization.unpickling``."""

import sys

from ._serialization import unpickling as _module
from ._serialization.unpickling import *  # noqa: F403

sys.modules[__name__] = _module
