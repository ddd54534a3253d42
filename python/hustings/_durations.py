"""The extension imports this module by name. It forwards to ``_base.durations``."""

import sys

from ._base import durations as _module
from ._base.durations import *  # noqa: F403

sys.modules[__name__] = _module
