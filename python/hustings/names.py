"""Stored pickles name this module. It forwards to ``_inspect.names``."""

import sys

from ._inspect import names as _module
from ._inspect.names import *  # noqa: F403

sys.modules[__name__] = _module
