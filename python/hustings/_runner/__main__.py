"""``python -m hustings._runner``: the process of a runner, as a node starts it."""

import gc

gc.disable()  # until all is imported: nothing of that is garbage

from . import hooks  # noqa: E402
from .startup import main  # noqa: E402

if __name__ == "__main__":
    hooks.install()
    main()
