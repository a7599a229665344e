"""Writes a container image without a container engine.

    image.py VERSION GZIP_LEVEL FILE ARCHITECTURE:COMMIT:ROOT...

FILE is an OCI archive. FILE also has the manifest.json of `docker save`, so that every version of Docker loads it.
That format allows one architecture for each tag, so there all but the first have the tag VERSION-ARCHITECTURE.
COMMIT, unless it is empty, becomes the label org.opencontainers.image.revision.
"""

import datetime
import gzip
import hashlib
import io
import json
import os
import pathlib
import sys
import tarfile

# The user `nonroot` of distroless images. No account of a host has this id.
USER_ID = 65532
# A new volume takes the owner and the mode of the folder below it.
NODE_FOLDERS = ("var/lib/conclave", "var/cache/conclave", "var/log/conclave", "run/conclave")
MOUNT_POINTS = {"tmp": 0o1777, "dev": 0o755, "proc": 0o755, "sys": 0o755, "etc/conclave": 0o755}
ACCOUNTS = {
    "etc/passwd": f"root:x:0:0::/:/sbin/nologin\nconclave:x:{USER_ID}:{USER_ID}::/var/lib/conclave:/sbin/nologin\n",
    "etc/group": f"root:x:0:\nconclave:x:{USER_ID}:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}
MEDIA_TYPE = "application/vnd.oci.image"
TIME = int(os.environ["SOURCE_DATE_EPOCH"])


def main(version: str, gzip_level: int, output: str, variants: list[str]) -> None:
    files: dict[str, bytes] = {}

    def add_blob(kind: str, content: bytes) -> dict[str, object]:
        files[blob_path(content)] = content
        return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest(content), "size": len(content)}

    def add_document(kind: str, **fields: object) -> dict[str, object]:
        return add_blob(kind, encode({"schemaVersion": 2, "mediaType": f"{MEDIA_TYPE}.{kind}", **fields}))

    manifests = []
    for_docker: list[dict[str, object]] = []
    for variant in variants:
        architecture, commit, root = variant.split(":", 2)
        layer = pack_layer(pathlib.Path(root))
        compressed = gzip.compress(layer, gzip_level, mtime=0)
        config = encode(describe_image(version, architecture, commit, digest(layer)))
        manifest = add_document(
            "manifest.v1+json",
            config=add_blob("config.v1+json", config),
            layers=[add_blob("layer.v1.tar+gzip", compressed)],
        )
        manifests.append(manifest | {"platform": {"architecture": architecture, "os": "linux"}})
        tag = f"conclave:{version}-{architecture}" if for_docker else f"conclave:{version}"
        for_docker.append({"Config": blob_path(config), "RepoTags": [tag], "Layers": [blob_path(compressed)]})

    names = {
        "org.opencontainers.image.ref.name": version,
        "io.containerd.image.name": f"docker.io/library/conclave:{version}",
    }
    entry = manifests[0] if len(manifests) == 1 else add_document("index.v1+json", manifests=manifests)
    files["index.json"] = encode({"schemaVersion": 2, "manifests": [entry | {"annotations": names}]})
    files["oci-layout"] = encode({"imageLayoutVersion": "1.0.0"})
    files["manifest.json"] = encode(for_docker)
    with tarfile.open(output, "w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(content), TIME
            archive.addfile(member, io.BytesIO(content))


def describe_image(version: str, architecture: str, commit: str, layer_digest: str) -> dict[str, object]:
    created = datetime.datetime.fromtimestamp(TIME, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    labels = {"title": "Conclave", "version": version, "licenses": "Apache-2.0"}
    if commit:
        labels["revision"] = commit
    return {
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": f"{USER_ID}:{USER_ID}",
            "Entrypoint": ["/usr/bin/conclave"],
            "Cmd": ["server", "--config", "/etc/conclave/conclave.toml"],
            "Env": ["PATH=/usr/bin"],
            "WorkingDir": "/",
            "ExposedPorts": {"7400/tcp": {}, "7401/tcp": {}},
            "Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()},
        },
        "rootfs": {"type": "layers", "diff_ids": [layer_digest]},
        "history": [{"created": created, "created_by": "scripts/package"}],
    }


def pack_layer(root: pathlib.Path) -> bytes:
    """Adds the accounts and the empty folders to `root`, and packs it. Only the node's folders belong to the user."""
    for name, text in ACCOUNTS.items():
        (root / name).write_text(text)
    for name, mode in (MOUNT_POINTS | dict.fromkeys(NODE_FOLDERS, 0o700)).items():
        (root / name).mkdir(parents=True)
        (root / name).chmod(mode)

    def set_owner_and_time(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid = member.gid = USER_ID if member.name in NODE_FOLDERS else 0
        member.uname = member.gname = ""
        member.mtime = TIME
        return member

    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for path in sorted(root.iterdir()):
            archive.add(path, path.name, filter=set_owner_and_time)
    return layer.getvalue()


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def blob_path(content: bytes) -> str:
    return "blobs/" + digest(content).replace(":", "/")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4:])
