"""Stored pickles name this module. It forwards to ``_serialization.parts``."""

import sys

from ._serialization import parts as _module
from ._serialization.parts import *  # noqa: F403

sys.modules[__name__] = _module
