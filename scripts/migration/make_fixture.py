"""Has three nodes of commit b0f2417 live through 100 days, and packs the disk of their last leader.

The archive also has the throw-away certificates and operator shares, an audit export, and `probes.json`: requests
with the responses of the old cluster, which the migrated domain must repeat.
"""

import base64
import json
import os
import signal
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from lib.harness.client import encode
from migration.lab import DAY, FIXTURE, HOST, Json, Lab, share_flags, wait_for

NODES = ["n1", "n2", "n3"]
ACCOUNT = "111122223333"
ROLES = {
    "admin": ["key-administrator", "key-user", "auditor"],
    "app": ["key-user"],
    "batch": ["key-user"],
    "auditor": ["auditor"],
    "removed": ["key-user"],
}
RSA = ["RSA_2048", "RSA_3072", "RSA_4096"]
NIST = ["ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"]
SPECS = {
    "ENCRYPT_DECRYPT": ["SYMMETRIC_DEFAULT", *RSA],
    "SIGN_VERIFY": [*RSA, *NIST, "ECC_SECG_P256K1", "ECC_NIST_EDWARDS25519", "ML_DSA_44", "ML_DSA_65", "ML_DSA_87"],
    "GENERATE_VERIFY_MAC": ["HMAC_224", "HMAC_256", "HMAC_384", "HMAC_512"],
    "KEY_AGREEMENT": NIST,
    "ENCAPSULATE_DECAPSULATE": ["ML_KEM_512", "ML_KEM_768", "ML_KEM_1024"],
}
MESSAGE = encode(b"written by commit b0f2417")
CONTEXT = {"tenant": "7"}


def user(name: str) -> str:
    return f"arn:aws:iam::{ACCOUNT}:user/{name}"


def policy(*statements: Json) -> str:
    complete = [{"Effect": "Allow", "Resource": "*"} | statement for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": complete})


class Maker:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.keys: dict[str, str] = {}
        # Each is an operation and a request, whose response is recorded at the end.
        self.uses: list[tuple[str, Json]] = []
        self.grants: dict[str, Json] = {}

    def shares(self, folder: str) -> list[str | Path]:
        return share_flags(sorted((self.lab.folder / folder).glob("operator-share-*"))[:2])

    def found(self) -> str:
        lab = self.lab
        lab.run(None, "pki", "init", "--cluster", "prod", "--dir", "pki", "--days", "3650")
        for name in ["root", *ROLES]:
            lab.run(None, "pki", "issue", "client", name, "--dir", "pki", "--days", "3000")
        for name in NODES:
            lab.run(None, "pki", "issue", "node", name, "--host", HOST, "--dir", "pki", "--days", "3000")
            lab.configure(name, "[raft]\nsnapshot_entries = 250\nelection_ms_min = 2000\nelection_ms_max = 3000")
            lab.start(name)
        members = [word for name in NODES for word in ("--member", f"{name}={HOST}:{lab.ports[name][1]}")]
        names = ["--domain", "eu-1", "--account", ACCOUNT, "--shares", "2-of-3", "--shares-out", "outdated-shares"]
        founded = lab.run("root", "operator", "init", *members, *names)
        self.unseal("outdated-shares")
        for name, roles in ROLES.items():
            lab.run("root", "principal", "create", name, *[word for role in roles for word in ("--role", role)])
        return str(founded["audit_verifier_key"])

    def unseal(self, shares: str) -> None:
        def opens(name: str) -> bool:
            self.lab.endpoint = name
            self.lab.attempt("root", "--timeout", "2", "operator", "unseal", *self.shares(shares))
            return self.lab.attempt("root", "--timeout", "2", "principal", "list").returncode == 0

        wait_for("open nodes", lambda: sum(opens(name) for name in NODES) == len(NODES))

    def restart(self, shares: str) -> None:
        self.lab.kill()
        for name in NODES:
            self.lab.start(name)
        self.unseal(shares)

    def create(self, name: str, **request: object) -> str:
        key: str = self.lab.kms("CreateKey", Description=name, **request)["KeyMetadata"]["KeyId"]
        self.lab.kms("CreateAlias", AliasName=f"alias/{name}", TargetKeyId=key)
        self.keys[name] = key
        return key

    def import_material(self, name: str, material: bytes, *flags: str) -> None:
        (self.lab.folder / "material").mkdir(exist_ok=True)
        (self.lab.folder / "material" / name).write_bytes(material)
        self.lab.run("admin", "key", "import", self.keys[name], f"material/{name}", *flags)

    def use(self, key: str) -> None:
        """Uses the key with each of its algorithms, and keeps the requests that need the same key material."""
        kms = self.lab.kms
        metadata = kms("DescribeKey", KeyId=key)["KeyMetadata"]
        for algorithm in metadata.get("EncryptionAlgorithms", []):
            request: Json = {"KeyId": key, "EncryptionAlgorithm": algorithm}
            if algorithm == "SYMMETRIC_DEFAULT":
                request["EncryptionContext"] = CONTEXT
                data_key = kms("GenerateDataKey", KeyId=key, KeySpec="AES_256")
                self.uses.append(("Decrypt", {"CiphertextBlob": data_key["CiphertextBlob"]}))
            blob = kms("Encrypt", Plaintext=MESSAGE, **request)["CiphertextBlob"]
            self.uses.append(("Decrypt", request | {"CiphertextBlob": blob}))
        for algorithm in metadata.get("SigningAlgorithms", []):
            request = {"KeyId": key, "SigningAlgorithm": algorithm, "Message": MESSAGE}
            if "_PH_" in algorithm:
                request |= {"MessageType": "DIGEST", "Message": encode(bytes(64))}
            self.uses.append(("Verify", request | {"Signature": kms("Sign", **request)["Signature"]}))
        for algorithm in metadata.get("MacAlgorithms", []):
            request = {"KeyId": key, "MacAlgorithm": algorithm, "Message": MESSAGE}
            self.uses.append(("VerifyMac", request | {"Mac": kms("GenerateMac", **request)["Mac"]}))
        if metadata["KeyUsage"] == "KEY_AGREEMENT":
            peer = kms("GetPublicKey", KeyId=key)["PublicKey"]
            self.uses.append(("DeriveSharedSecret", {"KeyId": key, "KeyAgreementAlgorithm": "ECDH", "PublicKey": peer}))
        if metadata["KeyUsage"] == "ENCAPSULATE_DECAPSULATE":
            request = {"KeyId": key, "EncapsulationAlgorithm": "ML_KEM"}
            blob = "SharedSecretCiphertextBlob"
            self.uses.append(("Decapsulate", request | {blob: kms("Encapsulate", **request)[blob]}))

    def first_day(self) -> None:
        kms = self.lab.kms
        for usage, specs in SPECS.items():
            for spec in specs:
                self.use(self.create(f"{usage}/{spec}".lower(), KeyUsage=usage, KeySpec=spec))
        self.use(key := self.create("rotating"))
        kms("EnableKeyRotation", KeyId=key, RotationPeriodInDays=90)
        self.use(
            key := self.create("destroyed", Policy=policy({"Principal": {"AWS": user("admin")}, "Action": "kms:*"}))
        )
        kms("CreateGrant", KeyId=key, GranteePrincipal=user("app"), Operations=["Decrypt"])
        kms("ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=7)
        self.create("expired", Origin="EXTERNAL")
        self.import_material("expired", os.urandom(32), "--expires", "5d")
        self.use(self.keys["expired"])

    def replace_keys_of_the_domain(self) -> None:
        lab = self.lab
        wait_for(
            "the deletion", lambda: lab.attempt("admin", "key", "tombstone", self.keys["destroyed"]).returncode == 0
        )
        wait_for("the rotation", lambda: lab.kms("ListKeyRotations", KeyId=self.keys["rotating"])["Rotations"])
        self.use(self.keys["rotating"])
        lab.run(
            "root", "operator", "deal", *self.shares("outdated-shares"), "--shares", "2-of-3", "--shares-out", "shares"
        )
        self.restart("shares")
        lab.run("root", "operator", "rotate-domain-key")

    def last_day(self) -> None:
        kms = self.lab.kms
        self.use(key := self.create("rotated", Tags=[{"TagKey": "team", "TagValue": "zahlungsverkehr ü"}]))
        for _ in range(2):
            kms("RotateKeyOnDemand", KeyId=key)
            self.use(key)
        kms("CreateAlias", AliasName="alias/moved", TargetKeyId=self.keys["rotating"])
        kms("UpdateAlias", AliasName="alias/moved", TargetKeyId=key)
        self.use(self.create("multi-region", MultiRegion=True))
        self.use(key := self.create("disabled"))
        kms("DisableKey", KeyId=key)
        self.use(key := self.create("pending-deletion"))
        kms("ScheduleKeyDeletion", KeyId=key, PendingWindowInDays=30)
        kms("ScheduleKeyDeletion", KeyId=self.create("doomed"), PendingWindowInDays=7)
        self.create("pending-import", Origin="EXTERNAL")
        key = self.create("imported", Origin="EXTERNAL")
        self.import_material("imported", os.urandom(32), "--expires", "300d", "--description", "first")
        self.use(key)
        self.import_material("imported", os.urandom(32), "--new")
        for spec in ["ECC_NIST_P256", "RSA_2048"]:
            key = self.create(
                name := f"withdrawn-{spec}".lower(), Origin="EXTERNAL", KeySpec=spec, KeyUsage="SIGN_VERIFY"
            )
            pair = kms("GenerateDataKeyPair", KeyId=self.keys["rotated"], KeyPairSpec=spec)
            self.import_material(name, base64.b64decode(pair["PrivateKeyPlaintext"]))
            self.use(key)
            kms("DeleteImportedKeyMaterial", KeyId=key)

    def access(self) -> None:
        admin = {"Principal": {"AWS": user("admin")}, "Action": "kms:*"}
        tenant = {"StringEquals": {"kms:EncryptionContext:tenant": "7"}}
        app = {"Principal": {"AWS": user("app")}, "Action": "kms:Decrypt", "Condition": tenant}
        self.use(key := self.create("restricted", Policy=policy(admin, app)))
        self.grants = {
            "named": {
                "Name": "nightly",
                "Operations": ["Encrypt"],
                "Constraints": {"EncryptionContextSubset": CONTEXT},
            },
            "unnamed": {"Operations": ["GenerateDataKey"], "RetiringPrincipal": user("app")},
        }
        for request in self.grants.values():
            request |= {"KeyId": key, "GranteePrincipal": user("batch")}
            self.lab.kms("CreateGrant", **request)
        self.use(self.create("misspelled-policy", Policy=policy(admin, app | {"Action": "kms:Decript"})))
        self.lab.run("root", "principal", "remove", "removed")

    def record(self) -> Json:
        def probe(operation: str, request: Json) -> Json:
            return {"operation": operation, "request": request, "response": self.lab.call("admin", operation, request)}

        uses = [probe(*use) for use in self.uses]
        listings = ["DescribeKey", "GetKeyLastUsage", "ListAliases", "ListResourceTags", "GetKeyPolicy", "ListGrants"]
        listings += ["GetKeyRotationStatus", "GetPublicKey"]
        descriptions = [probe(operation, {"KeyId": key}) for key in self.keys.values() for operation in listings]
        for key in self.keys.values():
            descriptions.append(probe("ListKeyRotations", {"KeyId": key, "IncludeKeyMaterial": "ALL_KEY_MATERIAL"}))
        return {
            "keys": self.keys,
            "grants": self.grants,
            "uses": uses,
            "descriptions": descriptions,
            "tombstone": self.lab.run("admin", "key", "tombstone", self.keys["destroyed"]),
            "principals": self.lab.run("root", "principal", "list")["principals"],
        }

    def write_after_a_snapshot(self) -> None:
        """Leaves changes, and little else, in the log after the leader's snapshot."""
        self.lab.endpoint = self.lab.run("root", "status")["leader"]
        snapshots = self.lab.folder / self.lab.endpoint / "data"
        before = max(snapshots.glob("domains/*/snapshot/*.snap"))
        while max(snapshots.glob("domains/*/snapshot/*.snap")) == before:
            self.lab.kms("GenerateRandom", NumberOfBytes=1)
        self.access()

    def crash_during_a_write(self) -> None:
        """The leader appends a new key that no follower receives."""
        self.lab.kms("GenerateRandom", NumberOfBytes=1)
        for name, node in self.lab.nodes.items():
            if name != self.lab.endpoint:
                node.send_signal(signal.SIGSTOP)
        self.lab.send("admin", "CreateKey", {"Description": "uncommitted"})
        time.sleep(1)
        self.lab.kill()


def make(lab: Lab) -> None:
    maker = Maker(lab)
    lab.set_clock(time.time() - 100 * DAY)
    audit_key = maker.found()
    maker.first_day()
    lab.kill()
    lab.set_clock(time.time())
    maker.restart("outdated-shares")
    maker.replace_keys_of_the_domain()
    maker.last_day()
    maker.write_after_a_snapshot()
    probes = maker.record() | {"audit_key": audit_key, "made_s": round(time.time())}
    lab.run("auditor", "audit", "export", "--out", "export.jsonl")
    maker.crash_during_a_write()
    (lab.folder / "probes.json").write_text(json.dumps(probes, indent=1))

    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:gz") as archive:
        archive.add(lab.folder / lab.endpoint / "data", "old", filter=anonymous)
        for name in ["pki", "shares", "outdated-shares", "material", "export.jsonl", "probes.json"]:
            archive.add(lab.folder / name, name, filter=anonymous)
    print(f"Wrote {FIXTURE}: {len(maker.keys)} keys, {len(maker.uses)} uses, {FIXTURE.stat().st_size} bytes.")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(sys.argv[1], sys.argv[2], Path(folder))
        try:
            make(lab)
        finally:
            lab.kill()


if __name__ == "__main__":
    main()
