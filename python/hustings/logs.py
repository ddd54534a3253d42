"""The extension imports this module by name. It forwards to ``_base.logs``."""

import sys

from ._base import logs as _module
from ._base.logs import *  # noqa: F403

sys.modules[__name__] = _module
