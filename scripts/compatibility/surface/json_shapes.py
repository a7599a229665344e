"""The facts of JSON output: `STEP: PATH = TYPE`, with `[]` for all items of a list."""

from collections.abc import Iterator

from compatibility.surface.facts import Facts, compare_facts
from lib.harness.client import Json

NULL = "null"
TYPES = {
    dict: "object",
    list: "array",
    str: "string",
    int: "integer",
    float: "float",
    bool: "boolean",
    type(None): NULL,
}


def read_shape(step: str, value: Json) -> Facts:
    """A path has the type `null` only if no item of the enclosing lists has a value there."""
    types: dict[str, set[str]] = {}
    for path, kind in _walk("$", value):
        types.setdefault(path, set()).add(kind)
    return {f"{step}: {path}": " or ".join(sorted(kinds - {NULL})) or NULL for path, kinds in types.items()}


def compare_shapes(released: Facts, current: Facts) -> list[str]:
    """Reports a missing object or step once, and not again for each field inside."""
    missing = released.keys() - current.keys()
    outermost = {name: kind for name, kind in released.items() if _parent(name) not in missing}
    # The release has not shown the type of a null field, so only the field's presence is frozen.
    return compare_facts(outermost, current, lambda before, now: before in (NULL, now))


def _parent(name: str) -> str:
    return name.removesuffix("[]") if name.endswith("[]") else name.rpartition(".")[0]


def _walk(path: str, value: Json) -> Iterator[tuple[str, str]]:
    yield path, TYPES[type(value)]
    if isinstance(value, dict):
        for name, field in value.items():
            yield from _walk(f"{path}.{name}", field)
    elif isinstance(value, list):
        for item in value:
            yield from _walk(f"{path}[]", item)
