"""MinIO with versions and Object Lock, under exactly the policies and the lifecycle rules of the S3 reference."""

import json
import os
import re
from pathlib import Path
from typing import Any

import boto3
from botocore.exceptions import ClientError
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import REPOSITORY, Server, attempt, ok, refused, run, wait_for
from integrations.tests.support.backup_store import wait_until_saved

NEEDS = ["minio", "mc"]
BUCKET = "my-bucket"
BACKUPS = f"s3://{BUCKET}/conclave"
ARCHIVE = f"--audit-archive s3://{BUCKET}/audit"
ADDRESS = "127.0.0.1:9000"
SECRET = "only-for-this-test"
PAGE = (REPOSITORY / "docs/reference/s3.md").read_text()
# More than one page of a listing of versions.
MANY_OBJECTS = 520


def credentials(user: str) -> dict[str, str]:
    return {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": SECRET}


READER = credentials("reader")


def connect(user: str) -> Any:
    return boto3.client(
        "s3",
        endpoint_url=f"http://{ADDRESS}",
        aws_access_key_id=user,
        aws_secret_access_key=SECRET,
        region_name="us-east-1",
    )


def list_keys(prefix: str) -> set[str]:
    listed = connect("admin").list_objects_v2(Bucket=BUCKET, Prefix=prefix)
    return {item["Key"] for item in listed.get("Contents", [])}


def assert_refused(call: Any, **arguments: str) -> None:
    try:
        call(Bucket=BUCKET, **arguments)
    except ClientError:
        return
    raise AssertionError(f"the store has accepted {arguments}")


def start_store() -> None:
    variables = {
        "MINIO_ROOT_USER": "admin",
        "MINIO_ROOT_PASSWORD": SECRET,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    server = Server(
        "minio", f"minio server objects --address {ADDRESS} --certs-dir certs", variables | {"MINIO_CI_CD": "1"}
    )
    os.environ.update(MC_HOST_store=f"http://admin:{SECRET}@{ADDRESS}", MC_CONFIG_DIR=str(Path("mc").resolve()))
    server.wait_until(lambda: attempt(f"mc mb --with-lock store/{BUCKET}").returncode == 0, pause_secs=0.5)
    run(f"mc retention set --default COMPLIANCE 1d store/{BUCKET}")
    *policies, rules = re.findall(r"```json\n(.*?)```", PAGE, re.DOTALL)
    for user, policy in zip(("nodes", "reader"), policies, strict=True):
        Path(f"{user}.json").write_text(policy)
        run(f"mc admin user add store {user} {SECRET}")
        run(f"mc admin policy create store of-{user} {user}.json")
        run(f"mc admin policy attach store of-{user} --user {user}")
    connect("admin").put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration=json.loads(rules))
    os.environ.update(credentials("nodes"), AWS_ENDPOINT_URL_S3=f"http://{ADDRESS}", AWS_ALLOW_HTTP="true")


def main() -> None:
    start_store()
    setting = re.findall(r"`(archive_expires_days = \d+)`", PAGE)[0]
    sections = f'[backup]\nto = "{BACKUPS}"\n[audit]\narchive_to = "s3://{BUCKET}/audit"\nlocal_gib = 0.01\n{setting}\n'
    cluster = Cluster("--nodes 1", sections)
    run("conclave backup journal set follow")
    run("conclave key create --alias leaked")
    wait_until_saved(cluster)
    first_files = wait_for("the first file", lambda: list_keys("audit/summaries/") and list_keys("audit/"))
    while len(list(cluster.nodes[0].config.parent.glob("data/domains/*/audit/*.seg"))) < 2:
        run("conclave bench leaked --batch 100 --seconds 2")
    wait_for("a trim", lambda: conclave("audit status")["first"], pause_secs=1)
    assert conclave(f"backup create --to {BACKUPS} --keep 1")["bucket_keeps_versions"]
    assert not conclave(f"backup verify {BACKUPS}", READER)["remarks"]
    for key in list_keys(""):
        expires = "Expiration" in connect("admin").head_object(Bucket=BUCKET, Key=key)
        assert expires == key.startswith("audit/entries/"), key
    ok("the nodes back up, prune, archive and trim, and the rules expire only the archive's entries")

    older = list_keys("conclave/")
    run("conclave key disable leaked")
    wait_until_saved(cluster)
    cluster.wipe()
    hide_archive(list_keys("audit/") - first_files)
    hide_changes(cluster, list_keys("conclave/") - older)


def hide_archive(keys: set[str]) -> None:
    admin = connect("admin")
    verify = f"audit verify --offline {ARCHIVE}"
    size = conclave(verify, READER)["size"]
    assert_refused(connect("nodes").delete_object, Key=min(keys))
    assert_refused(
        admin.delete_object, Key=min(keys), VersionId=admin.head_object(Bucket=BUCKET, Key=min(keys))["VersionId"]
    )
    day = max(keys).rpartition("/")[0]
    for key in [f"{day}/0 ü+&{number}" for number in range(MANY_OBJECTS)]:
        admin.put_object(Bucket=BUCKET, Key=key, Body=b"x")
        admin.delete_object(Bucket=BUCKET, Key=key)
    markers = {key: admin.delete_object(Bucket=BUCKET, Key=key)["VersionId"] for key in keys}
    refused(f"conclave {verify}", f"the log of {size} entries is intact, but delete markers hide {len(keys)} ", READER)
    for key, marker in markers.items():
        admin.delete_object(Bucket=BUCKET, Key=key, VersionId=marker)
    assert conclave(verify, READER)["size"] == size
    ok("audit verify reads the files behind delete markers, and fails until the markers are gone")

    intact = admin.head_object(Bucket=BUCKET, Key=min(keys))["VersionId"]
    connect("nodes").put_object(Bucket=BUCKET, Key=min(keys), Body=b"junk")
    refused(f"conclave {verify}", "is damaged", READER)
    admin.copy_object(
        Bucket=BUCKET, Key=min(keys), CopySource={"Bucket": BUCKET, "Key": min(keys), "VersionId": intact}
    )
    assert conclave(verify, READER)["size"] == size
    ok("an overwritten file fails the verification until its locked version is copied on top")

    foreign = "audit/entries/a ü+&%/copy (1).jsonl.gz"
    admin.put_object(Bucket=BUCKET, Key=foreign, Body=b"x")
    refused(f"conclave {verify}", f"{foreign} does not have the name", READER)
    admin.delete_object(Bucket=BUCKET, Key=foreign)
    assert conclave(verify, READER)["archived_entries"] == size
    ok("a foreign file with an odd key fails the verification until it is deleted")


def hide_changes(cluster: Cluster, keys: set[str]) -> None:
    for key in keys:
        connect("nodes").put_object(Bucket=BUCKET, Key=key, Body=b"junk")
        connect("nodes").delete_object(Bucket=BUCKET, Key=key)
    refused(f"conclave backup verify {BACKUPS}", "is hidden by a delete marker", READER)
    node = cluster.nodes[0]
    report = conclave(f"backup restore {BACKUPS} --config {node.config} --yes {cluster.share_flags}", READER)
    assert {f"conclave/{name}" for name in report["journal"]["hidden"]} == keys, (report, keys)
    node.start()
    run(f"conclave recover finish {cluster.share_flags}")
    assert conclave("key describe leaked")["state"] == "Disabled"
    ok("stolen credentials of a node overwrite and hide a DisableKey, and the restore still has it")
