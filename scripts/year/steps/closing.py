"""The checks at the end of the year."""

import json
import time
from collections.abc import Callable

from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError, wait_for
from year.deployment import agent
from year.deployment.commands import read_verdict
from year.deployment.domain import Domain
from year.deployment.setup import SHOP
from year.history import Mark, Phase, Revocation, select
from year.judge import evidence
from year.judge.invariants import find_unproven_revocations, find_unread_ciphertexts
from year.judge.promises import Promise, judge_history, require
from year.steps.context import Context

VERIFICATION_FAILED = 5
# Some findings end only with the next scan of a node, which comes once a minute.
DOCTOR_SECS_MAX = 240
DOCTOR_PAUSE_SECS = 3


def read_all(context: Context) -> None:
    """Decrypts every ciphertext, and tries every revoked right."""
    with context.load.paused():
        # On a busy machine, this step can take half of a certificate's lifetime.
        context.deployment.app.call("certificate renew")
        began = time.time()
        context.load.read(is_complete=True)
        context.rights.probe_all()
        events = context.history.events()
    judge_history(events)
    require(Promise.CIPHERTEXTS, find_unread_ciphertexts(events, began))
    require(Promise.RIGHTS, find_unproven_revocations(events, began))


def check_audit_log(context: Context) -> None:
    eu = context.eu
    events = context.history.events()
    files = [*context.archives, context.export_log("final")]
    exported = _verify(eu.admin, f"--in {' '.join(files)}")
    require(Promise.AUDIT, evidence.find_verification_faults("the exported log", exported, first=0))
    entries = _read_entries(eu, files)
    require(Promise.AUDIT, evidence.find_unaudited_revocations(entries, select(events, Revocation)))
    for domain in (eu, context.us):
        verified = _verify(domain.admin, "")
        require(Promise.AUDIT, evidence.find_verification_faults(f"the log of {domain.name}", verified))
        has_recovered = domain is eu and any(mark.phase == Phase.LOST for mark in select(events, Mark))
        require(Promise.AUDIT, evidence.find_unshipped_entries(_find_gaps(domain, verified["size"]), has_recovered))


def check_reports(context: Context) -> None:
    """Each account has its own report. That of the shop rests on the entries that the nodes still keep."""
    eu = context.eu
    entries = _read_entries(eu, [*context.archives, context.export_log("final")])
    history = f"--history {' '.join(context.archives)}" if context.archives else ""
    first_kept = eu.admin.call("audit status")["first"]
    of_shop = [it for it in entries if it.principal.startswith(f"{SHOP}.") and it.index >= first_kept]
    of_first = [it for it in entries if not it.principal.startswith(f"{SHOP}.")]

    def write_report(client: Client, flags: str) -> str:
        file = context.new_file_name("report", ".html")
        client.call(f"report --since 1d --out {file} {flags}")
        return (eu.folder / file).read_text()

    require(Promise.REPORT, evidence.find_unreported_changes(of_first, write_report(eu.admin, history)))
    require(
        Promise.REPORT, evidence.find_unreported_changes(of_shop, write_report(context.deployment.shop_operator, ""))
    )
    # A recovery that loses entries leaves the residency report incomplete.
    if read_verdict(eu.admin, f"residency report {history}")["verdict"] not in ("ok", "incomplete"):
        require(Promise.BORDERS, ["`residency report` shows a violation"])


def check_doctor(context: Context) -> None:
    for domain in (context.eu, context.us):
        _cure(context, domain)


def _cure(context: Context, domain: Domain) -> None:
    """Applies the remedy of each code once. A code without a remedy here must end by itself."""
    remedies = _list_remedies(context, domain)
    seen: set[str] = set()
    deadline = time.monotonic() + DOCTOR_SECS_MAX
    while not (result := read_verdict(domain.admin, "doctor --strict"))["ok"] and time.monotonic() < deadline:
        for code in sorted({problem["code"] for problem in result["problems"]} - seen):
            context.note(f"doctor shows {code} in {domain.name}")
            seen.add(code)
            if code in remedies:
                remedies[code]()
        time.sleep(DOCTOR_PAUSE_SECS)
    require(Promise.DOCTOR, evidence.find_unsolved_problems(result, seen & remedies.keys()))


def _list_remedies(context: Context, domain: Domain) -> dict[str, Callable[[], object]]:
    """From docs/guides/troubleshooting.md, for the codes that the steps can cause without a fault of the product."""

    def renew_clients() -> None:
        for client in (context.deployment.app, context.eu.application(agent.PRINCIPAL)):
            client.call("certificate renew")

    return {
        "backup-lacks-key": domain.back_up,
        "backup-missing": domain.back_up,
        "certificates-expiring": renew_clients,
        "journal-objects-kept": domain.move_old_journal_objects,
        "share-not-proved": domain.prove_shares,
    }


def _verify(client: Client, flags: str) -> Json:
    outcome = client.attempt(f"audit verify {flags}")
    if outcome.code not in (0, VERIFICATION_FAILED):
        raise HarnessError(f"`conclave audit verify {flags}` failed with {outcome}")
    return json.loads(outcome.stdout) if outcome.code == 0 else {"verified": False, "error": str(outcome)}


def _read_entries(domain: Domain, files: list[str]) -> list[evidence.Entry]:
    """The exports overlap."""
    entries: dict[int, evidence.Entry] = {}
    for name in files:
        with (domain.folder / name).open() as file:
            entries |= {entry.index: entry for entry in evidence.parse_export(file)}
    return list(entries.values())


def _find_gaps(domain: Domain, size: int) -> Json:
    """Looks for the first `size` entries in the events of all machines that the domain has ever had."""
    admin = domain.admin
    wait_for("the shipping", lambda: admin.call("audit status")["targets"][0]["acknowledged"] >= size, pause_secs=1)
    files = " ".join(str(file.relative_to(domain.folder)) for file in domain.folder.glob("*/events/*.jsonl"))
    return read_verdict(admin, f"audit gaps --to {size - 1} --in {files}")
