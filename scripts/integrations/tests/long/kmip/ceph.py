"""SSE-KMS in Ceph, from the guide: a disabled parent, a rotation, a lost leader, and the loss of all disks."""

import os
import signal
from pathlib import Path

from botocore.exceptions import ClientError
from integrations.harness.cluster import Cluster, audit, conclave, start_agent
from integrations.harness.guide import Guide
from integrations.harness.processes import listens, ok, run, wait_for
from integrations.tests.kmip import ceph
from integrations.tests.kmip.agent import AS_KMIP, PAGE, PARENT, PORT, SETUP
from integrations.tests.support.backup_store import wait_until_saved

from lib.harness.tls import create_certificate

NEEDS = ["radosgw"]
BUCKET = "reports"
OBJECT_BYTES = 100_000


class Bucket:
    """Remembers the content of each object."""

    def __init__(self):
        self.s3 = ceph.create_client()
        self.s3.create_bucket(Bucket=BUCKET)
        self.contents = {}

    def write(self, name, stored_key=None):
        content = os.urandom(OBJECT_BYTES)
        encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": stored_key} if stored_key else {}
        self.s3.put_object(Bucket=BUCKET, Key=name, Body=content, **encryption)
        self.contents[name] = content

    def read(self, name):
        body = self.s3.get_object(Bucket=BUCKET, Key=name)["Body"].read()
        assert body == self.contents[name], f"Ceph returns other bytes for {name}"


def main():
    backups = Path("backups").resolve()
    cluster = Cluster(sections=f'[backup]\nto = "{backups}"\n')
    ceph.start_storage()
    with Guide(PAGE) as guide:
        for heading in ("Unseal OpenBao", "Encrypt fields in MongoDB", "Cut clients off", "Destroy a stored key"):
            guide.leave_to("scripts/integrations/tests/long/kmip/kmip_guide.py", heading)
        guide.leave_to("scripts/integrations/tests/long/kmip/kmip_move.py", "Move keys from another server")
        guide.leave_to("scripts/packaging/tests/lifecycle", "Run the agent as a service")
        guide.replace("/etc/ceph", str(Path.cwd()))
        guide.follow(*SETUP, "Encrypt objects in Ceph")
    gateway = ceph.start_gateway()
    bucket = Bucket()

    bucket.write("clear")
    bucket.write("first", "invoices")
    fetches = count_fetches()
    bucket.read("first")
    assert count_fetches() == fetches + 1
    assert ceph.read_stored_bytes("clear") == bucket.contents["clear"]
    assert bucket.contents["first"][:32] not in ceph.read_stored_bytes("first")
    ok("Ceph reads an object that its OSD holds only encrypted, and the audit log has the read")

    run(f"conclave key disable {PARENT}")
    assert not succeeds(bucket.read, "first")
    assert not succeeds(bucket.write, "refused", "invoices")
    wait_for("the cause in agent.log", lambda: "DisabledException" in Path("agent.log").read_text())
    run(f"conclave key enable {PARENT}")
    ok("under a disabled parent, Ceph neither reads nor writes")

    run(f"conclave key rotate {PARENT}")
    leader = cluster.leader()
    cluster.kill(leader)
    bucket.read("first")
    bucket.write("second", "invoices")
    bucket.read("second")
    cluster.restart(leader)
    ok(f"after a rotation of the parent and the loss of the leader {leader.name}, Ceph's first read succeeds")

    check_restore(cluster, bucket, backups)
    check_restart(guide, gateway, bucket)


def check_restore(cluster, bucket, backups):
    run("conclave backup journal set require")
    wait_until_saved(cluster)
    backup = conclave(f"backup create --to {backups}")["id"]
    # So the backup also lacks the parent's version that protects the new stored key.
    run(f"conclave key rotate {PARENT}")
    wait_until_saved(cluster)
    # In the mode `require`, the creation itself waits for the journal.
    created = conclave(f"stored-key create {PARENT} --name late", AS_KMIP)
    assert not created["unsaved"], created
    bucket.write("late", "late")

    cluster.wipe_and_restore(str(backups), backup)
    # Neither the agent nor Ceph restarts, so the agent must find the restored node by itself.
    wait_for("Ceph to read the object whose key is in the backup", lambda: succeeds(bucket.read, "first"), pause_secs=1)
    bucket.read("late")
    bucket.write("restored", "late")
    bucket.read("restored")
    ok("after the loss of all disks, Ceph reads an object whose key is newer than the restored backup")


def check_restart(guide, gateway, bucket):
    guide.shell("kill %1")
    wait_for("the end of the agent", lambda: not listens(PORT))
    create_certificate("untrusted")
    files = "--kmip-tls-cert untrusted.pem --kmip-tls-key untrusted.key --kmip-client kmip-client.pem"
    start_agent(f"--kmip-listen 127.0.0.1:{PORT} --kmip-key {PARENT} {files}", PORT, AS_KMIP)
    gateway.stop(signal.SIGKILL)
    ceph.start_gateway()
    bucket.read("late")
    ok("a restarted gateway reads through a restarted agent, even if `ca path` lacks the agent's certificate")


def count_fetches():
    return len(audit("--principal kmip --action GetStoredKey --outcome success"))


def succeeds(call, *arguments):
    try:
        call(*arguments)
    except ClientError as error:
        print(f"      Ceph answers: {error}")
        return False
    return True
