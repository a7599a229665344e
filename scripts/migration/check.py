"""Migrates the fixture of commit b0f2417, and compares the new domain with the responses of the old cluster.

The fixture is frozen. It has the disk of the last leader of three nodes that lived through 100 days, their throw-away
certificates and operator shares, an audit export, and `probes.json`: requests with the responses of the old cluster.

All processes run at the time at which the fixture was made, so its certificates and dates never pass by themselves.
"""

import contextlib
import fcntl
import hashlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lib.harness.client import encode
from migration.lab import DAY, FIXTURE, Json, Lab, share_flags, wait_for

# The last use of a key points into the new audit log. Messages are for people.
CHANGED_MEMBERS = {"CloudTrailEventId", "message", "Message"}
NEW_SETTINGS = 'cache_dir = "cache"\nstart_code_file = "start-code"'


def expect(holds: object, what: object) -> None:
    if not holds:
        raise AssertionError(what)


def has_all(new: object, old: object) -> bool:
    """Whether `new` equals `old`, except for added members and the order of lists."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(has_all(new.get(name), value) for name, value in old.items() if name not in CHANGED_MEMBERS)
    if isinstance(old, list) and isinstance(new, list):
        return len(new) == len(old) and all(any(has_all(item, wanted) for item in new) for wanted in old)
    return new == old


def fingerprint(folder: Path) -> dict[Path, tuple[int, int, bytes]]:
    def digest(path: Path) -> bytes:
        return hashlib.sha256(path.read_bytes()).digest() if path.is_file() else b""

    return {path: (path.stat().st_mtime_ns, path.stat().st_mode, digest(path)) for path in [folder, *folder.rglob("*")]}


@contextlib.contextmanager
def replaced(path: Path, content: bytes | None) -> Iterator[None]:
    """Gives a file other content for a while. `None` removes the file."""
    aside = path.rename(path.with_name("aside"))
    if content is not None:
        path.write_bytes(content)
    yield
    aside.replace(path)


def flipped(path: Path, offset: int) -> contextlib.AbstractContextManager[None]:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    return replaced(path, bytes(content))


class Check:
    def __init__(self, lab: Lab) -> None:
        self.lab, self.folder = lab, lab.folder
        self.old: Json = json.loads((lab.folder / "probes.json").read_text())
        self.keys: dict[str, str] = self.old["keys"]
        self.old_shares = share_flags(sorted((lab.folder / "shares").iterdir())[1:])
        self.new_shares = share_flags([Path(f"new-shares/operator-share-{number}") for number in (1, 3, 4)])
        stored = self.response_of("GetKeyPolicy", "misspelled-policy")["Policy"]
        (lab.folder / "corrected.json").write_text(stored.replace("Decript", "Decrypt"))
        lab.set_clock(self.old["made_s"] + 3_600)

    def response_of(self, operation: str, name: str) -> Json:
        wanted = {"operation": operation, "request": {"KeyId": self.keys[name]}}
        probes: list[dict[str, Json]] = self.old["descriptions"]
        return next(probe["response"] for probe in probes if has_all(probe, wanted))

    def migrate(
        self, shares: list[str | Path] | None = None, corrects: bool = True, **changed: str
    ) -> list[str | Path]:
        flags = {
            "from": "old",
            "config": "n1/conclave.toml",
            "shares_out": "new-shares",
            "old_audit_out": "whole.jsonl",
        }
        if corrects:
            flags["key_policy"] = f"{self.keys['misspelled-policy']}=corrected.json"
        given = [f"--{name.replace('_', '-')}={value}" for name, value in (flags | changed).items() if value]
        return ["migrate", *given, *(shares or self.old_shares)]

    def refused(self, cause: str, words: list[str | Path]) -> str:
        done = self.lab.attempt(None, *words)
        expect(done.returncode in (1, 2) and cause in done.stderr, f"{cause}: {done}")
        left = [*self.folder.glob("new-shares/*"), *self.folder.glob("*whole*"), *self.folder.glob("n1/data/domains")]
        expect(not left, f"{cause}: {left} were left")
        return done.stdout

    def refuses_bad_disks(self) -> None:
        [domain] = (self.folder / "old/domains").iterdir()
        log, snapshot, audit = (min((domain / name).glob("0*")) for name in ("raft", "snapshot", "audit"))
        snapshot = max(snapshot.parent.glob("*.snap"))
        words = [*self.migrate(), "--yes"]
        with flipped(log, 4_200):
            self.refused(f"{log.name} is damaged: sector 8 has a wrong checksum", words)
        with flipped(snapshot, 1_000):
            self.refused(f"{snapshot.name} is damaged", words)
        # The log loses whole batches at its end, which only the audit log reveals.
        content = log.read_bytes()
        end = len(content.rstrip(b"\0")) // 4_096 * 4_096 - 20 * 4_096
        with replaced(log, content[:end] + bytes(len(content) - end)):
            self.refused("has lost committed writes", words)
        with replaced(audit, None):
            self.refused("--without-old-audit", words)
            self.lab.run(None, *self.migrate(old_audit_out=""), "--without-old-audit", "--dry-run")
        with (self.folder / "old/lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.refused("is in use", words)
        self.lab.configure("n2", NEW_SETTINGS, data_dir="../copy")
        subprocess.run(["cp", "-a", "--sparse=always", "old", "copy"], cwd=self.folder, check=True)
        before = fingerprint(self.folder / "copy/domains")
        self.refused("`conclave migrate`", ["server", "--config", "n2/conclave.toml"])
        self.refused("`conclave migrate`", ["recover", "inspect", "--data-dir", "copy"])
        expect(fingerprint(self.folder / "copy/domains") == before, "a refusal has changed the old directory")

    def refuses_mistakes(self) -> None:
        self.refused("the threshold is 2", self.migrate(self.old_shares[:2] * 2))
        self.refused(
            "generation 1 instead of 2", self.migrate(share_flags([*(self.folder / "outdated-shares").iterdir()]))
        )
        self.refused("kms:Decript", self.migrate(corrects=False))
        self.refused("is never changed", self.migrate(shares_out="n1/../old/shares"))
        self.refused("a directory of their own", [*self.migrate(shares_out="outdated-shares"), "--dry-run"])
        self.refused("does not exist", [*self.migrate(old_audit_out="absent/whole.jsonl"), "--dry-run"])
        nobody = {"AWS": "arn:aws:iam::111122223333:user/nobody"}
        statement = {"Effect": "Allow", "Principal": nobody, "Action": "kms:*", "Resource": "*"}
        (self.folder / "lockout.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        self.refused("no key-administrator", self.migrate(key_policy=f"{self.keys['misspelled-policy']}=lockout.json"))
        self.lab.configure("n2", NEW_SETTINGS, data_dir="../old")
        self.refused("is never changed", self.migrate(config="n2/conclave.toml"))
        review = self.refused("give --yes", self.migrate())
        for text in [
            "last write:",
            "key-importer",
            "batch loses kms:Encrypt",
            "Kept, but uncertain",
            "alias/multi-region",
        ]:
            expect(text in review, f"{text}: {review}")
        # The last step fails, after the shares and the export are written.
        (self.folder / "n1/data").mkdir()
        (self.folder / "n1/data/stray").touch()
        self.refused("is not empty", [*self.migrate(), "--yes"])
        (self.folder / "n1/data/stray").unlink()

    def migrates(self) -> Json:
        result = self.lab.run(None, *self.migrate(), "--yes")
        source = result["source"]
        expect(source["snapshot_index"] < source["committed_index"] < source["last_index"], source)
        expect([change["action"] for change in source["uncertain_changes"]] == ["CreateKey"], source)
        expect((result["keys"], result["tombstones"], result["overdue"]) == (len(self.keys), 1, []), result)
        self.lab.env["CONCLAVE_DOMAIN_ID"] = result["domain_id"]
        self.lab.env["CONCLAVE_AUDIT_KEY"] = result["audit_key"]
        self.lab.env["CONCLAVE_START_CODES"] = str(self.folder / "n1/start-code")
        self.lab.start("n1")
        expect(
            self.lab.attempt("root", "recover", "finish", *self.old_shares).returncode != 0, "old shares open the node"
        )
        self.lab.run("root", "recover", "finish", *self.new_shares)
        [arn] = source["uncertain_changes"][0]["resources"]
        expect(self.lab.kms("DescribeKey", KeyId=arn)["KeyMetadata"]["Description"] == "uncommitted", arn)
        return result

    def repeats(self, probes: list[Json]) -> None:
        for probe in probes:
            # An operation that did not apply to the key has told nothing about the stored data.
            if probe["response"].get("__type") == "UnsupportedOperationException":
                continue
            response = self.lab.call("admin", probe["operation"], probe["request"])
            old = json.loads(json.dumps(probe["response"]).replace("Decript", "Decrypt"))
            expect(has_all(response, old) and ("__type" in response) == ("__type" in old), f"{probe}, now {response}")

    def has_the_same_records(self) -> None:
        self.repeats(self.old["descriptions"])
        self.repeats(self.old["uses"])
        tombstone = self.lab.run("admin", "key", "tombstone", self.keys["destroyed"])
        kept = {name: value for name, value in self.old["tombstone"].items() if name in ("arn", "destroyed_ms")}
        expect(has_all(tombstone, kept), f"{self.old['tombstone']}, now {tombstone}")
        principals = self.old["principals"]
        next(it for it in principals if it["name"] == "admin")["roles"].append("key-importer")
        expect(has_all(self.lab.run("root", "principal", "list")["principals"], principals), principals)

    def revives_keys(self) -> None:
        """After a key is usable again, its old ciphertexts decrypt and its old signatures verify."""
        lab = self.lab
        lab.kms("CancelKeyDeletion", KeyId=self.keys["pending-deletion"])
        for name in ["disabled", "pending-deletion"]:
            lab.kms("EnableKey", KeyId=self.keys[name])
        for name in ["expired", "withdrawn-ecc_nist_p256", "withdrawn-rsa_2048"]:
            lab.run("admin", "key", "import", self.keys[name], "--in", f"material/{name}")
        failed = [probe for probe in self.old["uses"] if "__type" in probe["response"]]
        left = [probe for probe in failed if "__type" in lab.call("admin", probe["operation"], probe["request"])]
        expect(len(failed) > 10 and len(left) == 2, f"only the two ciphertexts of the destroyed key may fail: {left}")

    def enforces_access(self) -> None:
        call, key = self.lab.call, self.keys["restricted"]
        decrypt = next(it["request"] for it in self.old["uses"] if it["request"].get("KeyId") == key)
        encrypt = {"KeyId": key, "Plaintext": encode(b"new"), "EncryptionContext": {"tenant": "7"}}
        for principal, operation, request, is_allowed in [
            ("app", "Decrypt", decrypt, True),
            ("app", "Encrypt", encrypt, False),
            ("batch", "Decrypt", decrypt, False),
            ("batch", "Encrypt", encrypt, True),
            ("batch", "Encrypt", encrypt | {"EncryptionContext": {}}, False),
            ("batch", "GenerateDataKey", {"KeyId": key, "KeySpec": "AES_256"}, True),
            ("removed", "GenerateRandom", {"NumberOfBytes": 1}, False),
        ]:
            error = call(principal, operation, request).get("__type")
            expect(error == (None if is_allowed else "AccessDeniedException"), (principal, operation, error))

    def keeps_the_ids_of_grants(self) -> None:
        kms, key = self.lab.kms, self.keys["restricted"]
        old = {grant.get("Name"): grant["GrantId"] for grant in self.response_of("ListGrants", "restricted")["Grants"]}
        named = old.pop("nightly")
        [unnamed] = old.values()
        expect(kms("CreateGrant", **self.old["grants"]["named"])["GrantId"] == named, "a second grant of the name")
        [listed] = kms("ListGrants", KeyId=key, GrantId=named)["Grants"]
        expect(listed["GrantId"] == named, listed)
        for other_key, other_id in [(self.keys["rotated"], named), (key, "00" * 8 + named[16:])]:
            response = self.lab.call("admin", "RevokeGrant", {"KeyId": other_key, "GrantId": other_id})
            expect(response.get("__type") == "NotFoundException", response)
        kms("RevokeGrant", KeyId=key, GrantId=named)
        # A token of both formats is 1, the key's id and the grant's id. Only `app` may retire this grant.
        token = {"GrantToken": encode(bytes.fromhex("01" + key.replace("-", "") + unnamed))}
        expect("__type" in self.lab.call("batch", "RetireGrant", token), "the grantee retires the grant")
        expect(self.lab.call("app", "RetireGrant", token) == {}, "the old token retires nothing")
        expect(kms("ListGrants", KeyId=key)["Grants"] == [], "a grant is left")
        expect("__type" in self.lab.call("batch", "GenerateDataKey", {"KeyId": key, "KeySpec": "AES_256"}), "allowed")

    def links_the_audit_logs(self) -> None:
        lab = self.lab
        verify = ["audit", "verify", "--audit-key", self.old["audit_key"], "--in"]
        earlier = lab.run(None, *verify, "export.jsonl")
        earlier_requests = lab.run("auditor", "audit", "list", "--until", "1d")
        expect("begins with the migration" in str(earlier_requests["warnings"]), earlier_requests)
        lab.run("auditor", "audit", "export", "--out", "new.jsonl")
        lab.run(None, "audit", "verify", "--in", "new.jsonl")
        entries = [json.loads(line).get("entry", {}) for line in (self.folder / "new.jsonl").read_text().splitlines()]
        [link] = [entry for entry in entries if entry.get("action") == "MigrateDomain"]
        named = {pair["name"]: pair["value"] for pair in link["parameters"]}
        end = f"{named['previousAuditSize']}:{named['previousAuditHead']}"
        whole = lab.run(None, *verify, "whole.jsonl", "--expect", earlier["expect"], "--expect", end)
        expect((whole["head"], named["previousAuditKey"]) == (named["previousAuditHead"], self.old["audit_key"]), whole)
        export = self.folder / "export.jsonl"
        with replaced(export, export.read_bytes().replace(b'"principal":"admin"', b'"principal":"other"', 1)):
            expect(lab.attempt(None, *verify, export).returncode == 5, "a changed export of format 1 verifies")

    def acts_on_the_old_dates(self) -> None:
        lab = self.lab
        lab.kill()
        lab.set_clock(self.old["made_s"] + 301 * DAY)
        lab.start("n1")
        lab.run("root", "operator", "unseal", *self.new_shares)

        def state(name: str) -> object:
            return lab.call("admin", "DescribeKey", {"KeyId": self.keys[name]}).get("KeyMetadata", {}).get("KeyState")

        wait_for("the expiry", lambda: state("imported") == "PendingImport")
        wait_for(
            "the rotation", lambda: len(lab.kms("ListKeyRotations", KeyId=self.keys["rotating"])["Rotations"]) == 2
        )
        wait_for("the deletion", lambda: lab.attempt("admin", "key", "tombstone", self.keys["doomed"]).returncode == 0)


def check(lab: Lab) -> None:
    subprocess.run(["tar", "-xzf", FIXTURE], cwd=lab.folder, check=True)
    lab.configure("n1", NEW_SETTINGS)
    steps = Check(lab)
    steps.refuses_bad_disks()
    before = fingerprint(lab.folder / "old")
    steps.refuses_mistakes()
    result = steps.migrates()
    steps.has_the_same_records()
    steps.revives_keys()
    steps.enforces_access()
    steps.keeps_the_ids_of_grants()
    steps.links_the_audit_logs()
    steps.acts_on_the_old_dates()
    expect(fingerprint(lab.folder / "old") == before, "the source has changed")
    print(
        f"Migrated {result['keys']} keys of commit b0f2417: {len(steps.old['uses'])} old ciphertexts, signatures and MACs agree."
    )


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(sys.argv[1], sys.argv[2], Path(folder))
        try:
            check(lab)
        finally:
            lab.kill()


if __name__ == "__main__":
    main()
