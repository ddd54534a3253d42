"""``python -m hustings._node_main FD`` forwards to ``_local.node_main``."""

import sys

from ._local import node_main

if __name__ == "__main__":
    sys.exit(node_main.main())
sys.modules[__name__] = node_main
