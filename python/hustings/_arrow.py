"""The extension imports this module by name. It forwards to ``_serialization.arrow``."""

import sys

from ._serialization import arrow as _module
from ._serialization.arrow import *  # noqa: F403

sys.modules[__name__] = _module
