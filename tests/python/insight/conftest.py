import pytest

import hustings as hs
from clusters import connected, local_cluster, steady_config
from harness import eventually, run_command


@pytest.fixture(scope="module")
def nodes():
    config = steady_config(limits=hs.Limits(crash_budget=1))
    with local_cluster(3, slots=2, tasks=["stuck_tasks"], config=config, on_exit="cancel") as made:
        yield made


@pytest.fixture(scope="module")
def plain(nodes):
    with connected(*(node.address for node in nodes.nodes)) as made:
        yield made


@pytest.fixture
def stuck(nodes):
    """Submit a task, and wait until its stack has a text."""
    futures = []

    def submit(task, text, *args):
        futures.append(future := nodes.submit(task, *args))
        return future, eventually(lambda: text in str(stack := future.stack()) and stack)

    yield submit
    for future in futures:
        future.cancel(kill=True)


@pytest.fixture
def command(nodes):
    return lambda *words: run_command(*words, HUSTINGS_CONNECT=nodes.nodes[0].address)
