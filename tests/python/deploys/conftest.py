import pytest

import hustings as hs
from clusters import connected
from harness import eventually, run_command
from processes import Group, Spec


class App:
    def __init__(self, folder):
        self.folder = folder
        self.deploy("")
        (folder / "ledger").write_text("")

    def deploy(self, changes):
        (self.folder / "changes").write_text(changes)

    def ledger(self):
        return (self.folder / "ledger").read_text().split()

    @staticmethod
    def waiting(future):
        eventually(lambda: "packed" in str(future.why()), 60)
        return future


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("app")


@pytest.fixture
def app(folder, monkeypatch):
    monkeypatch.setenv("APP_FOLDER", str(folder))
    return App(folder)


@pytest.fixture(scope="module")
def group(folder):
    environment = {"APP_FOLDER": str(folder)}
    spec = Spec(folder, tasks=["deployed_app"], slots=1, profile="ci", environment=environment)
    with Group(spec) as made:
        yield made


@pytest.fixture
def nodes(group, app):
    with connected(*(node.place for node in group)) as cluster:
        yield cluster


@pytest.fixture
def command(group):
    return lambda *words: run_command(*words, HUSTINGS_CONNECT=group["n1"].place)


@pytest.fixture
def inline(app):
    with hs.testing.inline(allow_pickle=False) as cluster:
        yield cluster
