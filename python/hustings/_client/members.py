"""Stored pickles name this module. It forwards to ``history.members``."""

import sys

from ..history import members as _module
from ..history.members import *  # noqa: F403

sys.modules[__name__] = _module
