"""Steps for the key journal and the audit archive, which a node writes by itself."""

from pathlib import Path

from compatibility.session.operations import SHARES
from compatibility.session.recorder import Recorder
from lib.harness.client import Client
from lib.harness.waiting import wait_for


def format_sections(folder: Path) -> str:
    return f'[backup]\nto = "{folder}/backups"\n[audit]\narchive_to = "{folder}/archive"\n'


def key_journal(session: Recorder) -> None:
    client = session.client
    session.step("backup journal set", "follow --adopt", "adopt")
    _wait_until_saved(client)
    client.call("key create --alias journaled")
    _wait_until_saved(client)
    session.step("backup journal status", "", "on")
    session.step("backup verify", "backups", "journal")
    session.step("backup restore", f"backups --dry-run {SHARES}", "replay")
    session.step("backup import-keys", f"backups --yes {SHARES}")


def audit_archive(session: Recorder) -> None:
    client = session.client
    wait_for("the archive's first file", lambda: client.call("audit status")["targets"][0]["acknowledged"])
    session.step("audit status", "", "archive")
    session.step("audit verify", "--audit-archive archive", "archive")
    session.step("audit verify", "--audit-archive archive --offline", "offline archive")
    session.step("operator deal", f"--shares-out new-shares --new-audit-key {SHARES}", "new audit key")


def _wait_until_saved(client: Client) -> None:
    wait_for("the key journal to save all changes", lambda: client.call("backup journal status")["all_saved"])


SCENES = [key_journal, audit_archive]
