"""The extension imports this module by name. It forwards to ``_client.std_future``."""

import sys

from ._client import std_future as _module
from ._client.std_future import *  # noqa: F403

sys.modules[__name__] = _module
