"""The facts of the proto files.

Programs use the names and the numbers of the public API. Only the numbers of the other protos reach disks and peers,
so a field or an enum value there may be renamed, or be removed if its number is reserved.
"""

import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from google.protobuf import descriptor_pb2 as pb

from compatibility.surface.facts import Facts, compare_facts
from lib.harness import processes

PUBLIC_PACKAGE = "conclave.v1"
RESERVED = "reserved"
# Longer reserved ranges, such as `100 to max`, are frozen only up to this length.
RESERVED_RANGE_MAX = 1_000


def read_protos(root: Path) -> Facts:
    """Compiles all proto files below `root`."""
    files = sorted(str(path.relative_to(root)) for path in root.rglob("*.proto"))
    with tempfile.TemporaryDirectory() as folder:
        out = Path(folder) / "descriptors"
        processes.check_output([sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-o{out}", *files], root)
        descriptors = pb.FileDescriptorSet.FromString(out.read_bytes())
    facts: Facts = {}
    for file in descriptors.file:
        for service in file.service:
            facts[f"{file.package}.{service.name}"] = "service"
            for method in service.method:
                request = "stream " * method.client_streaming + method.input_type[1:]
                response = "stream " * method.server_streaming + method.output_type[1:]
                facts[f"{file.package}.{service.name}/{method.name}"] = f"rpc ({request}) returns ({response})"
        _add_types(facts, file.package, file.message_type, file.enum_type)
    return facts


def compare_protos(released: Facts, current: Facts) -> list[str]:
    """A field or an enum value is a fact `TYPE #NUMBER = NAME: SHAPE`."""
    places = {_qualified_name(fact, value): fact for fact, value in current.items() if _is_member(fact, value)}
    breaks = []
    for fact, value in sorted(released.items()):
        if _is_member(fact, value):
            name = _qualified_name(fact, value)
            if places.get(name, fact) != fact:
                breaks.append(f"{name} is renumbered from {fact.split()[1]} to {places[name].split()[1]}")
                continue
            if not _is_public(fact) and _has_same_encoding(value, current.get(fact, "")):
                continue
        breaks += compare_facts({fact: value}, current)
    return breaks


def kms_methods(facts: Facts) -> list[str]:
    prefix = f"{PUBLIC_PACKAGE}.Kms/"
    return [fact.removeprefix(prefix) for fact in facts if fact.startswith(prefix)]


def _add_types(
    facts: Facts, scope: str, messages: Iterable[pb.DescriptorProto], enums: Iterable[pb.EnumDescriptorProto]
) -> None:
    for enum in enums:
        name = f"{scope}.{enum.name}"
        facts[name] = "enum"
        facts.update({f"{name} #{value.number}": f"{value.name}: value" for value in enum.value})
        for values in enum.reserved_range:
            _add_reserved(facts, name, range(values.start, values.end + 1))
    for message in messages:
        name = f"{scope}.{message.name}"
        if message.options.map_entry:
            continue
        facts[name] = "message"
        for field in message.field:
            facts[f"{name} #{field.number}"] = f"{field.name}: {_shape(name, message, field)}"
        for numbers in message.reserved_range:
            _add_reserved(facts, name, range(numbers.start, numbers.end))
        _add_types(facts, name, message.nested_type, message.enum_type)


def _add_reserved(facts: Facts, name: str, numbers: range) -> None:
    facts.update({f"{name} #{number}": RESERVED for number in numbers[:RESERVED_RANGE_MAX]})


def _shape(name: str, message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> str:
    entries = {f".{name}.{nested.name}": nested for nested in message.nested_type if nested.options.map_entry}
    shape = _type(field)
    if field.type_name in entries:
        shape = f"map<{', '.join(map(_type, entries[field.type_name].field))}>"
    elif field.label == field.LABEL_REPEATED:
        shape = f"repeated {shape}"
    elif field.proto3_optional:
        shape = f"optional {shape}"
    elif field.HasField("oneof_index"):
        shape = f"{shape} in oneof {message.oneof_decl[field.oneof_index].name}"
    # The AWS API takes its field names from the JSON names.
    return f"{shape}, JSON {field.json_name}" if _is_public(name) else shape


def _type(field: pb.FieldDescriptorProto) -> str:
    return field.type_name[1:] or pb.FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()


def _is_public(fact: str) -> bool:
    return fact.startswith(f"{PUBLIC_PACKAGE}.")


def _is_member(fact: str, value: str) -> bool:
    return " #" in fact and value != RESERVED


def _qualified_name(fact: str, value: str) -> str:
    return f"{fact.split()[0]}.{value.partition(':')[0]}"


def _has_same_encoding(released: str, current: str) -> bool:
    return current == RESERVED or current.partition(":")[2] == released.partition(":")[2]
