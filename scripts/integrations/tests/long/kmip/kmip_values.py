"""No file, log or output has the value of a stored key or of an attribute, and a restore brings the values back."""

import os
import secrets
from base64 import b64encode, urlsafe_b64encode
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import ok, run, wait_for
from integrations.tests.kmip.agent import PARENT, add_library, start_kmip_agent
from integrations.tests.support.backup_store import wait_until_saved

NEEDS = ["pykmip"]
# The search is for pieces, so that a line break or a shortened field hides no value.
PIECE_BYTES = 12
# The audit log has the names of stored keys.
NAME = "a name that the search must find"
# Each kind of file that could hold a value. The search must have seen at least one of each.
KINDS = [
    "agent.log",
    "demo/**/log",
    "demo/**/*.snap",
    "backups/**/*.manifest",
    "backups/**/*.keys",
    "shipped/**/*",
    "output/audit.jsonl",
]


def main():
    add_library("pykmip")
    from integrations.tests.kmip.client import Client

    folder = Path.cwd()
    sections = f'[backup]\nto = "{folder}/backups"\n[[audit.files]]\nname = "files"\ndir = "{folder}/shipped"\n'
    cluster = Cluster("--snapshot-entries 20", sections + '[log]\nlevel = "info,conclave=trace"\n')
    principal = start_kmip_agent(cluster)
    run("conclave backup journal set follow")
    wait_until_saved(cluster)
    with Client() as client:
        values = use_stored_keys(client, principal)
        destroyed = client.register_secret(values["destroyed secret"], "destroyed")
        client.destroy(destroyed)
        before = read_objects(client)
    wait_until_saved(cluster)
    # No change follows, so the backup alone must bring everything back.
    backup = conclave("backup create --to manual")["id"]

    save_outputs(before)
    wait_for("the shipping of the audit log", lambda: find({"id": destroyed.encode()}, Path("shipped")))
    for kind in KINDS:
        wait_for(f"a file {kind}", lambda kind=kind: any(file.is_file() for file in Path().glob(kind)))
    check_search()
    check_files(values)

    cluster.wipe_and_restore("manual", backup)
    with Client() as client:
        wait_for("the agent to reach the restored node", lambda: is_served(client), pause_secs=1)
        assert read_objects(client) == before
        conclave(f"stored-key undelete {PARENT} --id {destroyed}", principal)
        assert client.get(destroyed).value == values["destroyed secret"]
    ok(f"a restore brings {len(before)} stored keys back with their attributes, and a destroyed one can be undeleted")
    check_files(values)


def use_stored_keys(client, principal):
    """Sends values through every operation, and through refusals. Returns each value under a description."""
    from integrations.tests.kmip.client import CBC, SUCCESS, attribute, reason_of

    lengths = {"registered key": 32, "secret": 96, "opaque object": 48, "plaintext": 48}
    lengths |= {"destroyed secret": 48, "refused secret": 48}
    values = {name: os.urandom(length) for name, length in lengths.items()}
    first, second = secrets.token_hex(12), secrets.token_hex(12)
    values |= {"attribute": first.encode(), "changed attribute": second.encode()}

    created = client.create_key(attribute("Name", NAME), attribute("x-note", first))
    values["created key"] = client.get(created).value
    generated = conclave(f"stored-key create {PARENT} --name generated", principal)["stored_key_id"]
    values["key of the command line"] = client.get(generated).value
    key = client.register_key(values["registered key"], "key")
    client.compromise(client.register_secret(values["secret"], "secret"))
    client.register_opaque(values["opaque object"], "opaque")

    assert client.locate(attributes=[attribute("x-note", first)]) == [created]
    client.modify(created, "x-note", second)
    client.activate(key)
    ciphertext, iv = client.encrypt(values["plaintext"], key, CBC)
    assert client.decrypt(ciphertext, key, CBC, iv) == values["plaintext"]

    # Error messages are the likeliest place for a value.
    assert reason_of(client.register_secret, values["refused secret"], NAME) != SUCCESS
    assert reason_of(client.register_secret, values["refused secret"] * 100, "too long") != SUCCESS
    assert reason_of(client.modify, key, "x-note", second) != SUCCESS
    assert reason_of(client.encrypt, values["plaintext"], created, CBC) != SUCCESS
    run(f"conclave key disable {PARENT}")
    assert reason_of(client.register_secret, values["refused secret"], "disabled") != SUCCESS
    run(f"conclave key enable {PARENT}")
    return values


def read_objects(client):
    return {uid: {"value": client.get(uid).value, **client.attributes(uid)} for uid in client.locate()}


def is_served(client):
    from integrations.tests.kmip.client import SUCCESS, reason_of

    reason = reason_of(client.locate)
    assert reason in (SUCCESS, "GENERAL_FAILURE"), reason
    return reason == SUCCESS


def save_outputs(objects):
    """`stored-key describe` is meant to show attributes, so it runs only for the objects without `x-note`."""
    Path("output").mkdir()
    run("conclave audit export --out output/audit.jsonl")
    commands = ["audit list", f"stored-key list {PARENT} --destroyed", f"key describe {PARENT}"]
    commands += [f"stored-key describe {PARENT} --id {uid}" for uid in objects if "x-note" not in objects[uid]]
    outputs = (run(f"conclave {command} {flag}") for command in commands for flag in ("", "--output json"))
    Path("output/commands.txt").write_text("".join(outputs))


def check_search():
    """The search must find a value in each encoding, and a name in the real export."""
    value = os.urandom(32)
    planted = [value, value.hex().encode(), value.hex().upper().encode(), str(list(value)).encode()]
    planted += [encode(bytes(shift) + value) for encode in (b64encode, urlsafe_b64encode) for shift in range(3)]
    Path("planted").mkdir()
    for number, content in enumerate(planted):
        Path("planted", str(number)).write_bytes(content)
    assert len(find({"value": value}, Path("planted"))) == len(planted)
    assert "output/audit.jsonl has the name" in find({"name": NAME.encode()}, Path("output"))


def check_files(values):
    leaks = find(values, Path())
    assert not leaks, "\n".join(leaks)
    ok(f"none of {len(list_files(Path()))} files has a piece of one of {len(values)} values")


def find(values, folder):
    """Returns a line for each file below `folder` and each value in it."""
    patterns = {name: encode_pieces(value) for name, value in values.items()}
    found = []
    for file in list_files(folder):
        try:
            content = file.read_bytes()
        except FileNotFoundError:
            # A running node has replaced its snapshot or purged its log.
            continue
        found += [f"{file} has the {name}" for name in patterns if any(piece in content for piece in patterns[name])]
    return found


def list_files(folder):
    """Leaves out the lane's programs, which are links."""
    files = (Path(parent, name) for parent, _, names in os.walk(folder) for name in names)
    return [file for file in files if file.is_file() and not file.is_symlink()]


def encode_pieces(value):
    """Both ends of `value`: raw, in hexadecimal, as the lists of Rust and JSON, and in Base64 at each alignment."""
    patterns = set()
    for piece in (value[:PIECE_BYTES], value[-PIECE_BYTES:]):
        texts = [piece.hex(), piece.hex().upper(), ", ".join(map(str, piece)), ",".join(map(str, piece))]
        patterns |= {piece, *(text.encode() for text in texts)}
        for shift in range(3):
            groups = piece[shift : shift + PIECE_BYTES - 3]
            patterns |= {b64encode(groups), urlsafe_b64encode(groups)}
    return patterns
