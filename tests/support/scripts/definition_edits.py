"""Prints each definition whose digest misses an edit, or changes without one."""

from hustings._serialization.caching.contents import Code, content_digest

IMPORTS = """
import collections, contextlib, dataclasses, enum, functools, typing
import numpy as np, pandas as pd, pydantic
"""
MODEL = "class V(pydantic.BaseModel):\n a1: int\n a2: int\n "
INNER = "class W(pydantic.BaseModel):\n a: int = $\n"
DEFINITIONS = [
    MODEL + "@pydantic.field_validator('a$')\n def f(cls, x): return x * 2",
    MODEL + "@pydantic.computed_field(alias='b$')\n def f(self) -> int: return 0",
    MODEL + "b: int = pydantic.Field(9, gt=$)",
    MODEL + "_b: int = $",
    "@pydantic.dataclasses.dataclass(config={'str_max_length': $})\nclass V:\n a: str",
    INNER + "class V(typing.TypedDict):\n w: list[W] | None",
    INNER + "class V(typing.TypedDict):\n w: 'list[W]'",
    INNER + "@dataclasses.dataclass\nclass V:\n w: 'W | V'",
    "class V:\n a: typing.Annotated[int, lambda: $]",
    "@dataclasses.dataclass\nclass V:\n a: int = dataclasses.field(default_factory=lambda: $)",
    "class V(enum.Enum):\n A = $\n def __init__(self, x): self._value_, self._mass = 0, x",
    "class V(typing.NamedTuple):\n a: int = $",
    "V = collections.namedtuple('V', 'a$')",
    "@functools.singledispatch\ndef V(x): pass\nV.register(int, lambda x: $)",
    "@functools.cache\ndef V(): return V.k\nV.k = $",
    "@contextlib.contextmanager\ndef V(): yield $",
    "V = np.vectorize(lambda x: $)",
    "class V:\n @staticmethod\n def f(): return $",
    "class V:\n class W:\n  x = $",
    "V = pd.DataFrame({'a': [1]})\nV.attrs['k'] = $",
    "V = pd.date_range('2020', periods=1, freq='$h')",
    "K = $\ndef V(): return globals()['K']",
]


def digest_of(definition, number):
    exec(IMPORTS + definition.replace("$", number), globals())
    return content_digest(globals()["V"], Code.WHOLE)


if __name__ == "__main__":
    for definition in DEFINITIONS:
        first, edited, restored = (digest_of(definition, number) for number in "121")
        if first == edited or first != restored:
            print(definition)
