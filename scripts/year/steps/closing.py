"""The checks at the end of the year."""

import gzip
import json
import time
from concurrent.futures import ThreadPoolExecutor, wait

from lib.harness.client import Client, Json
from lib.harness.waiting import HarnessError, wait_for
from year.deployment.commands import read_verdict
from year.deployment.domain import ARCHIVE, LONG_TIMEOUT, Domain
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
RENEWAL_SECS = 60


def read_all(context: Context) -> None:
    """Decrypts every ciphertext, and tries every revoked right."""
    with context.load.paused(), ThreadPoolExecutor(1) as pool:
        began = time.time()
        reading = pool.submit(context.load.read, is_complete=True)
        # On a busy machine, the reading outlasts the clients' certificates.
        while not wait([reading], RENEWAL_SECS).done:
            context.deployment.renew_certificates()
        reading.result()
        context.rights.probe_all()
        events = context.history.events()
    judge_history(events)
    require(Promise.CIPHERTEXTS, find_unread_ciphertexts(events, began))
    require(Promise.RIGHTS, find_unproven_revocations(events, began))


def check_audit_log(context: Context) -> None:
    eu = context.eu
    events = context.history.events()
    entries = _read_entries(context)
    require(Promise.AUDIT, evidence.find_missing_entries(entries))
    require(Promise.AUDIT, evidence.find_unaudited_revocations(entries, select(events, Revocation)))
    for domain in (eu, context.us):
        verified = _verify(domain.admin)
        require(Promise.AUDIT, evidence.find_verification_faults(f"the log of {domain.name}", verified, first=0))
        has_recovered = domain is eu and any(mark.phase == Phase.LOST for mark in select(events, Mark))
        require(Promise.AUDIT, evidence.find_unshipped_entries(_find_gaps(domain, verified["size"]), has_recovered))


def check_reports(context: Context) -> None:
    """Each account has its own report. That of the shop rests on the entries that the nodes still keep."""
    eu = context.eu
    entries = _read_entries(context)
    history = f"--audit-archive {ARCHIVE}"

    def write_report(client: Client, flags: str) -> str:
        file = context.new_file_name("report", ".html")
        client.call(f"report --since 1d --out {file} {flags}")
        return (eu.folder / file).read_text()

    # The principals of a further account have its name and a dot as a prefix.
    of_first = [it for it in entries if "." not in it.principal]
    require(Promise.REPORT, evidence.find_unreported_changes(of_first, write_report(eu.admin, history)))
    shop_report = write_report(context.deployment.shop_operator, "")
    first_kept = eu.admin.call("audit status")["first"]
    of_shop = [it for it in entries if it.principal.startswith(f"{SHOP}.") and it.index >= first_kept]
    require(Promise.REPORT, evidence.find_unreported_changes(of_shop, shop_report))
    # A recovery that loses entries leaves the residency report incomplete.
    if read_verdict(eu.admin, f"residency report {history}")["verdict"] not in ("ok", "incomplete"):
        require(Promise.BORDERS, ["`residency report` shows a violation"])


def check_doctor(context: Context) -> None:
    """A suspension of a principal is an open incident, which only people can close."""
    context.rights.remove_suspended_principals()
    for domain in (context.eu, context.us):
        _wait_until_healthy(context, domain)


def _wait_until_healthy(context: Context, domain: Domain) -> None:
    """Every problem must end by itself."""
    seen: set[str] = set()
    deadline = time.monotonic() + DOCTOR_SECS_MAX
    while not (result := read_verdict(domain.admin, "doctor --strict"))["ok"] and time.monotonic() < deadline:
        for code in sorted({problem["code"] for problem in result["problems"]} - seen):
            context.note(f"doctor shows {code} in {domain.name}")
            seen.add(code)
        time.sleep(DOCTOR_PAUSE_SECS)
        context.deployment.renew_certificates()
    require(Promise.DOCTOR, evidence.find_unsolved_problems(result))


def _verify(client: Client) -> Json:
    outcome = client.attempt(f"audit verify --audit-archive {ARCHIVE} {LONG_TIMEOUT}")
    if outcome.code not in (0, VERIFICATION_FAILED):
        raise HarnessError(f"`conclave audit verify` failed with {outcome}")
    return json.loads(outcome.stdout) if outcome.code == 0 else {"verified": False, "error": str(outcome)}


def _read_entries(context: Context) -> list[evidence.Entry]:
    """The present history of `eu`, from the nodes and from the files of the archive, which overlap."""
    eu = context.eu
    window = context.export_log("final")
    verified = _verify(eu.admin)
    require(Promise.AUDIT, evidence.find_verification_faults("the archive", verified, first=0))
    abandoned = {eu.folder / ARCHIVE / it["file"] for it in verified["other_histories"]}
    entries: dict[int, evidence.Entry] = {}
    for path in set((eu.folder / ARCHIVE).glob("entries/*/*.jsonl.gz")) - abandoned:
        with gzip.open(path, "rt") as file:
            entries |= {entry.index: entry for entry in evidence.parse_export(file)}
    with (eu.folder / window).open() as file:
        entries |= {entry.index: entry for entry in evidence.parse_export(file)}
    return list(entries.values())


def _find_gaps(domain: Domain, size: int) -> Json:
    """Looks for the first `size` entries in the events of all machines that the domain has ever had."""
    admin = domain.admin

    def is_shipped() -> bool:
        targets = {target["name"]: target for target in admin.call("audit status")["targets"]}
        return bool(targets["files"]["acknowledged"] >= size)

    wait_for("the shipping", is_shipped, pause_secs=1)
    files = " ".join(str(file.relative_to(domain.folder)) for file in domain.folder.glob("*/events/*.jsonl"))
    return read_verdict(admin, f"audit gaps --to {size - 1} --in {files}")
