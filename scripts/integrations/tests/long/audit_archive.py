"""The analysts' guide: DuckDB and Spark read an archive from SeaweedFS, after a trim and a restore."""

import csv
import json
import os
import shutil
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.tests.support.backup_store import ARCHIVE, BUCKET, BackupStore, archive_sections

from lib.harness import web
from lib.harness.client import Json, encode
from lib.harness.tls import client_context

NEEDS = ["weed", "java", "analysts"]
PRINCIPALS = {"billing": "key-user", "support": "key-user", "intern": "auditor"}
COLUMNS = ("principal", "key", "action", "outcome")
TEXT = encode(b"hello")
# So many bytes of encryption context fill an audit segment with 2,000 entries.
PADDING_BYTES = 8_000
EDIT = 'zcat $1 | sed \'s/"hash":"./"hash":"x/\' | gzip >'
OTHER_DAY = "mkdir entries/date=2020-01-01; copy=entries/date=2020-01-01/${1##*/};"
# Commands that change a copy of the archive, and whether it verifies then. `$1` is the oldest file of entries.
CHANGES = {
    "true": True,
    "rm $1": True,
    "rm $(ls summaries/*/*.gz | tail -n 1)": True,
    r"printf '\0\5\26\7' > ${1%/*}/._${1##*/}; touch entries/.DS_Store $1.1.partial": True,
    "gunzip -k $1": True,
    f"{OTHER_DAY} cp $1 $copy": True,
    f"{OTHER_DAY} {EDIT} $copy": False,
    f'{EDIT} "${{1%.jsonl.gz}} (1).jsonl.gz"': False,
    f"{EDIT} edited; cat edited >> $1": False,
    "mkdir other; cp $1 other; ln -s ../other entries/date=2020-01-01": False,
    "gunzip $1": False,
    "rm $2": False,
}

Rows = list[dict[str, str]]
Counts = Counter[tuple[str, ...]]


class Workload:
    """Sends requests without a client's own retries, and counts them by COLUMNS."""

    def __init__(self, cluster: Cluster) -> None:
        self.url = f"https://{cluster.nodes[0].api}/"
        self.tls = {}
        for name, role in PRINCIPALS.items():
            files = cluster.create_principal(name, role)
            self.tls[name] = client_context(cluster.ca, files["CONCLAVE_CLIENT_CERT"], files["CONCLAVE_CLIENT_KEY"])
        self.key = conclave("key create --alias invoices")["arn"]
        self.sent: Counts = Counter()
        self.lock = threading.Lock()

    def send(self, principal: str, action: str, attempts: int = 1, **body: Json) -> Json:
        is_denied = principal == "intern"
        headers = {
            "content-type": "application/x-amz-json-1.1",
            "x-amz-target": f"TrentService.{action}",
            "amz-sdk-invocation-id": str(uuid.uuid4()),
        }
        for number in range(1, attempts + 1):
            headers["amz-sdk-request"] = f"attempt={number}; max={attempts}"
            response = web.send("POST", self.url, body, headers, self.tls[principal])
            assert "AccessDenied" in response.text if is_denied else response.status == 200, response.text
            for key in {self.key, body.get("DestinationKeyId", self.key)}:
                with self.lock:
                    self.sent[principal, key, action, "denied" if is_denied else "success"] += 1
        return response.json()

    def encrypt(self, principal: str, **context: str) -> Json:
        answer = self.send(principal, "Encrypt", KeyId="alias/invoices", Plaintext=TEXT, EncryptionContext=context)
        return answer.get("CiphertextBlob")

    def decrypt(self, principal: str, customer: str, times: int = 1, attempts: int = 1) -> None:
        context = {"customer": customer, "note": 'größer, "40"\n'}
        ciphertext = self.encrypt("billing", **context)
        for _ in range(times):
            self.send(principal, "Decrypt", attempts, CiphertextBlob=ciphertext, EncryptionContext=context)


def main() -> None:
    store = BackupStore()
    cluster = Cluster(sections=archive_sections(0.01))
    load = Workload(cluster)
    kept, undone = write_two_histories(cluster, load)
    os.environ["CONCLAVE_AUDIT_KEY"] = end_file(cluster, "new-shares")
    copy_archive(store)
    os.environ.update(
        PATH=f"{Path('bin/analysts/bin').resolve()}:{os.environ['PATH']}",
        SPARK_LOCAL_IP="127.0.0.1",
        SPARK_LOCAL_HOSTNAME="localhost",
        # The optimizing compiler costs more than it saves in so short a run.
        JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1",
    )

    of_both = check_answers(kept + undone)
    ok("both engines count the requests of both histories, and their common entries once")

    while others := conclave("audit verify --offline --audit-archive archive")["other_histories"]:
        Path("archive", others[0]["file"]).unlink()
    run("python ask_duckdb.py")
    of_present = read_csv(Path("duckdb-usage.csv"))
    for location in (ARCHIVE, "archive"):
        report = conclave(f"audit usage --audit-archive {location}")
        rows = [row | {"entries": row["count"] + row["repeats"]} for row in report["rows"] if row["key"]]
        assert any(row["repeats"] for row in rows), report
        assert sum_by(of_both, *COLUMNS) == sum_by(rows, *COLUMNS) + undone, (of_both, rows)
        assert sum_by(of_present, "day", *COLUMNS) == sum_by(rows, "day", *COLUMNS), (of_present, rows)
    ok("the engines exceed `audit usage` by exactly the undone requests, until the other history is deleted")
    # The present audit key has signed only one summary so far, and one change deletes the newest.
    fill_segment(cluster, load)
    copy_archive(store)
    compare_changed_copies()
    ok("whenever a changed copy verifies, DuckDB counts the verified entries")


def compare_changed_copies() -> None:
    shutil.rmtree("questions")
    Path("questions").mkdir()
    Path("questions/total.sql").write_text("SELECT count(DISTINCT hash) AS entries FROM entries")
    recovery = conclave("audit list --action RecoverDomain --audit-archive archive")["entries"]
    (common,) = {int(it["value"]) for step in recovery for it in step["parameters"] if it["name"] == "sourceAuditSize"}
    shutil.move("archive", "original")
    for change, verifies in CHANGES.items():
        shutil.copytree("original", "archive")
        Path("change").write_text(f"cd archive; set -- entries/*/*.gz; {change}")
        run("sh -e change")
        verify = attempt("conclave audit verify --offline --partial --audit-archive archive --output json")
        assert (verify.returncode == 0) == verifies, (change, verify)
        if verifies:
            run("python ask_duckdb.py")
            counted = int(read_csv(Path("duckdb-total.csv"))[0]["entries"])
            report = json.loads(verify.stdout)
            undone = sum(it["end"] - max(it["first"], common) for it in report["other_histories"])
            assert counted == report["archived_entries"] + undone, (change, counted, report)
        shutil.rmtree("archive")


def write_two_histories(cluster: Cluster, load: Workload) -> tuple[Counts, Counts]:
    """Returns the requests of the present history, and those that the restore has undone."""
    load.decrypt("billing", "42", times=6)
    load.decrypt("billing", "42", attempts=2)
    load.decrypt("billing", "420")
    load.decrypt("intern", "42", times=4)
    for _ in range(2):
        load.encrypt("intern")
    other_key = conclave("key create")["arn"]
    load.send("billing", "ReEncrypt", CiphertextBlob=load.encrypt("billing"), DestinationKeyId=other_key)
    fill_segment(cluster, load)
    ok("three nodes archive a segment, and trim it")

    # The files of both histories get these entries.
    load.decrypt("support", "42")
    run("conclave backup create --to before")
    backed_up = load.sent.copy()
    load.decrypt("support", "42", times=3)
    undone = load.sent - backed_up
    end_file(cluster, "undone-shares")
    cluster.wipe()
    cluster.restore("before")
    load.decrypt("support", "42")
    return load.sent - undone, undone


def fill_segment(cluster: Cluster, load: Workload) -> None:
    """Returns once the nodes have archived and trimmed the segment."""

    def newest_segment() -> Path:
        return max(cluster.nodes[0].config.parent.glob("data/domains/*/audit/*.seg"))

    first, segment = conclave("audit status")["first"], newest_segment()
    while newest_segment() == segment:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: load.encrypt("billing", padding="x" * PADDING_BYTES), range(64)))
    wait_for("a trim", lambda: conclave("audit status")["first"] > first, pause_secs=1)


def end_file(cluster: Cluster, shares_out: str) -> str:
    """Replaces the audit key, which brings all entries into the archive. Returns the new key."""
    size = conclave("audit status")["size"]
    dealt = conclave(f"operator deal --new-audit-key --shares-out {shares_out} {cluster.share_flags}")
    wait_for("the archive", lambda: conclave("audit status")["targets"][0]["acknowledged"] > size, pause_secs=0.5)
    return dealt["audit_verifier_key"]


def copy_archive(store: BackupStore) -> None:
    for name in store.archive_sizes():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        store.s3.download_file(BUCKET, name, name)


def check_answers(sent: Counts) -> Rows:
    """Follows the guide, and returns the answer about the use of keys."""
    with Guide("docs/guides/analysts.md") as guide:
        guide.follow()
    usage = read_answer("usage")
    assert sum_by([row for row in usage if row["principal"] in PRINCIPALS], *COLUMNS) == sent, (usage, sent)
    assert sum_by(read_answer("customer"), "principal") == {("billing",): 8, ("support",): 5}
    assert sum_by(read_answer("denials"), "principal", "action") == {("intern", "Decrypt"): 4, ("intern", "Encrypt"): 2}
    return usage


def read_answer(question: str) -> Rows:
    files = [Path(f"duckdb-{question}.csv"), *Path(f"spark-{question}").glob("*.csv")]
    of_duckdb, of_spark = map(read_csv, files)
    assert of_duckdb == of_spark, (of_duckdb, of_spark)
    return of_duckdb


def read_csv(file: Path) -> Rows:
    return list(csv.DictReader(file.read_text().splitlines()))


def sum_by(rows: Rows, *columns: str) -> Counts:
    counts: Counts = Counter()
    for row in rows:
        counts[tuple(row[column] for column in columns)] += int(row["entries"])
    return counts
