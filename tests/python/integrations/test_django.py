"""The project of docs/django.md, as it stands there, on a real node."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import django
import pytest

from harness import ROOT, running_node
from processes import free_ports

PACKAGE = "django.tasks" if django.VERSION >= (6,) else "django_tasks"

PAGE = ROOT / "docs" / "django.md"
SETTINGS = """
import os
SECRET_KEY = "test"
USE_TZ = True
INSTALLED_APPS = ["shop", "extra"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
TASKS["default"]["OPTIONS"]["connect"] = os.environ["SHOP_CLUSTER"]
TASKS["inline"] = {"BACKEND": TASKS["default"]["BACKEND"]}
"""
TASKS = """
import asyncio, pathlib
from django.tasks import task
import hustings as hs
from hustings.integrations.django import options
from shop import outbox, tasks

class OwnError(Exception):
    pass

@task
@options(retries=1)
def fail(what):
    raise OwnError(what)

@task(takes_context=True, queue_name="mail")
async def told(context, *, word):
    return [word, context.attempt, context.task_result.id]

@task
@options(timeout=1)
async def slow():
    try:
        await asyncio.sleep(3600)
    finally:
        pathlib.Path("cancelled").touch()

@task(takes_context=True)
@options(retries=1)
def second_time(context, value):
    result = context.task_result
    if context.attempt == 1:
        raise OwnError
    return [value, len(result.errors), all(result.worker_ids), result.enqueued_at is not None]

@task(takes_context=True)
def own_call(context):
    return [context.task_result.enqueued_at.timestamp(), context.task_result.task.priority]

@task
async def count_rows():
    return [await outbox.Outbox.objects.acount(), hs.get_context().attempt]

@task
def fail_once():
    raise OwnError

@task
@options(workflow=True)
def nap():
    hs.get_context().sleep(5)

@task
def parent(x):
    return tasks.add.enqueue(x, 1).id

@task
def note(line):
    with pathlib.Path("notes").open("a") as file:
        print(line, file=file)
"""
BEGIN = """
import os, sys, time
import django
django.setup()
from django.tasks import default_task_backend as backend
from extra.tasks import *
from shop.tasks import add

def end(result):
    limit = time.monotonic() + 60
    while not result.is_finished:
        assert time.monotonic() < limit, result
        time.sleep(0.02)
        result.refresh()
    return result
"""
Run = Callable[..., str]


def project(folder: Path) -> None:
    """Writes the files of the page, and what it leaves to the reader."""
    blocks = re.findall(r"^```python\n# (\S+\.py)\n(.*?)^```$", PAGE.read_text(), re.M | re.S)
    files = dict(blocks)
    assert {"shop/settings.py", "shop/tasks.py", "shop/outbox.py"} < set(files)
    files["shop/settings.py"] += SETTINGS
    files |= {"shop/__init__.py": "", "extra/__init__.py": "", "extra/tasks.py": TASKS}
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text.replace("django.tasks", PACKAGE))


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Run]:
    """Runs a script in the project, whose node is up."""
    folder = tmp_path_factory.mktemp("project")
    project(folder)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    settings = {"DJANGO_SETTINGS_MODULE": "shop.settings", "SHOP_CLUSTER": address}
    environment = {**os.environ, **settings}

    def run(text: str, *arguments: str, code: int = 0) -> str:
        script = (BEGIN + text).replace("django.tasks", PACKAGE)
        done = subprocess.run(
            [sys.executable, "-W", "error", "-c", script, *arguments],
            capture_output=True,
            text=True,
            timeout=100,
            cwd=folder,
            env=environment,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

    run("from django.core.management import call_command\ncall_command('migrate', run_syncdb=True)")
    options = ("--tasks", "hustings.integrations.django_node", "--label", "queue=mail")
    with running_node(folder, address, *options, **settings):
        yield run


@pytest.mark.slow
def test_a_view_begins_a_task_and_another_process_shows_its_result(shop: Run) -> None:
    view = "from django.test import RequestFactory\nimport json\nfrom shop import views\n"
    made = shop(view + "print(json.loads(views.begin(RequestFactory().get('/')).content)['id'])")
    shown = shop(
        view
        + "end(add.get_result(sys.argv[1]))\n"
        + "print(views.show(RequestFactory().get('/'), sys.argv[1]).content.decode())",
        made.strip(),
    )
    assert shown.strip() == '{"status": "SUCCESSFUL", "value": 3}'


@pytest.mark.slow
def test_an_error_has_its_class_and_its_traceback(shop: Run) -> None:
    said = shop(
        """
result = end(fail.enqueue("broken"))
first, error = result.errors
assert first.exception_class is OwnError and "broken" in first.traceback, first
print(result.status, result.attempts, error.exception_class is OwnError, result.args)
print(error.traceback)
"""
    )
    assert said.startswith("FAILED 2 True ['broken']")
    assert "in fail" in said
    assert "OwnError: broken" in said


@pytest.mark.slow
def test_what_django_asks_of_a_backend(shop: Run) -> None:
    said = shop(
        """
import asyncio, datetime
from django.utils import timezone
from hustings.integrations.django import InvalidTask, TaskResultDoesNotExist, priority_of

result = end(told.enqueue(word="yes"))
assert result.return_value == ["yes", 1, result.id], result
child = end(parent.enqueue(5)).return_value
assert end(add.get_result(child)).return_value == 6

later = add.using(run_after=timezone.now() + datetime.timedelta(seconds=1)).enqueue(1, 1)
assert end(later).started_at >= later.task.run_after, later
far = add.using(run_after=timezone.now() + datetime.timedelta(days=9)).enqueue(1, 1)
far.refresh()
assert (far.status, far.attempts, far.started_at) == ("READY", 0, None), far

async def coroutine():
    result = await add.aenqueue(2, 2)
    return end(await add.aget_result(result.id))

assert asyncio.run(coroutine()).return_value == 4
assert [priority_of(p) for p in (-100, -1, 0, 1, 25, 26, 100)] == [0, 4, 5, 6, 6, 7, 9]
for call in (
    lambda: add.using(run_after=timezone.now() + datetime.timedelta(days=400)),
    lambda: add.using(queue_name="other"),
):
    try:
        call()
    except InvalidTask:
        print("refused")
for unknown in ("no id", "00000000-0000-4000-8000-000000000001"):
    try:
        backend.get_result(unknown)
    except TaskResultDoesNotExist:
        print("unknown")
"""
    )
    assert said.split() == ["refused", "refused", "unknown", "unknown"]


@pytest.mark.slow
def test_the_id_of_another_task_is_refused(shop: Run) -> None:
    check = """
import asyncio, datetime
from django.utils import timezone
from django.tasks.exceptions import TaskResultMismatch
waiting = add.using(run_after=timezone.now() + datetime.timedelta(days=9)).enqueue(1, 1)
for result in (end(add.enqueue(1, 2)), waiting, end(fail_once.enqueue())):
    assert result.task.using(priority=3).get_result(result.id).status == result.status
    for get in (note.get_result, lambda id: asyncio.run(note.aget_result(id))):
        try:
            get(result.id)
        except TaskResultMismatch as error:
            print(result.task.module_path in str(error))
"""
    inline = 'hs.testing.inline(tasks=["hustings.integrations.django_node"], allow_pickle=False)'
    assert shop(check).split() == ["True"] * 6
    assert shop(f"{inline}.__enter__()" + check).split() == ["True"] * 6


CRASH = """
from django.db import transaction
if sys.argv[1] == "before":
    outbox.deliver = lambda row: os._exit(9)
else:
    outbox.Outbox.objects.filter = lambda **_: os._exit(9)
with transaction.atomic():
    print(outbox.enqueue(note, sys.argv[1]), flush=True)
"""


@pytest.mark.slow
def test_what_was_committed_runs_once_whenever_its_process_dies(shop: Run) -> None:
    shop(
        """
from django.db import transaction
with transaction.atomic():
    done = outbox.enqueue(note, "committed")
try:
    with transaction.atomic():
        outbox.enqueue(note, "rolled back")
        raise KeyError
except KeyError:
    pass
end(note.get_result(done))
assert not outbox.Outbox.objects.exists()
"""
    )
    left = [shop(CRASH, when, code=9).strip() for when in ("before", "after")]
    said = shop(
        """
end(outbox.deliver_rest.enqueue())
for id in sys.argv[1:]:
    end(note.get_result(id))
assert not outbox.Outbox.objects.exists()
print(*sorted(pathlib.Path("notes").read_text().split()))
""",
        *left,
    )
    assert said.split() == ["after", "before", "committed"]


@pytest.mark.slow
def test_without_an_address_it_is_the_current_cluster(shop: Run) -> None:
    shop(
        """
import hustings as hs
with hs.testing.inline(tasks=["hustings.integrations.django_node"], allow_pickle=False):
    result = add.using(backend="inline").enqueue(3, 4)
    result.refresh()
    assert result.return_value == 7, result
"""
    )


RETRIED = """
from django.utils.safestring import mark_safe
result = second_time.enqueue({mark_safe("a"): [mark_safe("<p>"), 2**70, 1.5, True]})
wait()
assert end(result).return_value == [{"a": ["<p>", 2**70, 1.5, True]}, 1, True, True], result
assert [error.exception_class for error in result.errors] == [OwnError], result
"""


@pytest.mark.slow
def test_values_attempts_and_context_are_the_same_on_nodes_and_inline(shop: Run) -> None:
    shop("wait = int" + RETRIED)
    inline = 'hs.testing.inline(tasks=["hustings.integrations.django_node"], allow_pickle=False)'
    shop(f"wait = {inline}.__enter__().wait_idle" + RETRIED)


@pytest.mark.slow
def test_a_task_knows_the_time_and_the_priority_of_its_call(shop: Run) -> None:
    check = """
for priority in (-100, 0, 53):
    result = end(own_call.using(priority=priority).enqueue())
    at, seen = result.return_value
    assert (abs(at - result.enqueued_at.timestamp()) < 60, seen) == (True, priority), result
"""
    inline = 'hs.testing.inline(tasks=["hustings.integrations.django_node"], allow_pickle=False)'
    shop(check)
    shop(f"{inline}.__enter__()" + check)


@pytest.mark.slow
def test_a_timeout_cancels_a_coroutine(shop: Run) -> None:
    said = shop(
        """
(error,) = end(slow.enqueue()).errors
print(error.exception_class.__name__, os.path.exists("cancelled"))
"""
    )
    assert said == "TaskTimeoutError True\n"


@pytest.mark.slow
def test_inline_tasks_run_within_the_transaction_of_the_test(shop: Run) -> None:
    shop(
        """
from django.db import transaction
with hs.testing.inline(tasks=["hustings.integrations.django_node"]), transaction.atomic():
    outbox.Outbox.objects.create(task="none", args=[])
    assert end(told.enqueue(word="mail")).return_value[0] == "mail"
    assert end(add.get_result(end(parent.enqueue(5)).return_value)).return_value == 6
    assert end(count_rows.enqueue()).return_value == [1, 1]
    assert outbox.Outbox.objects.count() == 1
    transaction.set_rollback(True)
"""
    )


def test_neither_a_sleep_nor_a_broken_receiver_is_a_failure(shop: Run) -> None:
    shop(
        """
from hustings.integrations.django import signals
seen = []
def receive(task_result, **_):
    seen.append(task_result.status)
    raise KeyError
signals.task_finished.connect(receive)
with hs.testing.inline(tasks=["hustings.integrations.django_node"]) as cluster:
    result = nap.enqueue()
    cluster.wait_idle()
    assert (end(result).status, result.errors, seen) == ("SUCCESSFUL", [], ["SUCCESSFUL"]), seen
"""
    )


@pytest.mark.slow
def test_options_that_no_task_has_are_refused_with_their_place(shop: Run) -> None:
    said = shop(
        """
from hustings.integrations.django import HustingsBackend
try:
    HustingsBackend("default", {"OPTIONS": {"retry": 3}})
except ValueError as error:
    print(error)
"""
    )
    assert said.startswith("TASKS['default']['OPTIONS']: task: unknown option 'retry'")


@pytest.mark.slow
def test_a_node_that_never_began_a_task_is_not_among_its_workers(shop: Run) -> None:
    script = """
from hustings.integrations.django import read_history
steps = ["accepted 0 -", "assigned 1 a", "stolen 2 b", "not_loaded 2 b", "assigned 3 c"]
steps += ["failed 3 c", "assigned 4 d", "handed_back 4 d", "assigned 5 e"]
history = [
    {"at_ms": 1000, "kind": kind, "attempt": int(attempt), "node_name": node}
    for kind, attempt, node in map(str.split, steps)
]
print(read_history(history)["worker_ids"])
"""
    assert shop(script) == "['c', 'e']\n"
