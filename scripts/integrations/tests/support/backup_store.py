"""SeaweedFS as the backup repository of a cluster, and the state of the key journal."""

import json
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import Server, wait_for

BUCKET = "backups"
LOCATION = f"s3://{BUCKET}/eu"
SECTION = f'[backup]\nto = "{LOCATION}"\n'
ARCHIVE = f"s3://{BUCKET}/archive"
ENDPOINT = "http://127.0.0.1:8333"
ACCESS_KEY = "conclave"
SECRET = "only-for-this-test"
# The parts of SeaweedFS call each other through sockets with fixed names in /tmp, so two stores would mix their data.
# Each gets an empty /tmp, without losing the lane's folder and the program, which may be there too.
WEED = """unshare --mount sh -ec '
    exec 3<bin/weed
    mount -t tmpfs tmpfs /tmp
    mkdir -p "$PWD"
    mount --no-canonicalize --bind . "$PWD"
    exec /proc/self/fd/3 "$@"' weed"""


class BackupStore:
    """Nodes and commands that start later get the store's variables."""

    def __init__(self) -> None:
        credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET}]
        identity = {"name": ACCESS_KEY, "actions": ["Admin"], "credentials": credentials}
        Path("s3.json").write_text(json.dumps({"identities": [identity]}))
        Path("objects").mkdir()
        os.environ.update(
            AWS_ENDPOINT_URL_S3=ENDPOINT,
            AWS_ALLOW_HTTP="true",
            AWS_ACCESS_KEY_ID=ACCESS_KEY,
            AWS_SECRET_ACCESS_KEY=SECRET,
        )
        self.s3 = boto3.client("s3", endpoint_url=ENDPOINT, config=Config(retries={"total_max_attempts": 1}))
        self.start()

    def start(self) -> None:
        flags = "-ip 127.0.0.1 -ip.bind 127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB 256 -volume.max 30"
        # SeaweedFS would make an administrator of the access key in its environment.
        without_key = {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}
        self._server = Server("weed", f"{WEED} server -dir objects {flags} -s3 -s3.config s3.json", without_key)
        self._server.wait_until(self._takes_objects, pause_secs=0.5)

    def kill(self) -> None:
        self._server.stop(signal.SIGKILL)

    @contextmanager
    def hanging(self) -> Iterator[None]:
        self._server.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._server.process.send_signal(signal.SIGCONT)

    def names(self) -> set[str]:
        listed = self.s3.list_objects_v2(Bucket=BUCKET, Prefix="eu/")["Contents"]
        return {item["Key"].removeprefix("eu/") for item in listed}

    def archive_sizes(self, folder: str = "") -> dict[str, int]:
        """The bytes of each object of the audit archive, by its name in the bucket."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"archive/{folder}")
        return {item["Key"]: item["Size"] for page in pages for item in page.get("Contents", [])}

    def read(self, name: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=BUCKET, Key=f"eu/{name}")["Body"].read())

    def write(self, name: str, content: bytes | None) -> None:
        """`None` deletes the object."""
        if content is None:
            self.s3.delete_object(Bucket=BUCKET, Key=f"eu/{name}")
        else:
            self.s3.put_object(Bucket=BUCKET, Key=f"eu/{name}", Body=content)

    def _takes_objects(self) -> bool:
        try:
            if not self.s3.list_buckets().get("Buckets"):
                self.s3.create_bucket(Bucket=BUCKET)
            self.s3.put_object(Bucket=BUCKET, Key="probe", Body=os.urandom(4096))
        except (BotoCoreError, ClientError):
            return False
        return True


def archive_sections(local_gib: float, suffix: str = "") -> str:
    """A second cluster needs a `suffix` for its locations."""
    return f'[backup]\nto = "{LOCATION}{suffix}"\n[audit]\narchive_to = "{ARCHIVE}{suffix}"\nlocal_gib = {local_gib}\n'


def wait_until_saved(cluster: Cluster) -> None:
    """Asks every node, because only the node that has acknowledged a write surely knows it."""
    for node in cluster.nodes:
        status = f"backup journal status --endpoints https://{node.api}"
        wait_for(f"{node.name} to report all keys as saved", lambda status=status: conclave(status)["all_saved"])
