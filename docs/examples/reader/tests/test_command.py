"""Opens every vector through the command, as a user would."""

import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

from .support import (
    BOM,
    CIPHERTEXTS,
    MANIFEST,
    REPOSITORY,
    SHARE_FILES,
    VECTORS,
    Result,
    TestCase,
    ciphertext,
    flip,
    run,
)

EXPORT = VECTORS / MANIFEST["export"]["file"]
RECEIPT = VECTORS / MANIFEST["receipt"]["file"]
AUDIT_KEY = f"--audit-key={MANIFEST['audit_key']}"
ERASED_KEY = f"--key={MANIFEST['receipt']['key_id']}"


def decrypt(name: str, *options: str, share_files: list[Path] = SHARE_FILES[:3], file: Path | None = None) -> Result:
    vector = CIPHERTEXTS[name]
    return run(
        "decrypt",
        file or VECTORS / vector["file"],
        f"--repository={REPOSITORY}",
        *(f"--share-file={path}" for path in share_files),
        *(f"--context={key}={value}" for key, value in vector["context"].items()),
        *options,
    )


class CommandTest(TestCase):
    def assert_fails(self, result: Result, reason: str, status: int = 1) -> None:
        self.assertEqual((result.status, result.stdout), (status, b""))
        self.assertIn(reason, result.stderr)

    def test_every_ciphertext_has_its_expected_result(self) -> None:
        self.assertEqual(set(CIPHERTEXTS), {path.stem for path in (VECTORS / "ciphertexts").iterdir()})
        for name, vector in CIPHERTEXTS.items():
            with self.subTest(name):
                result = decrypt(name)
                self.assertIn(MANIFEST["backup_id"], result.stderr)
                if vector["material_in"] == "nowhere":
                    self.assert_fails(result, f"key {vector['key_id']}: it was destroyed")
                else:
                    self.assertEqual(result.status, 0)
                    self.assertEqual(result.stdout, (VECTORS / vector["plaintext_file"]).read_bytes())
                    self.assertEqual(hashlib.sha256(result.stdout).hexdigest(), vector["plaintext_sha256"])

    def test_the_export_has_its_expected_size_and_root(self) -> None:
        result = run("verify-export", EXPORT, AUDIT_KEY)
        self.assertEqual(result.status, 0)
        self.assertIn(f"verified {MANIFEST['export']['size']} entries", result.stdout.decode())
        self.assertIn(f"root: {MANIFEST['export']['root']}", result.stdout.decode())

    def test_the_receipt_proves_the_erasure(self) -> None:
        result = run("verify-receipt", RECEIPT, AUDIT_KEY, ERASED_KEY)
        self.assertEqual(result.status, 0)
        self.assertIn(MANIFEST["receipt"]["key_id"], result.stdout.decode())
        self.assertIn("cannot rule out: none", result.stdout.decode())

    def test_a_bom_and_crlf_change_nothing(self) -> None:
        for prefix, newline in [(BOM, b"\n"), (b"", b"\r\n"), (BOM, b"\r\n")]:
            export, receipt, *shares = (
                self.write(prefix + path.read_bytes().replace(b"\n", newline))
                for path in [EXPORT, RECEIPT, *SHARE_FILES[:3]]
            )
            self.assertEqual(decrypt("no-context", share_files=shares), decrypt("no-context"))
            self.assertEqual(run("verify-export", export, AUDIT_KEY), run("verify-export", EXPORT, AUDIT_KEY))
            self.assertEqual(
                run("verify-receipt", receipt, AUDIT_KEY, ERASED_KEY),
                run("verify-receipt", RECEIPT, AUDIT_KEY, ERASED_KEY),
            )

    def test_a_damaged_last_frame_releases_no_plaintext(self) -> None:
        self.assert_fails(decrypt("streamed", file=self.write(flip(ciphertext("streamed"), -1))), "frame 2")

    def test_a_misnamed_journal_object_gets_a_warning(self) -> None:
        repository = shutil.copytree(REPOSITORY, self.scratch() / "repository", copy_function=shutil.copyfile)
        option = f"--repository={repository}"
        (repository / "keys" / "notes.txt").touch()
        self.assertEqual(decrypt("no-context", option), decrypt("no-context"))
        newest = max(repository.glob("keys/*.keys"), key=lambda path: int(path.name.split("-")[0]))
        for name in ("lost.keys", f"0{newest.name}", f"{newest.stem.upper()}.keys"):
            misnamed = newest.rename(newest.with_name(name))
            result = decrypt("no-context", option)
            with self.subTest(name):
                self.assertEqual((result.status, result.stdout), (0, decrypt("no-context").stdout))
                self.assertIn(f"warning: {misnamed} is misnamed", result.stderr)
            misnamed.rename(newest)

    def test_a_misnamed_journal_object_is_reported_with_its_gap(self) -> None:
        repository = shutil.copytree(REPOSITORY, self.scratch() / "repository", copy_function=shutil.copyfile)
        oldest = min(repository.glob("keys/*.keys"), key=lambda path: int(path.name.split("-")[0]))
        misnamed = oldest.rename(oldest.with_name("lost.keys"))
        result = decrypt("no-context", f"--repository={repository}")
        self.assert_fails(result, "an earlier object is missing")
        self.assertIn(f"warning: {misnamed} is misnamed", result.stderr)

    def test_mistakes_get_a_message(self) -> None:
        self.assert_fails(decrypt("no-context", share_files=SHARE_FILES[:2]), "too few shares")
        self.assert_fails(decrypt("no-context", "--context=a"), "NAME=VALUE")
        self.assert_fails(decrypt("no-context", "--context=a=1", "--context=a=2"), "repeats")
        self.assert_fails(decrypt("no-context", f"--repository={self.scratch()}"), "backups")
        self.assert_fails(decrypt("no-context", file=EXPORT), "not a ciphertext")
        self.assert_fails(run("verify-export", RECEIPT, AUDIT_KEY), "not an audit export")
        self.assert_fails(run("verify-export", self.write(b""), AUDIT_KEY), "not an audit export")
        self.assert_fails(run("verify-export", self.scratch() / "absent", AUDIT_KEY), "absent")
        self.assert_fails(run("verify-export", EXPORT, "--audit-key=secret"), "audit key: expected the form")
        self.assert_fails(run("verify-receipt", EXPORT, AUDIT_KEY, ERASED_KEY), "not a receipt")

    def test_an_unsupported_input_has_its_own_status(self) -> None:
        self.assert_fails(decrypt("no-context", file=self.write(b"vault:v1:AAAA")), "does not support", status=3)

    def test_the_package_runs_as_a_program(self) -> None:
        command = [sys.executable, "-m", "conclave_reader", "verify-export", RECEIPT, AUDIT_KEY]
        result = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, check=False)
        self.assertEqual((result.returncode, result.stderr), (1, f"error: {RECEIPT}: this is not an audit export\n"))
