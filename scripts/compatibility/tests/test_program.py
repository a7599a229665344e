import json
import subprocess
import tempfile
import unittest
from pathlib import Path

from compatibility.program import CRATES, compile_program, find_libraries, run_program
from compatibility.release import ROOT
from compatibility.report import GateError
from lib.harness.client import Client

CLIENT = "pub struct Client; impl Client { pub fn encrypt(&self) -> u8 { 1 } }"
PROGRAM = 'fn main() { assert!(conclave_client::Client.encrypt() == 1, "another result"); }\n'


class ProgramTest(unittest.TestCase):
    """Runs the real compiler, with a client crate of one method."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def breaks(self, client):
        library = self.folder / "libconclave_client.rlib"
        argv = ["rustc", "--crate-type=lib", "--crate-name=conclave_client", f"-o{library}", "-"]
        subprocess.run(argv, input=client, text=True, cwd=ROOT, check=True)
        source = self.folder / "program.rs"
        source.write_text(PROGRAM)
        program = self.folder / "program"
        errors = compile_program(source, {"conclave_client": library}, program)
        return errors or run_program(program, Client(program, self.folder))

    def test_a_deprecated_method_passes(self):
        self.assertEqual(self.breaks(CLIENT.replace("pub fn", "#[deprecated] pub fn")), [])

    def test_a_renamed_method_of_the_client_fails(self):
        [line] = self.breaks(CLIENT.replace("encrypt", "encipher"))
        self.assertRegex(line, r"^no longer compiles: program.rs:1:\d+: error\[E0599\]: no method named `encrypt`")

    def test_another_result_fails(self):
        [line] = self.breaks(CLIENT.replace("{ 1 }", "{ 2 }"))
        self.assertRegex(line, "^the program fails with exit code 101: .*another result")

    def test_libraries_come_from_the_first_path_that_has_them(self):
        messages = self.folder / "messages"
        messages.write_text("".join(json.dumps({"filenames": [f"/deps/lib{crate}-1.rlib"]}) + "\n" for crate in CRATES))
        (self.folder / "libtokio-2.rlib").touch()
        libraries = find_libraries([self.folder, messages])
        self.assertEqual(libraries["tokio"], self.folder / "libtokio-2.rlib")
        self.assertEqual(libraries["conclave_client"], Path("/deps/libconclave_client-1.rlib"))
        with self.assertRaisesRegex(GateError, "no build of conclave_client"):
            find_libraries([self.folder])
        (self.folder / "libtokio-3.rlib").touch()
        with self.assertRaisesRegex(GateError, "several builds of the crate tokio"):
            find_libraries([self.folder, messages])
