"""Stored pickles name this module. It forwards to ``_serialization.names``."""

import sys

from ._serialization import names as _module
from ._serialization.names import *  # noqa: F403

sys.modules[__name__] = _module
