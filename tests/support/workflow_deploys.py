"""Deploys generated applications node by node under load, and judges their ledger."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import random
import time
import warnings
from collections import Counter, defaultdict
from pathlib import Path

import hustings as hs
import workflow_ledger as ledger
from harness import TASKS, eventually, whole
from processes import Group, Spec
from workflow_releases import (
    CHANGES,
    FIX,
    GATE,
    NEW,
    OLD,
    RELEASES,
    App,
    generate,
    interpret,
    signal_value,
    sources,
)

PATIENCE_S = 120
"""For the next order to come to rest. A paused one is replayed about twice a minute."""


@dataclasses.dataclass
class Order:
    app: App
    number: int
    future: hs.Future
    is_held: bool
    """It gets its gate's signal, and a resume, only when the present deploy has ended."""
    unsent: list
    """The ops whose signals it has not got; ``None`` stands for the gate."""
    has_new_signal: bool = False

    def has_outage(self):
        return self.future.done() and "OutageError" in repr(self.future.exception())

    def has_ended(self):
        return self.future.done() and not self.has_outage()


class Trial:
    """Three nodes, one application for each of the ``CHANGES``, and their orders."""

    def __init__(self, seed, folder, load):
        self.folder, self.load, self.rng = Path(folder), load, random.Random(seed)
        self.apps = [generate(seed * len(CHANGES) + x) for x in range(len(CHANGES))]
        self.allows_pickle = seed % 2 == 1
        self.orders, self.counts, self.wrong = [], Counter(), []
        self.ledger = self.folder / "ledger"
        self.ledger.mkdir(parents=True)
        for release in RELEASES:
            (self.folder / release).mkdir()
            for app in self.apps:
                for module, text in sources(app, release).items():
                    (self.folder / release / f"{module}.py").write_text(text)
        path = os.pathsep.join(filter(None, [str(TASKS), os.environ.get("PYTHONPATH")]))
        spec = Spec(
            self.folder,
            tasks=[app.module for app in self.apps],
            slots=1,
            profile="ci",  # a call fails if the only node that takes it is taken for dead
            cwd=self.folder / OLD,
            environment={"LEDGER": str(self.ledger), "PYTHONPATH": path},
            options=["--allow-pickle"] * self.allows_pickle,
        )
        self.group = Group(spec)

    def run(self):
        places = self.group.places
        with (
            self.group,
            hs.Cluster.connect(*places, timeout=60, allow_pickle=self.allows_pickle) as self.shop,
            # Without pickle, this sender needs no class of an application.
            hs.Cluster.connect(*places, timeout=60) as self.cluster,
        ):
            try:
                self._run_releases()
            except TimeoutError as error:
                self.wrong.append(str(error))
            for order in self.orders:
                self.wrong += [f"{_name(order)}: {text}" for text in self._judge(order)]
                if not order.future.done():
                    order.future.cancel(kill=True)

    def _run_releases(self):
        eventually(lambda: whole(self.cluster), 60)
        self._place(self.apps * 2, held_share=1)
        self._settle("at first", lambda x: x.future.done() or self._is(x, "waits for the signal"))
        self._deploy(NEW, self.apps)
        self._settle(
            "after the deploy",
            lambda x: x.has_ended() or (not x.app.is_compatible and self._is(x, "is paused")),
        )
        paused = [x for x in self.orders if not x.has_ended()]
        self._deploy(OLD, [app for app in self.apps if not app.passes_parameter])
        self._settle("after the rollback", lambda x: x.has_ended() or self._has_new_data(x))
        self.counts["continued by the rollback"] = sum(x.has_ended() for x in paused)
        self.counts["left for the fix"] = sum(not x.has_ended() for x in self.orders)
        self._deploy(FIX, self.apps)
        self._settle("after the fix", Order.has_ended)

    def _deploy(self, release, apps):
        for node in self.rng.sample(self.group.nodes, len(self.group.nodes)):
            self._place(self.rng.choices(apps, k=self.load))
            if any(x.spec.cwd.name == NEW for x in self.group):
                # Few children run on another node than their parent, where old code refuses them.
                self._place([app for app in apps if app.passes_parameter][:1] * 2 * self.load)
            self._serve()
            self._place(self.rng.choices(apps, k=self.load))
            node.terminate()
            if code := node.wait():
                self.wrong.append(f"{node.name} ended with {code}: {node.last_words()}")
            node.spec = dataclasses.replace(node.spec, cwd=self.folder / release)
            node.start()
            eventually(lambda: whole(self.cluster), 60)
        for order in self.orders:
            order.is_held = False

    def _place(self, apps, held_share=0.3):
        for app in apps:
            number = len(self.orders)
            (self.ledger / str(number)).touch()
            future = self.shop.submit(f"{app.module}.fulfil", number)
            unsent = [*(op for op in app.ops if op.kind == "signal"), None]
            self.orders.append(Order(app, number, future, self.rng.random() < held_share, unsent))
        self.shop.flush()

    def _serve(self):
        """Sends signals and resumes. All nodes run meanwhile, so one of them takes each signal."""
        releases = [node.spec.cwd.name for node in self.group]
        for order in self.orders:
            if order.has_outage() and not order.is_held:
                (order.future,) = self.shop.retry(order.future)
                self.counts["resumed"] += 1
            with contextlib.suppress(hs.TaskNotFoundError):  # it has failed, and will be resumed
                while order.unsent and not order.future.done():
                    op, release = order.unsent[0], self.rng.choice(releases)
                    if op is not None:
                        value = signal_value(op, order.number, release)
                        self.cluster.signal(order.future.task_id, f"signal{op.at}", value)
                        order.has_new_signal |= release != OLD
                    elif order.is_held:
                        break
                    else:
                        self.cluster.signal(order.future.task_id, GATE)
                    del order.unsent[0]

    def _settle(self, when, is_at_rest):
        end, waiting = time.monotonic() + PATIENCE_S, list(self.orders)
        while waiting:
            self._serve()
            while waiting and is_at_rest(waiting[0]):
                del waiting[0]
                end = time.monotonic() + PATIENCE_S
            if waiting and time.monotonic() > end:
                stuck = [f"{_name(x)}: {x.future.why()}" for x in waiting if not is_at_rest(x)]
                raise TimeoutError("\n".join([f"{when}, these orders do not go on:", *stuck]))
            time.sleep(0.05)

    def _is(self, order, words):
        return words in str(self.cluster.why(order.future.task_id))

    def _has_new_data(self, order):
        effects = ledger.read(self.ledger, order.number)
        return order.has_new_signal or any(x.release != OLD for x in effects)

    def _judge(self, order):
        effects, keys = ledger.read(self.ledger, order.number), defaultdict(set)
        for effect in effects:
            keys[effect.name].add(effect.key)
        self.counts["orders"] += 1
        self.counts["under two releases"] += len({x.release for x in effects}) > 1
        yield from (f"{name} has {len(x)} keys" for name, x in keys.items() if len(x) > 1)
        if len({x.key for x in effects}) < len(keys):
            yield "two effects have the same key"
        if not order.has_ended():
            return
        if error := order.future.exception():
            yield f"it has failed: {error!r}"
            return
        result, patches = order.future.result()
        expected, names = interpret(order.app, order.number, patches)
        if result != expected:
            yield f"the result is {result!r}, not {expected!r}"
        if keys.keys() != names:
            yield f"the effects are {sorted(keys)}, not {sorted(names)}"


def _name(order):
    return f"order {order.number} of {order.app.module}"


def deploy_under_load(seed, folder, load=5):
    """Deploys, rolls back and fixes. ``load``: orders that begin at once, twice for each restart.
    Returns what is wrong, and counts of what has happened."""
    trial = Trial(seed, folder, load)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*it is paused until a node has code")
        trial.run()
    return trial.wrong, trial.counts
