"""Finds arguments that another signature gives to other parameters."""

from __future__ import annotations

from collections.abc import Iterable


class _Signature:
    """The text of ``project.parameters_of``."""

    def __init__(self, text: str) -> None:
        words = [word for word in text[1:-1].split(", ") if word not in ("", "/")]
        self.names = {word for word in words if not word.startswith("*")}
        stars = [at for at, word in enumerate(words) if word.startswith("*")]
        self._positional = words[: min(stars, default=None)]

    def at(self, position: int) -> str:
        return self._positional[position] if position < len(self._positional) else "*args"

    def named(self, name: str) -> str:
        return name if name in self.names else "**kwargs"


def find_moved(former: str, present: str, positional: int, keywords: Iterable[str]) -> str:
    """Describe the first argument that would reach another parameter; empty if none would."""
    if former == present:
        return ""
    old, new = _Signature(former), _Signature(present)
    pairs = [(old.at(at), new.at(at)) for at in range(positional)]
    for then, now in [*pairs, *((old.named(name), new.named(name)) for name in keywords)]:
        is_renamed = then in old.names - new.names and now in new.names - old.names
        # A parameter that takes its name from `**kwargs` means the same.
        if then != now and not is_renamed and then != "**kwargs":
            return (
                f"the argument for {then} would reach {now}: the nodes have {former}, and this "
                f"code has {present}"
            )
    return ""
