"""Adds this Python's values to `digests-0262f728.json`. Run it with the package of that commit."""

import json
import sys
from importlib.metadata import version
from pathlib import Path

import digest_values as values
from hustings._runner.stored_steps.calls import of_step
from hustings._runner.workflow.arguments import Digester
from hustings._serialization.caching.contents import Code, content_digest
from hustings._serialization.capture import by_value, digest, layout
from hustings._serialization.state.values import Summary


def digests_of(value):
    step = of_step(len, (value,), {})
    found = [
        digest.call(len, digest.of_global("x", value), (value,), {}),
        layout.call_by_value((len, (value,), {}), {}, {}),
        by_value.ValueDigester().of(value),
        Digester().of(value),
        step.arguments,
        step.by_value,
        content_digest(value, Code.NAMED),
        (Summary(value).digest or 0).to_bytes(16, "big"),
    ]
    return " ".join(x[:4].hex() or "-" for x in found)


file = Path(__file__).with_name("digests-0262f728.json")
known = json.loads(file.read_text()) if file.exists() else {}
texts = [*values.STANDARD, *values.LIBRARIES, *values.LAMBDAS]
known[sys.implementation.cache_tag] = {
    "libraries": {x: version(x) for x in ("numpy", "pandas", "polars", "pyarrow", "pydantic")},
    "digests": {text: digests_of(values.evaluate(text)) for text in texts},
}
file.write_text(json.dumps(known, indent=1) + "\n")
