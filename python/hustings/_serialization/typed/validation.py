"""Checks and converts values with pydantic. Its import is slow, so it waits for the first use."""

from __future__ import annotations

import json
from typing import Any

from .sent import misfit


def as_data(value: Any) -> Any:
    """Return a URL, a path or the like as plain data; ``None`` if pydantic cannot."""
    import pydantic

    if hasattr(value, "get_secret_value"):
        return value.get_secret_value()
    try:
        return pydantic.TypeAdapter(Any).dump_python(value, mode="json", fallback=str)
    except ValueError:
        return None


class Validator:
    """Validates values of one annotation. It takes all if pydantic does not understand that."""

    def __init__(self, hint: Any) -> None:
        import pydantic

        self._validate, self._error = None, pydantic.ValidationError
        try:
            # A class that has a configuration of its own takes none, but a tuple of it does.
            adapter = pydantic.TypeAdapter(tuple[hint], config={"arbitrary_types_allowed": True})
            self.imports = _imports(adapter.core_schema, set())
            self._validate = adapter.validator.validate_python
            self._validate_json = adapter.validator.validate_json
        except Exception:
            self.imports = False

    def validate(self, value: Any, path: str) -> Any:
        """Return the value as pydantic converts it."""
        self.refuse_imports(path)
        if self._validate is None:
            return value
        try:
            return self._validate((value,), by_alias=False, by_name=True)[0]
        except self._error as error:
            errors = error.errors(include_input=False)
        if not isinstance(value, dict) and all(x["type"].endswith("_future") for x in errors):
            return value  # the time has passed while its task waited
        raise _refusal(errors[0], path)

    def validate_json(self, value: Any, path: str) -> Any:
        """Like ``validate``, by the rules for JSON, in which fields may have their aliases."""
        self.refuse_imports(path)
        try:
            text = json.dumps([value])
        except (TypeError, ValueError):
            return self.validate(value, path)
        try:
            return value if self._validate is None else self._validate_json(text, by_name=True)[0]
        except self._error as error:
            raise _refusal(error.errors(include_input=False)[0], path) from None

    def refuse_imports(self, path: str) -> None:
        """Raise if the data could name something to import."""
        if self.imports:
            raise misfit(f"{path} has an ImportString, which would let data choose what to import")


def _refusal(error: Any, path: str) -> Exception:
    steps = "".join(f"[{x}]" if type(x) is int else f".{x}" for x in error["loc"][1:])
    return misfit(f"{path}{steps} does not fit its annotation: {error['msg']}")


def _imports(schema: Any, seen: set[int]) -> bool:
    if not isinstance(schema, (dict, list, tuple)):
        return getattr(schema, "__name__", None) == "import_string"
    if id(schema) in seen:
        return False
    seen.add(id(schema))
    return any(_imports(x, seen) for x in (schema.values() if isinstance(schema, dict) else schema))
