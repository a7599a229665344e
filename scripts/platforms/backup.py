"""Leaves a backup, its ciphertexts and an empty node in a folder, for guest/restore.

python3 -m platforms.backup BINARY FOLDER
"""

import secrets
import shlex
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path

from lib.harness.cluster import Cluster

from .domain import PRINCIPALS, start_domain


def main(binary: Path, folder: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, folder, PRINCIPALS)
        (node,) = start_domain(cluster, "n1")
        admin = cluster.client(node)
        # 32 printable bytes, so that `strings` would find them in the node's memory.
        admin.write("material", f"key:{secrets.token_hex(14)}")
        admin.call("key create --alias imported --external")
        admin.call("key import imported --in material --encoding raw")
        for key in ("generated", "imported"):
            admin.call(f"encrypt {key} --in plaintext --out {key}.enc")
        admin.call("key create --alias signing --spec ECC_NIST_P256 --usage SIGN_VERIFY")
        admin.call("key sign signing --algorithm ECDSA_SHA_256 --in plaintext --out signature")
        admin.call("key create --alias mac --spec HMAC_256 --usage GENERATE_VERIFY_MAC")
        admin.call("key mac mac --algorithm HMAC_SHA_256 --in plaintext --out tag")
        admin.call("backup create --to backups")
        node.stop()
        shutil.rmtree(node.folder)

        restored = cluster.create_node("n1", folder="restored")
        variables = cluster.client(restored).env | {"PROBE": restored.probe}
        admin.write("env", "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items()))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
