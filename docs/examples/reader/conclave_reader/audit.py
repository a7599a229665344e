"""Verifies audit exports ("Verifying an export") and erasure receipts ("Receipt")."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from .chain import AuditKey, Chain, Checkpoint, Step, Tree, root_from_proof
from .crypto import sha256
from .errors import ReaderError, UnsupportedError, located, require
from .export_lines import (
    CHECKPOINT_LINE,
    ENTRY,
    ENTRY_LINE,
    EXPORT_HEADER,
    RECEIPT_HEADER,
    JsonObject,
    Scalar,
    check_shape,
    encode_message,
    read_lines,
)


@dataclass(frozen=True)
class Expected:
    """What the verifier knows from an earlier verification: the tree's root or the chain's hash at one size."""

    size: int
    hash: bytes


@dataclass(frozen=True)
class Export:
    """A verified export, or a history of them."""

    origin: str
    domain_id: str
    audit_key: str
    first: int
    checkpoint: Checkpoint


@dataclass(frozen=True)
class Erasure:
    """What a receipt states. `members`, `outside` and `key_store_objects` are lists with commas, as signed."""

    key_arn: str
    index: int
    destroyed_ms: int
    erased_ms: int
    members: str
    outside: str
    key_store_objects: str | None


def verify_history(paths: Sequence[Path], audit_key: AuditKey, expected: Expected | None = None) -> Export:
    """Verifies files of exports, oldest first. Only the last needs the audit key, because it contains the others."""
    exports: list[Export] = []
    for number, path in enumerate(paths, start=1):
        with located(path), path.open("rb") as file:
            key = audit_key if number == len(paths) else None
            exports.append(verify_export(file, key, exports[-1] if exports else None, expected))
    history = replace(exports[-1], first=exports[0].first)
    if history.first > 0:  # Anybody can cut off the beginning of an export.
        missing = f"entries 0 to {history.first - 1} are missing"
        has_start = expected is not None and expected.size == history.first
        require(has_start, f"{missing}; pass the earlier exports first, or --expect {history.first}:HASH")
    if expected:
        require(expected.size <= history.checkpoint.size, f"the log is shorter than {expected.size} entries")
    return history


def verify_export(
    file: BinaryIO, audit_key: AuditKey | None, previous: Export | None = None, expected: Expected | None = None
) -> Export:
    """Verifies the exports in one file. Without `audit_key`, they count only once a later export contains them."""
    lines = enumerate(read_lines(file), start=1)
    _, header = next(lines, (1, {}))
    export = _read_export(header, lines, previous, expected)
    first = export.first
    for number, header in lines:
        require("conclave_export" in header, f"line {number} follows the checkpoint, but begins no further export")
        with located(f"the export from line {number}"):
            export = _read_export(header, lines, export, expected)
    require(audit_key is None or export.audit_key == audit_key.text, "the export names another audit key")
    return replace(export, first=first)


def verify_receipt(file: BinaryIO, audit_key: AuditKey, key: str) -> Erasure:
    """Verifies that the receipt proves the erasure of `key`, which is a key id or an ARN."""
    lines = list(islice(read_lines(file), 4))
    require(len(lines) > 0 and "conclave_receipt" in lines[0], "this is not a receipt")
    check_shape(lines[0]["conclave_receipt"], Scalar.U32, "'conclave_receipt'")
    if lines[0]["conclave_receipt"] != 1:
        raise UnsupportedError("receipts of another format than 1")
    require(len(lines) == 3, "a receipt must have three lines")
    header, line, checkpoint_line = lines
    check_shape(header, RECEIPT_HEADER, "the header")
    checkpoint = _open_checkpoint(checkpoint_line, audit_key)
    step = _read_step(line)
    chain = Chain(step.index, bytes.fromhex(header["previous_hash"]))
    chain.append(step, bytes.fromhex(line["hash"]))
    root = root_from_proof(chain.head, step.index, checkpoint.size, [bytes.fromhex(node) for node in header["proof"]])
    require(root == checkpoint.root, "the proof does not lead to the checkpoint's root")
    return _read_erasure(line["entry"], step, key)


def _read_export(
    header: JsonObject, lines: Iterator[tuple[int, JsonObject]], previous: Export | None, expected: Expected | None
) -> Export:
    """Reads up to the next checkpoint, and checks it with the key in `header`, which the caller has yet to trust."""
    chain, tree = _read_start(header)
    audit_key = AuditKey(header["audit_key"])
    require(header["origin"] == audit_key.origin, "the origin of the export is not the name of the audit key")

    for number, line in lines:
        if previous and chain.size == previous.checkpoint.size:
            # The root is not enough: in an export without entries, it does not cover the head.
            is_same = (chain.head, tree.root()) == (previous.checkpoint.head, previous.checkpoint.root)
            require(is_same, "it does not continue the export before it, but has other entries")
        if expected and chain.size == expected.size:
            require(expected.hash in (chain.head, tree.root()), f"it has another hash at size {expected.size}")
        if "checkpoint" in line:
            break
        with located(f"line {number}"):
            chain.append(_read_step(line), bytes.fromhex(line["hash"]))
            tree.append(chain.head)
    else:
        raise ReaderError("the export ends without a checkpoint")

    checkpoint = _open_checkpoint(line, audit_key)
    require(checkpoint.size == chain.size, f"the checkpoint covers {checkpoint.size} entries, not {chain.size}")
    require(checkpoint.head == chain.head, "the chain of the entries does not end at the checkpoint's head")
    require(checkpoint.root == tree.root(), "the entries do not have the checkpoint's root")
    export = Export(header["origin"], header["domain_id"], audit_key.text, header["first"], checkpoint)
    if previous:
        require((export.origin, export.domain_id) == (previous.origin, previous.domain_id), "it has another domain")
        end = previous.checkpoint.size
        continues = export.first <= end <= checkpoint.size
        require(continues, f"it does not continue the export before it at entry {end}")
    return export


def _read_start(header: JsonObject) -> tuple[Chain, Tree]:
    require("conclave_export" in header, "this is not an audit export")
    check_shape(header["conclave_export"], Scalar.U32, "'conclave_export'")
    if header["conclave_export"] != 2:
        raise UnsupportedError("exports of another format than 2")
    check_shape(header, EXPORT_HEADER, "the header")
    first = header["first"]
    require(("start" in header) == (first > 0), "the header must have 'start' if, and only if, 'first' is above 0")
    if first == 0:
        return Chain(0, sha256(b"conclave/audit/genesis/v1", bytes.fromhex(header["domain_id"]))), Tree(0, [])
    frontier = [bytes.fromhex(node) for node in header["start"]["frontier"]]
    return Chain(first, bytes.fromhex(header["start"]["hash"])), Tree(first, frontier)


def _read_step(line: JsonObject) -> Step:
    check_shape(line, ENTRY_LINE, "the line of an entry")
    commitment = sha256(bytes.fromhex(line["salt"]), encode_message(line["entry"], ENTRY))
    require(commitment.hex() == line["commitment"], f"entry {line['index']} does not match its commitment")
    return Step(
        index=line["index"],
        time_ms=line["time_ms"],
        session=line["session"],
        sequence=line["sequence"],
        log_index=line["revision"]["log_index"],
        position=line["revision"]["position"],
        key=line["key"],
        commitment=commitment,
        ciphertext_sha256=bytes.fromhex(line["ciphertext_sha256"]),
    )


def _open_checkpoint(line: JsonObject, audit_key: AuditKey) -> Checkpoint:
    check_shape(line, CHECKPOINT_LINE, "the last line")
    return audit_key.open_checkpoint(line["checkpoint"])


def _read_erasure(entry: JsonObject, step: Step, key: str) -> Erasure:
    if entry["action"] != "EraseKey":
        raise UnsupportedError("receipts for anything but an erasure")
    is_erasure = entry["outcome"] == "success" and entry["principal"].startswith("node/")
    require(is_erasure, "the entry is not a successful EraseKey by a node")
    require(len(entry["resources"]) > 0, "the entry names no key")
    arn = entry["resources"][0]
    require(key == arn or arn.endswith(f":key/{key}"), f"the receipt is for another key, {arn}")
    parameters = {pair["name"]: pair["value"] for pair in entry["parameters"]}
    for name in ("DestroyedMs", "Members", "Outside"):
        require(name in parameters, f"the entry proves no erasure, because it lacks the parameter {name}")
        require(parameters[name] != "", f"the entry proves no erasure, because its parameter {name} is empty")
    require(re.fullmatch("[0-9]{1,20}", parameters["DestroyedMs"]) is not None, "DestroyedMs is not a number")
    return Erasure(
        key_arn=arn,
        index=step.index,
        destroyed_ms=int(parameters["DestroyedMs"]),
        erased_ms=step.time_ms,
        members=parameters["Members"],
        outside=parameters["Outside"],
        key_store_objects=parameters.get("KeyStoreObjects"),
    )
