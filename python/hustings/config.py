"""Knobs as frozen, keyword-only objects; names, defaults and bounds exist once, in the native
core."""

from __future__ import annotations

import json
import os
import re
import sys
import textwrap
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from . import _core
from ._base import ineffective
from ._base.json_text import parse_json
from ._base.random_failures import RandomFailures
from ._base.text_file import read_text
from .errors import ConfigError, did_you_mean

TOML_LIMIT_BYTES = 1 << 20
"""The largest configuration file that is read."""

_OF_PACKAGES = {"project", "build-system"}
"""Tables at the top of a ``pyproject.toml``, whose other tables are not ours either."""
_SWITCHES = ("speculate", "fair_shares")
_TEXTS = ("placement", "out_of_reach", "external_store")
_PREFIX = "HUSTINGS_"
_SETTINGS = (
    "CONFIG",
    "PROFILE",
    "STATE_DIR",
    "CONNECT",
    "LOG",
    "TLS",
    "TOKEN",
    "ALLOW_USERS",
    "MALLOC",
    "IMPORT_SCRIPT",
    "PLATFORM",
)
"""``HUSTINGS_*`` names that are no knobs: file, profile, where ``up`` keeps its state, whom
clients ask, what is logged, this end's certificate, a join token, further users, the allocator,
whether runners import the script, the system whose implementations are used."""
_INTERNAL = (
    "RUN_FOLDER",
    "JOB_CANCELLED",
    "SYS_PATH",
    "SCRIPT_PROCESS",
    "ALLOW_PICKLE",
    "PAYLOAD_LIMIT",
    "STREAM_LIMITS",
    "BLOCKED_LOOP",
    "NODE_PID",
    "STACK_SOCKET",
    "LOG_LEVELS",
    "NODE_NAME",
    "TASKS",
    "FOLDER",
    "THREADS",
    "GPUS",
    "INITIALIZER",
    "AHEAD",
    "HOOKS",
    "RELOADS",
    "TASK_DOOR",
    "TASK_NODE",
    "LAUNCHED",
)
"""Set by a node for its runners, or by a launcher for its nodes."""


class _Section:
    """Refuses unknown keyword arguments with the nearest name."""

    def __new__(cls, *args: object, **settings: object) -> Any:
        if args:
            raise ConfigError(f"{cls.__name__} takes keyword arguments only, got {args[0]!r}")
        known = [f.name for f in fields(cls)]  # type: ignore[arg-type]
        for name in settings:
            if name not in known:
                raise ConfigError(
                    f"{cls.__name__}: unknown setting {name!r}{did_you_mean(name, known)}"
                )
        return super().__new__(cls)


@dataclass(frozen=True, kw_only=True)
class ElectionConfig(_Section):
    """When a leader is suspected, who campaigns when, when a leader yields. ``None``: the
    profile's value."""

    heartbeat_s: float | None = None
    suspicion_min_s: float | None = None
    suspicion_max_s: float | None = None
    rank_delay_s: float | None = None
    poll_patience_s: float | None = None
    lease_s: float | None = None
    leadership_lease_s: float | None = None
    score_period_s: float | None = None
    score_tau_s: float | None = None
    handover_margin: float | None = None
    handover_floor: float | None = None
    handover_dwell_s: float | None = None
    handover_cooldown_s: float | None = None
    handover_doublings: int | None = None
    plain: bool | None = None


@dataclass(frozen=True, kw_only=True)
class ScoreWeights(_Section):
    """Weights of the score. They are normalised to a sum of 1, except in the classic formula.
    ``None``: the profile's value."""

    cpu: float | None = None
    memory: float | None = None
    uptime: float | None = None
    jitter: float | None = None
    classic: bool | None = None


@dataclass(frozen=True, kw_only=True)
class StealPolicy(_Section):
    """Who may take work from whom. ``None``: the profile's value."""

    reach: float | None = None
    cooldown_s: float | None = None
    cpu_floor: float | None = None
    batch: int | None = None
    per_task: int | None = None
    profit: float | None = None
    random_victim: bool | None = None


@dataclass(frozen=True, kw_only=True)
class Limits(_Section):
    """Bounds on everything. ``None``: the profile's value."""

    queued_tasks: int | None = None
    queued_bytes: int | None = None
    payload_bytes: int | None = None
    blob_bytes: int | None = None
    blobs_bytes: int | None = None
    function_bytes: int | None = None
    functions: int | None = None
    message_bytes: int | None = None
    outcomes: int | None = None
    outcome_bytes: int | None = None
    outcome_ttl_s: float | None = None
    id_memory_s: float | None = None
    remembered_ids: int | None = None
    failures: int | None = None
    failure_bytes: int | None = None
    failure_ttl_s: float | None = None
    journal_bytes: int | None = None
    cleanup_grace_s: float | None = None
    lifetime_s: float | None = None
    longest_timeout_s: float | None = None
    argument_bytes: int | None = None
    events: int | None = None
    node_queue: int | None = None
    waiting_parents: int | None = None
    blocked_loop_s: float | None = None
    crash_budget: int | None = None
    ready_runners: int | None = None
    max_tasks_per_runner: int | None = None
    runner_memory: int | None = None
    worker_lease_s: float | None = None
    members: int | None = None
    sessions: int | None = None
    task_output_bytes: int | None = None
    stream_items: int | None = None
    stream_bytes: int | None = None
    stream_idle_s: float | None = None
    feature_level: int | None = None
    log_entries: int | None = None
    log_bytes: int | None = None
    copies_ratio: float | None = None
    worker_patience_s: float | None = None
    disk_timeout_s: float | None = None
    fixed_ttl: bool | None = None
    unread_ttl_s: float | None = None
    dropped_bytes: int | None = None
    cache_bytes: int | None = None
    shared_cores: int | None = None
    shared_data_dir: bool | None = None


_SECTIONS: dict[str, type[_Section]] = {
    "election": ElectionConfig,
    "score": ScoreWeights,
    "steal": StealPolicy,
    "limits": Limits,
}


@dataclass(frozen=True, kw_only=True)
class Config(_Section):
    """All settings, resolved and checked. An argument wins over ``HUSTINGS_*``, that over the TOML
    file, and that over the profile.

    Environment: ``HUSTINGS_ELECTION__HEARTBEAT_S=0.05``. File: ``HUSTINGS_CONFIG=hustings.toml``,
    with the sections at the top or below ``[tool.hustings]``. After construction every field holds
    its value. ``faults`` makes a ``Node``, a local cluster or a simulation fail at random.

    A setting that differs from the profile and has no effect causes a ``HustingsWarning``.
    """

    profile: str | None = None
    election: ElectionConfig = field(default_factory=ElectionConfig)
    score: ScoreWeights = field(default_factory=ScoreWeights)
    steal: StealPolicy = field(default_factory=StealPolicy)
    placement: str | None = None
    """Who gets a waiting task: ``"auto"``, ``"window"``, ``"random"``, ``"p2c"`` or ``"lpt"``."""
    assign_reach: float | None = None
    """How far the leader may assign."""
    out_of_reach: str | None = None
    """A task that only nodes beyond that could run: ``"wait"``, or ``"relay"`` it along a chain of
    members, each in reach of the next."""
    speculate: bool | None = None
    """Whether attempts of idempotent tasks that take too long get a copy elsewhere."""
    distances: Mapping[tuple[str, str], float] | None = None
    """Distances by names of nodes, where their positions do not say them; both ways unless both
    are given. All nodes of a cluster should be given the same."""
    limits: Limits = field(default_factory=Limits)
    faults: RandomFailures | None = None
    external_store: str | os.PathLike[str] | None = None
    """A shared folder or ``s3://BUCKET/PREFIX`` that keeps large values in place of the voters."""
    fair_shares: bool | None = None
    """Whether clients with waiting tasks get equal shares of the slots' time, within a priority."""

    def __post_init__(self) -> None:
        """Resolves every knob; raises ``ConfigError``."""
        if self.faults is not None and not isinstance(self.faults, RandomFailures):
            raise ConfigError(f"faults={self.faults!r}: give a RandomFailures(...)")
        path = os.environ.get(_PREFIX + "CONFIG")
        from_file = read_toml(Path(path)) if path else {}
        from_environment = _overrides_from_environment()
        overrides = from_file | from_environment
        given = _given(self)
        inherited = overrides.pop("profile", None)
        profile = str(self.profile or inherited or "lan")
        for source in (x for x in (overrides, given) if x.get("external_store")):
            source["external_store"] = _store_url(str(source["external_store"]))
        try:
            resolved = _core.resolve_config(profile, {**overrides, **given})
        except ConfigError as error:
            name = str(error).partition(":")[0]
            if name in given or name not in overrides:
                raise
            if name in from_environment:
                raise ConfigError(f"environment variable {_variable(name)}: {error}") from None
            raise ConfigError(f"{path}: {error}") from None
        own = vars(self)  # the class is frozen
        own.update(profile=profile, _resolved=dict(resolved))
        own.update({name: str(resolved[name]) for name in _TEXTS})
        own["assign_reach"] = float(resolved["assign_reach"])
        own.update({name: bool(resolved[name]) for name in _SWITCHES})
        own["distances"] = distances_from_text(str(resolved["distances"]))
        own.update({name: _section(cls, name, resolved) for name, cls in _SECTIONS.items()})
        defaults = _core.resolve_config(profile, {})
        changed = {name for name, value in resolved.items() if value != defaults[name]}
        ineffective.warn(changed, *ineffective.switched_off(resolved))
        # The environment and the file are for the whole process, so they need not fit each use.
        faults = {"faults"} if self.faults else set()
        own["_arguments"] = changed & given.keys() | faults

    def _warn_unused(self, *rules: ineffective.Rule, has_score_fn: bool = False) -> None:
        """Warn of the arguments that have no effect where this configuration is used."""
        own = [ineffective.OWN_SCORE] if has_score_fn else []
        own += [ineffective.OWN_CLASSIC_SCORE] if has_score_fn and self.score.classic else []
        given = self.__dict__.get("_arguments", set()) | ({"score_fn"} if has_score_fn else set())
        own += [ineffective.PLAIN_OWN_SCORE] if self.election.plain else []
        ineffective.warn(given, *rules, *own)

    def _with(self, settings: Mapping[str, Any]) -> Config:
        """Return a copy with other values of these settings, given by their full names."""
        changes: dict[str, Any] = {}
        for name, value in settings.items():
            section, _, setting = name.partition(".")
            if name == "profile":
                raise ConfigError('profile: give whole configurations, {"config": [Config(...)]}')
            if name not in _knob_names():
                raise ConfigError(f"{name!r} is no setting{did_you_mean(name, _knob_names())}")
            old = changes.get(section, getattr(self, section))
            changes[section] = replace(old, **{setting: value}) if setting else value
        copy = replace(self, **changes)
        # What came from the environment or the file does not become an argument by being copied.
        old, new = self.resolved(), copy.resolved()
        kept = {name for name in old if old[name] == new[name]}
        copy.__dict__["_arguments"] -= kept - self.__dict__.get("_arguments", set())
        return copy

    def resolved(self) -> dict[str, float | str]:
        """Every setting by its full name, as the core takes it."""
        return dict(self.__dict__["_resolved"])

    @classmethod
    def lan(cls, **settings: Any) -> Config:
        """The default: a local network."""
        return cls(profile="lan", **settings)

    @classmethod
    def lan_fast(cls, **settings: Any) -> Config:
        """A quiet local network: suspicion after 80 ms."""
        return cls(profile="lan_fast", **settings)

    @classmethod
    def wan(cls, **settings: Any) -> Config:
        """Nodes tens of milliseconds apart."""
        return cls(profile="wan", **settings)

    @classmethod
    def ci(cls, **settings: Any) -> Config:
        """Busy shared machines: slower to suspect."""
        return cls(profile="ci", **settings)

    @classmethod
    def raft(cls, **settings: Any) -> Config:
        """Raft as in its paper, to compare with: a heartbeat every 50 ms and a random election
        timeout of 150 to 300 ms. No ranks, no poll, no handover by score."""
        return cls(profile="raft", **settings)

    @classmethod
    def classic(cls, **settings: Any) -> Config:
        """The classic score, ``0.5 * idle percent + 0.3 * free GB + 0.2 * minutes up + jitter``:
        the highest leads, tasks go to random nodes, and an idle node steals one every 5 s."""
        return cls(profile="classic", **settings)


def _given(config: Config) -> dict[str, float | bool | str]:
    """The knobs given as arguments, by full name."""
    given: dict[str, float | bool | str] = {}
    for section, cls in _SECTIONS.items():
        value = getattr(config, section)
        if not isinstance(value, cls):
            raise ConfigError(f"{section}={value!r}: give a {cls.__name__}(...)")
        for f in fields(cls):  # type: ignore[arg-type]
            knob = getattr(value, f.name)
            if knob is not None:
                given[f"{section}.{f.name}"] = _checked(f"{section}.{f.name}", knob, str(f.type))
    for name in ("placement", "out_of_reach"):
        word = getattr(config, name)
        if word is not None:
            if not isinstance(word, str):
                raise ConfigError(f"{name}={word!r}: give the name of a policy")
            given[name] = word
    if config.external_store is not None:
        if not isinstance(config.external_store, (str, os.PathLike)):
            raise ConfigError("external_store: give the path of a folder, or s3://BUCKET/PREFIX")
        given["external_store"] = os.fsdecode(config.external_store)
    if config.distances is not None:
        given["distances"] = distances_to_text(config.distances)
    if config.assign_reach is not None:
        given["assign_reach"] = _checked("assign_reach", config.assign_reach, "float")
    for name in _SWITCHES:
        if (value := getattr(config, name)) is not None:
            given[name] = _checked(name, value, "bool")
    return given


def _store_url(text: str) -> str:
    """Return a folder as an absolute path, and other URLs as they are. Settings are text in UTF-8,
    so a folder with another name becomes a ``file:`` URL."""
    if "://" in (text := store_folder(text)):
        return text
    path = os.path.abspath(os.path.expanduser(text))
    return Path(path).as_uri() if re.search(r"[\ud800-\udfff]", path) else path


def store_folder(url: str) -> str:
    """Return the path of a ``file:`` URL, and any other store as it is."""
    if not url.startswith("file:///"):
        return url
    from ._platform.files import path_of_url

    return path_of_url(url)


def with_store(config: object, store: str | os.PathLike[str] | None) -> Config:
    """Join the arguments ``config`` and ``external_store`` of a node or a cluster."""
    if config is not None and not isinstance(config, Config):
        raise ConfigError(f"config={config!r}: give a hustings.Config")
    made = config or Config()
    return made if store is None else made._with({"external_store": store})


def _checked(name: str, value: object, kind: str) -> float | bool:
    is_flag = "bool" in kind
    if not isinstance(value, (int, float)) or isinstance(value, bool) != is_flag:
        raise ConfigError(f"{name}={value!r}: give {'True or False' if is_flag else 'a number'}")
    if kind.startswith("int") and value != int(value):
        raise ConfigError(f"{name}={value!r}: give a whole number")
    return value if is_flag else float(value)


def _section(cls: type[_Section], name: str, resolved: Mapping[str, float | str]) -> _Section:
    values: dict[str, object] = {}
    for f in fields(cls):  # type: ignore[arg-type]
        value = float(resolved[f"{name}.{f.name}"])
        kind = str(f.type)
        whole = kind.startswith("int")
        values[f.name] = bool(value) if kind.startswith("bool") else int(value) if whole else value
    made: _Section = cls(**values)
    return made


def _knob_names() -> list[str]:
    return [str(k["name"]) for k in _core.knobs()] + [*_TEXTS, "distances"]


def _variable(knob: str) -> str:
    """The environment variable of a knob."""
    return _PREFIX + knob.upper().replace(".", "__")


def _overrides_from_environment() -> dict[str, float | bool | str]:
    names = {_variable(name): name for name in _knob_names()}
    allowed = [*names, *(_PREFIX + s for s in _SETTINGS)]
    overrides: dict[str, float | bool | str] = {}
    for variable, text in sorted(os.environ.items()):
        if not variable.startswith(_PREFIX):
            continue
        word = variable[len(_PREFIX) :]
        if word == "PROFILE":
            overrides["profile"] = text
        elif word == "MALLOC" and text not in ("", "mimalloc", "system"):
            raise ConfigError(f"environment variable {variable}={text!r}: give mimalloc or system")
        elif variable in names:
            overrides[names[variable]] = _from_text(variable, names[variable], text)
        elif word not in _SETTINGS and word not in _INTERNAL and not _is_service_link(word, text):
            raise ConfigError(
                f"environment variable {variable}: unknown setting{did_you_mean(variable, allowed)}"
            )
    return overrides


def _is_service_link(word: str, text: str) -> bool:
    """Whether Kubernetes set ``HUSTINGS_<word>`` for a Service named ``hustings[-NAME]``."""
    # HUSTINGS_PORT with a plain number is somebody's attempt at a setting, and is still reported.
    if re.fullmatch(r"(\w+_)?PORT", word) and text.startswith(("tcp://", "udp://", "sctp://")):
        return True
    ending = r"SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?"
    return re.fullmatch(rf"(\w+_)?({ending})", word) is not None


def _from_text(variable: str, name: str, text: str) -> float | str:
    if name in _TEXTS:
        return text
    if name == "distances":
        return distances_from_json(text)
    if text in ("true", "false"):
        return float(text == "true")
    try:
        return float(text)
    except ValueError:
        raise ConfigError(f"environment variable {variable}={text!r}: give a number") from None


def read_toml(path: Path) -> dict[str, float | bool | str]:
    """The knobs in a TOML file by full name; raises ``ConfigError``."""
    if sys.version_info < (3, 11):
        raise ConfigError(
            f"{path}: reading TOML needs Python 3.11; use HUSTINGS_* variables instead"
        )
    import tomllib

    text = read_text(path, TOML_LIMIT_BYTES)
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise ConfigError(f"{path}: its values are nested too deeply") from None
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from error
    overrides: dict[str, float | bool | str] = {}
    known = [*_knob_names(), "profile"]
    for key, value in _own_tables(path, document).items():
        nested = value.items() if isinstance(value, dict) else [(None, value)]
        for inner, knob in nested:
            name = key if inner is None else f"{key}.{inner}"
            if name not in known:
                raise ConfigError(f"{path}: unknown setting {name!r}{did_you_mean(name, known)}")
            try:
                overrides[name] = _from_toml(name, knob)
            except ConfigError as error:
                raise ConfigError(f"{path}: {error}") from None
    return overrides


def _own_tables(path: Path, document: dict[str, Any]) -> dict[str, Any]:
    """What a document says of hustings: below ``[tool.hustings]``, or at its top, where tables of
    other tools may stand beside."""
    tools = document.pop("tool", {})
    table = tools.get("hustings") if isinstance(tools, dict) else tools
    if not isinstance(tools, dict) or not isinstance(table, (dict, type(None))):
        name = "tool.hustings" if isinstance(tools, dict) else "tool"
        raise ConfigError(
            f"{path}: {name} = {_shown(table)}: it must be a table, e.g. [tool.hustings.election]"
        )
    if table is not None or document.keys() & _OF_PACKAGES:
        return table or {}
    return document


def _from_toml(name: str, value: object) -> float | bool | str:
    if name == "distances":
        return distances_to_text(value)
    if not isinstance(value, (int, float, str)):
        raise ConfigError(f"{name} = {_shown(value)}: give a number or text")
    if isinstance(value, (bool, str)):
        return value
    try:
        return float(value)
    except OverflowError:
        raise ConfigError(f"{name} = {_shown(value)}: the number is too large") from None


def _shown(value: object) -> str:
    text = repr(value)
    return text if len(text) <= 60 else text[:50] + "..."


def print_knobs(profile: str | None, *, as_json: bool, width: int | None = None) -> None:
    """Every knob with its value, bounds and meaning: ``hustings config show``. Lines are wrapped to
    ``width``, that of a terminal."""
    values = Config(profile=profile).resolved()
    if as_json:
        print(json.dumps({k: v if v != float("inf") else "inf" for k, v in values.items()}))
        return
    rows = []
    for knob in _core.knobs():
        bounds = f"[{knob['min']:g}, {knob['max']:g}]"
        rows.append(
            (f"{knob['name']:32} {values[knob['name']]:<12g} {bounds:22}", str(knob["doc"]))
        )
    for head, meaning in rows:
        if width is None or all(len(a) + len(b) < width for a, b in rows):
            print(head, meaning)
        else:
            below = textwrap.wrap(meaning, width, initial_indent="    ", subsequent_indent="    ")
            print(*textwrap.wrap(head, width), *below, sep="\n")
    for name in _TEXTS:
        print(f"{name:32} {values[name] or 'none'}")


# --- distances between nodes by name --------------------------------------------------------------


def distances_to_text(value: object) -> str:
    """The text for the core. ``{("a", "b"): 3.0}``, or triples as in TOML: ``[["a", "b", 3]]``.

    A distance holds both ways unless both are given. Raises ``ConfigError``.
    """
    if isinstance(value, Mapping):
        triples = [(*_pair(key), distance) for key, distance in value.items()]
    elif isinstance(value, (list, tuple)):
        triples = [_triple(row) for row in value]
    else:
        raise ConfigError(f'distances={value!r}: give a mapping, e.g. {{("a", "b"): 3.0}}')
    return "".join(f"{a}\t{b}\t{_number(a, b, d)!r}\n" for a, b, d in triples)


def distances_from_json(text: str) -> str:
    """The text for the core out of ``[["a", "b", 3], ...]``, as the environment has it."""
    try:
        rows = parse_json(text)
    except ValueError as error:
        raise ConfigError(f'distances: {error}; give [["a", "b", 3], ...]') from None
    return distances_to_text(rows)


def distances_from_text(text: str) -> dict[tuple[str, str], float]:
    """The distances in a text of :func:`distances_to_text`."""
    rows = (line.split("\t") for line in text.splitlines() if line)
    return {(a, b): float(distance) for a, b, distance in rows}


def _pair(key: object) -> tuple[str, str]:
    if isinstance(key, tuple) and len(key) == 2:
        return _name(key[0]), _name(key[1])
    raise ConfigError(f'distances: {key!r}: a key is a pair of names, e.g. ("a", "b")')


def _triple(row: object) -> tuple[str, str, object]:
    if isinstance(row, (list, tuple)) and len(row) == 3:
        return _name(row[0]), _name(row[1]), row[2]
    raise ConfigError(f'distances: {row!r}: give name, name, distance, e.g. ["a", "b", 3]')


def _name(name: object) -> str:
    if isinstance(name, str) and name and "\t" not in name and "\n" not in name:
        return name
    raise ConfigError(f"distances: {name!r}: give the name of a node")


def _number(a: str, b: str, distance: object) -> float:
    if isinstance(distance, (int, float)) and not isinstance(distance, bool) and distance >= 0:
        return float(distance)
    raise ConfigError(f"distances: {a} to {b}: {distance!r} is not a number of at least 0")
