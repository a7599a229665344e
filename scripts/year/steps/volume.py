"""Writes more audit entries than the disks hold."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from lib.harness import web
from lib.harness.client import Json, encode
from lib.harness.waiting import HarnessError, wait_for
from year.deployment.storage import DISK_MIB
from year.judge.promises import Promise, require
from year.plan import YEAR, Step
from year.steps.context import Context

SEGMENT_MIB = 16
# All busy months together would fill a disk.
SEGMENTS_PER_MONTH = -(-DISK_MIB // (SEGMENT_MIB * YEAR[Step.BUSY_MONTH]))
PADDING_BYTES = 8_000
# Concurrent calls share their waits for the disks and the processors.
CALLERS = 8
RESERVE_RELEASED = "released its reserve"


def serve_busy_month(context: Context) -> None:
    """The clients stay below the archive's rate, and the cluster trims its log by itself."""
    admin = context.eu.admin

    def wait_until_trimmed(end: int) -> None:
        wait_for(f"the trim up to entry {end}", lambda: admin.call("audit status")["first"] >= end, pause_secs=1)

    sizes = []
    for _ in range(SEGMENTS_PER_MONTH):
        sizes.append(admin.call("audit status")["size"])
        fill_segment(context)
        wait_until_trimmed(sizes[-3] if len(sizes) >= 3 else 0)
    wait_until_trimmed(sizes[-1])
    context.note(f"{SEGMENTS_PER_MONTH} segments of {SEGMENT_MIB} MiB are in the archive")


def check_disks(context: Context) -> None:
    """A node's log also tells of a disk that was full only for a moment."""
    logs = [log for domain in (context.eu, context.us) for log in domain.folder.glob("*/log")]
    full = [log.parent.name for log in logs if RESERVE_RELEASED in log.read_text(errors="replace")]
    require(Promise.DISKS, (f"{machine} has {RESERVE_RELEASED}" for machine in full))


def fill_segment(context: Context) -> None:
    """Only a full segment of the audit log can be trimmed. Large encryption contexts fill one soon."""
    node = context.eu.nodes[context.eu.settle()["leader"]]
    client = context.eu.admin.at(node.api)
    key = context.deployment.keys["invoices"]
    # A packed entry has each text once, so the two contexts differ.
    source = {"source": "s" * PADDING_BYTES}
    destination = {"destination": "d" * PADDING_BYTES}

    def newest_segment() -> str:
        return max(path.name for path in node.folder.glob("data/domains/*/audit/*.seg"))

    def call(connections: web.Connections, operation: str, **request: Json) -> Json:
        response = web.call_aws(client, operation, request, connections=connections)
        if "__type" in response:
            raise HarnessError(f"{operation} failed: {response}")
        return response

    def fill(segment: str) -> None:
        with closing(web.Connections()) as connections:
            encrypted = call(connections, "Encrypt", KeyId=key, Plaintext=encode(b"hello"), EncryptionContext=source)
            while newest_segment() == segment:
                call(
                    connections,
                    "ReEncrypt",
                    CiphertextBlob=encrypted["CiphertextBlob"],
                    SourceEncryptionContext=source,
                    DestinationKeyId=key,
                    DestinationEncryptionContext=destination,
                )

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(fill, [newest_segment()] * CALLERS))
