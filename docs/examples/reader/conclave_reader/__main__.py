"""Reads Conclave's files without Conclave: an example that was written from the specification."""

import argparse
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path

from .audit import Expected, verify_history, verify_receipt
from .backup import read_backup
from .chain import AuditKey
from .ciphertext import CIPHERTEXT_BYTES_MAX, Context, decrypt
from .encoding import format_time, read_file
from .errors import ReaderError, UnsupportedError, located, require
from .journal import find_misnamed_objects
from .keyring import Keyring
from .shares import combine_generations, read_share

EXIT_REFUSED = 1
EXIT_UNSUPPORTED = 3  # argparse uses 2


def main(argv: Sequence[str] | None = None) -> int:
    arguments = _build_parser().parse_args(argv)
    try:
        arguments.run(arguments)
    except ReaderError as error:
        print(f"error: {error}", file=sys.stderr)
        return EXIT_UNSUPPORTED if isinstance(error, UnsupportedError) else EXIT_REFUSED
    except OSError as error:
        reason = f"{error.filename}: {error.strerror}" if error.filename else error
        print(f"error: {reason}", file=sys.stderr)
        return EXIT_REFUSED
    return 0


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m conclave_reader", description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    command = commands.add_parser("decrypt", help="decrypt a file to standard output, with shares and a backup")
    command.set_defaults(run=_run_decrypt)
    command.add_argument("file", type=Path, help="the output of conclave encrypt")
    command.add_argument("--repository", type=Path, required=True, metavar="DIRECTORY", help="the backup repository")
    command.add_argument("--backup", metavar="ID", help="by default, the newest backup of the latest history")
    command.add_argument(
        "--share-file", type=Path, action="append", required=True, metavar="FILE", help="an operator share; repeat it"
    )
    command.add_argument(
        "--context", action="append", default=[], metavar="NAME=VALUE", help="a pair of the context; repeat it"
    )

    audit_key_help = "the key from conclave operator init; never take it from the file that you verify"
    command = commands.add_parser("verify-export", help="verify one or more exports of the audit log")
    command.set_defaults(run=_run_verify_export)
    command.add_argument("files", type=Path, nargs="+", metavar="file", help="the exports, oldest first")
    command.add_argument("--audit-key", required=True, help=audit_key_help)
    command.add_argument(
        "--expect", type=_parse_expected, metavar="SIZE:HASH", help="the size and the root from an earlier verification"
    )

    command = commands.add_parser("verify-receipt", help="verify the receipt for the erasure of a key")
    command.set_defaults(run=_run_verify_receipt)
    command.add_argument("file", type=Path, help="the receipt")
    command.add_argument("--audit-key", required=True, help=audit_key_help)
    command.add_argument("--key", required=True, help="the id or the ARN of the erased key")
    return parser


def _run_decrypt(arguments: argparse.Namespace) -> None:
    context = _parse_context(arguments.context)
    with located(arguments.file):
        data = read_file(arguments.file, CIPHERTEXT_BYTES_MAX)
    operator_keys = combine_generations([read_share(path) for path in arguments.share_file])
    for path in find_misnamed_objects(arguments.repository / "keys"):
        print(f"warning: {path} is misnamed, and may be a lost part of the journal", file=sys.stderr)
    backup = read_backup(arguments.repository, operator_keys, arguments.backup)
    print(f"verified backup {backup.id}, with changes up to log index {backup.replay.log_index}", file=sys.stderr)
    if generation := backup.replay.missing_generation:
        print(f"warning: the later changes also need the shares of generation {generation}", file=sys.stderr)
    keyring = Keyring(operator_keys, backup.records)
    with located(arguments.file):
        plaintext = decrypt(data, context, keyring)
    sys.stdout.buffer.write(plaintext)
    sys.stdout.buffer.flush()


def _run_verify_export(arguments: argparse.Namespace) -> None:
    history = verify_history(arguments.files, AuditKey(arguments.audit_key), arguments.expect)
    checkpoint = history.checkpoint
    entries = f"{checkpoint.size - history.first} entries of {history.origin}"
    print(f"verified {entries}, from entry {history.first} up to {format_time(checkpoint.time_ms)}")
    print(f"size: {checkpoint.size}")
    print(f"root: {checkpoint.root.hex()}")
    print(f"head: {checkpoint.head.hex()}")


def _run_verify_receipt(arguments: argparse.Namespace) -> None:
    audit_key = AuditKey(arguments.audit_key)
    with located(arguments.file), arguments.file.open("rb") as file:
        erasure = verify_receipt(file, audit_key, arguments.key)
    destroyed = format_time(erasure.destroyed_ms)
    erased = format_time(erasure.erased_ms)
    print(f"verified the erasure of {erasure.key_arn}, in entry {erasure.index} of {audit_key.origin}")
    print(f"destroyed: {destroyed}")
    print(f"erased: {erased}")
    print(f"members checked: {erasure.members}")
    print(f"copies that the cluster cannot rule out: {erasure.outside}")
    if erasure.key_store_objects is not None:
        print(f"objects in the key store: {erasure.key_store_objects}")


def _parse_expected(text: str) -> Expected:
    match = re.fullmatch("([0-9]{1,20}):([0-9a-f]{64})", text)
    if not match:
        raise argparse.ArgumentTypeError("expected a number, a colon and 64 lower-case hex digits")
    return Expected(int(match[1]), bytes.fromhex(match[2]))


def _parse_context(pairs: Sequence[str]) -> Context:
    context: dict[bytes, bytes] = {}
    for pair in pairs:
        name, separator, value = os.fsencode(pair).partition(b"=")
        require(separator == b"=", f"--context needs the form NAME=VALUE, but got {pair!r}")
        require(name not in context, f"--context repeats the name in {pair!r}")
        context[name] = value
    return context


if __name__ == "__main__":
    sys.exit(main())
