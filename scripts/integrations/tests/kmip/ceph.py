"""The smallest Ceph that serves S3: one monitor, one OSD in memory, and a gateway."""

import json
import os
import uuid
from pathlib import Path

import boto3
from botocore.config import Config
from integrations.harness.processes import Server, listens, run

MONITOR_PORT = 3300
MONITOR = f"[v2:127.0.0.1:{MONITOR_PORT}]"
GATEWAY_PORT = 7480
ACCESS_KEY = "app"
SECRET = "only-for-this-test"
DATA_POOL = "default.rgw.buckets.data"


def start_storage():
    """Writes ceph.conf, which ends with the gateway's section, and starts everything but the gateway."""
    folder = Path("ceph").resolve()
    (folder / "osd").mkdir(parents=True)
    fsid = uuid.uuid4()
    # Without authentication, the monitor has no secure mode.
    Path("ceph.conf").write_text(f"""[global]
fsid = {fsid}
mon host = {MONITOR}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {folder}
crash dir = {folder}
log to file = false
mon cluster log to file = false
mon data avail crit = 0
mon allow pool size one = true
osd objectstore = memstore
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 1

[mon]
mon data = {folder}/mon

[osd]
osd data = {folder}/osd

[client]
rgw frontends = beast endpoint=127.0.0.1:{GATEWAY_PORT}
rgw crypt require ssl = false
""")
    os.environ["CEPH_CONF"] = str(Path("ceph.conf").resolve())

    run(f"monmaptool --create --fsid {fsid} --addv a {MONITOR} {folder}/monmap")
    run(f"ceph-mon -i a --mkfs --monmap {folder}/monmap")
    Server("ceph-mon", "ceph-mon -i a -d").wait_until(lambda: listens(MONITOR_PORT))

    osd_uuid = uuid.uuid4()
    number = run(f"ceph osd new {osd_uuid}").strip()
    run(f"ceph-osd -i {number} --mkfs --osd-uuid {osd_uuid} --no-mon-config")
    osd = Server("ceph-osd", f"ceph-osd -i {number} -d --no-mon-config")
    osd.wait_until(lambda: json.loads(run("ceph osd dump --format json"))["osds"][0]["up"], pause_secs=1)
    run(f"radosgw-admin user create --uid app --display-name app --access-key {ACCESS_KEY} --secret {SECRET}")


def start_gateway():
    gateway = Server("radosgw", "radosgw -d")
    gateway.wait_until(lambda: listens(GATEWAY_PORT))
    return gateway


def create_client():
    """The client never retries, so that it hides no failure of the gateway."""
    # Ceph 16 lacks the checksums that boto3 adds by default.
    config = Config(
        retries={"total_max_attempts": 1},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    credentials = {"aws_access_key_id": ACCESS_KEY, "aws_secret_access_key": SECRET}
    return boto3.client("s3", endpoint_url=f"http://127.0.0.1:{GATEWAY_PORT}", config=config, **credentials)


def read_stored_bytes(name):
    """What the OSD holds for a small S3 object."""
    (found,) = (line for line in run(f"rados --pool {DATA_POOL} ls").splitlines() if line.endswith(f"_{name}"))
    run(f"rados --pool {DATA_POOL} get {found} ceph/object")
    return Path("ceph/object").read_bytes()
