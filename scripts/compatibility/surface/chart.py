"""The facts of the Helm chart's values, and the check of a release's values files against today's schema."""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import jsonschema
import yaml

from compatibility.surface.facts import Facts, compare_facts
from lib.harness.client import Json

# In a path, the name of any entry of a map.
ANY_NAME = "*"


def read_chart(chart: Path) -> Facts:
    """Each value of the schema with its types and choices, and whether a template has the value's name."""
    schema = _read_schema(chart)
    words = {word for file in (chart / "templates").iterdir() for word in re.findall(r"\.(\w+)", file.read_text())}
    facts: Facts = {}
    for path, value in _walk(schema, "", schema):
        types = value.get("type", "string" if "enum" in value else "any")
        facts[path] = " or ".join(sorted([types] if isinstance(types, str) else types))
        facts.update({f"{path} choice {choice}": "accepted" for choice in value.get("enum", [])})
        if path.rpartition(".")[2] in words:
            facts[f"{path} in a template"] = "used"
    return facts


def compare_chart(released: Facts, current: Facts) -> list[str]:
    """A value may take further types. A missing value is reported once, and not again for each fact inside."""
    missing = released.keys() - current.keys()
    inside = tuple(name + separator for name in missing for separator in (".", "[", " "))
    outermost = {name: value for name, value in released.items() if not name.startswith(inside)}
    return compare_facts(outermost, current, lambda before, now: set(before.split(" or ")) <= set(now.split(" or ")))


def check_values(chart: Path, released_defaults: Path, examples: Sequence[Path]) -> list[str]:
    """Validates each example as Helm does: over today's defaults, without and with a copy of the release's defaults."""
    validator = jsonschema.Draft7Validator(_read_schema(chart))
    defaults = _read_values(chart / "values.yaml")
    breaks = set()
    for base in (defaults, _merge(defaults, _read_values(released_defaults))):
        for example in examples:
            for error in validator.iter_errors(_merge(base, _read_values(example))):
                breaks.add(f"{example.name} is refused at {error.json_path}: {error.message}")
    return sorted(breaks)


def _read_schema(chart: Path) -> Json:
    return json.loads((chart / "values.schema.json").read_text())


def _read_values(file: Path) -> Json:
    return yaml.safe_load(file.read_text())


def _walk(root: Json, path: str, schema: Json) -> Iterator[tuple[str, Json]]:
    while "$ref" in schema:
        schema = root["definitions"][schema["$ref"].removeprefix("#/definitions/")]
    if path:
        yield path, schema
    children = dict(schema.get("properties", {}))
    if isinstance(schema.get("additionalProperties"), dict):
        children[ANY_NAME] = schema["additionalProperties"]
    for name, child in children.items():
        yield from _walk(root, f"{path}.{name}" if path else name, child)
    if "items" in schema:
        yield from _walk(root, f"{path}[]", schema["items"])


def _merge(base: Json, layer: Json) -> Json:
    """As in Helm, maps merge, and null removes a value."""
    if not isinstance(base, dict) or not isinstance(layer, dict):
        return layer
    merged = base | {name: _merge(base.get(name), value) for name, value in layer.items()}
    return {name: value for name, value in merged.items() if value is not None}
