"""A task sees the script's change of a module's table, or a warning names it: also texts in
pandas 3 with pyarrow, and polars."""

import sys
import tempfile
import warnings
from pathlib import Path

import hustings as hs

MODULE = """
import pandas, polars
CITIES = pandas.DataFrame({"name": ["oslo"]})
RATES = polars.DataFrame({"rate": [1]})
def city(): return CITIES["name"][0]
def rate(): return RATES["rate"][0]
"""

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "lookups.py").write_text(MODULE)
        sys.path.insert(0, folder)
        import lookups

        lookups.CITIES["name"] = lookups.CITIES["name"].str.upper()
        lookups.RATES = lookups.RATES * 7
        silent = []
        with hs.Cluster.local(1, slots=1) as cluster:
            for fn in (lookups.city, lookups.rate):
                with warnings.catch_warnings(record=True) as seen:
                    warnings.simplefilter("always")
                    got = cluster.submit(fn).result(timeout=40)
                if got != fn() and not any(
                    issubclass(x.category, hs.HustingsWarning) for x in seen
                ):
                    silent.append(f"{fn.__name__}() is {fn()!r} here and {got!r} in the task")
    assert not silent, f"without a warning, {'; '.join(silent)}"
