"""Stored pickles name this module. It forwards to ``_serialization.exceptions``."""

import sys

from ._serialization import exceptions as _module
from ._serialization.exceptions import *  # noqa: F403

sys.modules[__name__] = _module
