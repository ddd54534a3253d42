"""Everything a program could be written against: Python names and parameters, commands and flags,
knobs, the wire.

    python api_snapshot.py CHECKOUT > snapshot.json     what this installation offers
    python api_snapshot.py CHECKOUT --against OLD.json  what OLD offered and this one does not; then
                                                        it exits with 1

The comparison allows what the first column of the table "Removed" in CHECKOUT/CHANGELOG.md names:
``hs.Class``, ``hs.Class.method(parameter=)``, ``hustings command --flag``, ``group.setting`` or
``Message#number``. A name includes its members.
"""

import contextlib
import importlib
import inspect
import io
import json
import os
import pathlib
import re
import runpy
import subprocess
import sys
import tempfile


def parameters(what):
    try:
        signature = inspect.signature(what)
    except (TypeError, ValueError):
        return None
    return [
        f"{p.kind.name}:{p.name}:{'optional' if p.default is not p.empty else 'required'}"
        for p in signature.parameters.values()
    ]


def python_names():
    hs = importlib.import_module("hustings")
    found = {}

    def look(path, what, depth):
        if inspect.ismodule(what):
            for name in getattr(what, "__all__", None) or [
                n
                for n, v in vars(what).items()
                if not n.startswith("_") and getattr(v, "__module__", "").startswith("hustings")
            ]:
                look(f"{path}.{name}", getattr(what, name), depth + 1)
        elif inspect.isclass(what):
            found[path] = parameters(what)
            for name in dir(what):
                if name.startswith("_") and name not in (
                    "__aenter__",
                    "__enter__",
                    "__await__",
                    "__iter__",
                    "__aiter__",
                    "__len__",
                    "__getitem__",
                    "__call__",
                ):
                    continue
                if any(
                    name in vars(base)
                    for base in what.__mro__
                    if base.__module__.startswith("hustings")
                ):
                    member = inspect.getattr_static(what, name)
                    member = getattr(member, "__func__", member)
                    found[f"{path}.{name}"] = parameters(member) if callable(member) else None
            for name in getattr(what, "__dataclass_fields__", ()):
                found[f"{path}.{name}"] = None
        else:
            found[path] = parameters(what) if callable(what) else None

    for name in hs.__all__:
        look(f"hustings.{name}", getattr(hs, name), 0)
    for module in (
        "hustings.integrations.joblib",
        "hustings.integrations.dask",
        "hustings.verdict",
    ):
        try:
            look(module, importlib.import_module(module), 0)
        except ImportError as error:
            found[module] = [f"cannot be imported: {error}"]
    found["hustings.Cluster"] = None  # made by its class methods
    return found


def help_of(words):
    """Return a command's help text, or None on failure. Runs in this process, for speed."""
    out, argv = io.StringIO(), sys.argv
    os.environ["COLUMNS"], sys.argv = "200", ["hustings", *words, "--help"]
    try:
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(io.StringIO()):
            runpy.run_module("hustings", run_name="__main__")
    except SystemExit as end:
        if end.code:
            return None
    finally:
        sys.argv = argv
    return out.getvalue()


def commands(names):
    """Flags of each command, as --help tells them; a command that it does not know is left out."""
    found, waiting = {}, sorted({"hustings", *names})
    while waiting:
        name = waiting.pop(0)
        if name in found or (text := help_of(name.split()[1:])) is None:
            continue
        if " COMMAND [OPTIONS]" in text:  # the overview, with the commands in groups
            groups = text.partition("\nOptions:")[0]
            waiting += [f"{name} {child}" for child in re.findall(r"^  ([\w-]+) ", groups, re.M)]
        elif re.search(r"\.\.\.$", text.split("\n\n")[0]):  # it has commands of its own
            below = text.split("positional arguments:")[1].split("\noptions:")[0]
            waiting += [
                f"{name} {child}" for child in re.findall(r"^ {4}([\w-]+)(?=\s|$)", below, re.M)
            ]
        found[name] = sorted(set(re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", text)))
    return found


def knobs():
    out = subprocess.run(
        [sys.executable, "-m", "hustings", "config", "show", "--json"],
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    shown = json.loads(out)
    rows = shown if isinstance(shown, list) else shown.get("knobs", shown)
    return sorted(
        r["name"] if isinstance(r, dict) and "name" in r else str(r)
        for r in (rows if isinstance(rows, list) else rows.keys())
    )


def wire(checkout):
    from google.protobuf import descriptor_pb2
    from grpc_tools import protoc

    root = pathlib.Path(checkout) / "proto"
    with tempfile.NamedTemporaryFile(suffix=".pb") as out:
        files = [str(p.relative_to(root)) for p in sorted(root.rglob("*.proto"))]
        assert protoc.main(["protoc", f"-I{root}", f"--descriptor_set_out={out.name}", *files]) == 0
        described = descriptor_pb2.FileDescriptorSet.FromString(pathlib.Path(out.name).read_bytes())
    found = {}

    def look(prefix, message):
        path = f"{prefix}.{message.name}"
        for f in message.field:
            found[f"{path}#{f.number}"] = f"{f.name} {f.type} {f.label} {f.type_name}"
        for nested in message.nested_type:
            look(path, nested)

    for file in described.file:
        for message in file.message_type:
            look(file.package, message)
        for enum in file.enum_type:
            found.update({f"{file.package}.{enum.name}#{v.number}": v.name for v in enum.value})
        for service in file.service:
            for m in service.method:
                asked = f"{m.input_type}{' stream' * m.client_streaming}"
                answered = f"{m.output_type}{' stream' * m.server_streaming}"
                found[f"{file.package}.{service.name}/{m.name}"] = f"{asked} -> {answered}"
    return found


def clients_see(wire):
    """Services for clients, and every message and enum that their calls can reach; nodes' own words
    may change."""

    reached, todo = (
        set(),
        [
            k.split("/")[0].removeprefix("hustings.v1.")
            for k in wire
            if "/" in k and "PeerService" not in k
        ],
    )
    while todo:
        name = todo.pop()
        if name in reached:
            continue
        reached.add(name)
        for key, what in wire.items():
            if key.split("#")[0].split("/")[0] == f"hustings.v1.{name}":
                todo += re.findall(r"\.hustings\.v1\.([\w.]+)", what)
    return reached


def missing(old, new):
    """Yield the name of all that a program for `old` would miss in `new`, and what became of it."""
    for path, was in old["python"].items():
        short = path.replace("hustings.", "hs.", 1)
        if path not in new["python"]:
            yield short, "is gone"
        elif was is not None and new["python"][path] is not None:
            now = {p.split(":")[1]: p.split(":") for p in new["python"][path]}
            flexible = any(p[0] == "VAR_KEYWORD" for p in now.values())
            for parameter in was:
                kind, name, _ = parameter.split(":")
                if kind.startswith("VAR_") or name in ("self", "cls"):
                    continue
                if name not in now and not flexible:
                    yield f"{short}({name}=)", "is gone"
                elif (
                    name in now
                    and kind == "POSITIONAL_OR_KEYWORD"
                    and now[name][0] == "KEYWORD_ONLY"
                ):
                    yield f"{short}({name}=)", "can no longer be given by position"
            known = {p.split(":")[1] for p in was}
            for name, (kind, _, need) in now.items():
                if name not in known and need == "required" and not kind.startswith("VAR_"):
                    yield f"{short}({name}=)", "is new and required"
    for command, flags in old["commands"].items():
        if command not in new["commands"]:
            yield command, "is gone"
            continue
        now = new["commands"][command]
        yield from ((f"{command} {flag}", "is gone") for flag in flags if flag not in now)
    yield from ((k, "is gone") for k in old["knobs"] if k not in new["knobs"])
    reached = clients_see(old["wire"])
    for key, was in old["wire"].items():
        short = key.removeprefix("hustings.v1.")
        if short.split("#")[0].split("/")[0] not in reached:
            continue
        if new["wire"].get(key) is None:
            yield short, f"({was}) is gone"
        elif new["wire"][key] != was:
            yield short, f"was '{was}', is '{new['wire'][key]}'"


def unannounced(gone, changelog):
    """Describe those of `gone` that the changelog does not name as removed."""
    tables = re.findall(r"^\| Removed \|.*\n((?:\|.*\n)+)", changelog, re.M)
    cells = [row.split("|")[1] for table in tables for row in table.splitlines()]
    removed = re.findall(r"`([^`]+)`", " ".join(cells))
    return [
        f"{name} {fate}"
        for name, fate in gone
        if not any(re.match(rf"{re.escape(x)}($|[.(# ])", name) for x in removed)
    ]


if __name__ == "__main__":
    checkout = sys.argv[1]
    old = (
        json.loads(pathlib.Path(sys.argv[sys.argv.index("--against") + 1]).read_text())
        if "--against" in sys.argv
        else None
    )
    offered = {
        "python": python_names(),
        "commands": commands(old["commands"] if old else ()),
        "knobs": knobs(),
        "wire": wire(checkout),
    }
    if old:
        changelog = pathlib.Path(checkout, "CHANGELOG.md").read_text()
        gone = unannounced(missing(old, offered), changelog)
        print("\n".join(gone[:40]))
        print(f"{len(gone)} things that a released program could use are gone or changed")
        sys.exit(bool(gone))
    json.dump(offered, sys.stdout, indent=0, sort_keys=True)
