"""A pytest plugin: the kernels of notebooks listen on sockets in a private folder.

Jupyter chooses free TCP ports long before a kernel binds them. If a node of another notebook takes
one meanwhile, the kernel dies.
"""

import tempfile

import pytest
from jupyter_client import KernelManager


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    create = KernelManager.__init__
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:

        def create_with_sockets(self, **options):
            create(self, **options, transport="ipc", ip=f"{folder}/kernel")

        patch.setattr(KernelManager, "__init__", create_with_sockets)
        return (yield)
