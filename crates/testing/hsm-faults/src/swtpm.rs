//! Software TPMs for tests: swtpm on a Unix socket, behind the module of tpm2-pkcs11.
//!
//! No resource manager stands between the two. So the objects of a killed process stay in the TPM
//! until [`SoftTpm::reboot`] or [`SoftTpm::lose_power`], as if the whole server had failed.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use conclave_prerequisites::{has, has_programs};

/// The user PIN of every token.
pub const PIN: &str = "2468-1357";
const SO_PIN: &str = "87654321";
const NEEDED: &str = "Debian: apt-get install swtpm libtpm2-pkcs11-1 libtss2-tcti-swtpm0 opensc";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// `TPM2_Shutdown(TPM_SU_CLEAR)`.
const SHUTDOWN: &[u8] = b"\x80\x01\0\0\0\x0c\0\0\x01\x45\0\0";
/// `TPM2_DictionaryAttackLockReset`, with an empty password.
const CLEAR_LOCKOUT: &[u8] =
    b"\x80\x02\0\0\0\x1b\0\0\x01\x39\x40\0\0\x0a\0\0\0\x09\x40\0\0\x09\0\0\0\0\0";

/// The path of tpm2-pkcs11's module. Without root, `.ci/run` unpacks the module into a prefix
/// on the `PATH`.
///
/// # Panics
/// If the module is not installed.
pub fn module() -> PathBuf {
    find_module().expect(NEEDED)
}

/// Returns `false`, and reports the skipped test, if the software TPM or its tools are not installed.
pub fn ready() -> bool {
    has("tpm2-pkcs11", find_module().is_some()) && has_programs(&["swtpm", "pkcs11-tool"])
}

/// Like [`ready`], for [`SoftTpm::with_secret`].
pub fn ready_to_import() -> bool {
    ready() && has_programs(&["tpm2_ptool", "tpm2_import"])
}

fn find_module() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let file = format!("../lib/{}-linux-gnu/libtpm2_pkcs11.so.1", std::env::consts::ARCH);
    std::env::split_paths(&path).map(|bin| bin.join(&file)).find(|path| path.exists())
}

/// A running TPM with one token. All methods panic after a failure.
#[derive(Debug)]
pub struct SoftTpm {
    dir: PathBuf,
    label: String,
    process: Child,
}

impl SoftTpm {
    /// Starts a new TPM in a new directory, and creates the token `label`.
    pub fn create(dir: &Path, label: &str) -> Self {
        std::fs::create_dir_all(dir.join("store")).expect("the directory can be written");
        let mut tpm = Self { dir: dir.to_owned(), label: label.to_owned(), process: spawn(dir) };
        tpm.wait_for_socket();
        tpm.run_tool(&["--init-token", "--label", label, "--so-pin", SO_PIN]);
        tpm.run_tool(&[
            "--init-pin",
            "--login",
            "--login-type",
            "so",
            "--so-pin",
            SO_PIN,
            "--new-pin",
            PIN,
        ]);
        // The module leaves its primary key in one of the TPM's three slots.
        tpm.reboot();
        tpm
    }

    /// Like [`Self::create`], and imports the HMAC key `secret_label`. PKCS#11 cannot do that in a TPM.
    pub fn with_secret(dir: &Path, label: &str, secret_label: &str, value: &[u8; 32]) -> Self {
        std::fs::create_dir_all(dir.join("store")).expect("the directory can be written");
        let mut tpm = Self { dir: dir.to_owned(), label: label.to_owned(), process: spawn(dir) };
        tpm.wait_for_socket();
        let file = dir.join("secret");
        std::fs::write(&file, value).expect("the directory can be written");
        let file = file.to_string_lossy();
        tpm.write_wrappers();
        tpm.run_ptool(&["init"]);
        tpm.run_ptool(&[
            "addtoken",
            "--pid=1",
            "--label",
            label,
            "--sopin",
            SO_PIN,
            "--userpin",
            PIN,
        ]);
        let names = ["--label", label, "--userpin", PIN, "--key-label", secret_label];
        tpm.run_ptool(&[&["import", "--algorithm=hmac", "--privkey", &file], &names[..]].concat());
        // The tool claims that every secret key can decrypt.
        tpm.run_ptool(&["objmod", "--id=1", "--key=CKA_DECRYPT", "--type=bool", "--value=false"]);
        tpm.reboot();
        tpm
    }

    /// The variables that lead the module to the TPM and to its store.
    pub fn env(&self) -> BTreeMap<String, String> {
        let dir = self.dir.display();
        let mut env = BTreeMap::from([
            ("TPM2_PKCS11_TCTI".to_owned(), format!("swtpm:path={dir}/socket")),
            ("TPM2_PKCS11_STORE".to_owned(), format!("{dir}/store")),
        ]);
        env.extend(library_path());
        env
    }

    /// Restarts the TPM after an orderly shutdown.
    pub fn reboot(&mut self) {
        self.send(SHUTDOWN);
        self.lose_power();
    }

    /// Restarts the TPM without a shutdown. The TPM counts a wrong PIN, and locks at the third.
    pub fn lose_power(&mut self) {
        self.kill();
        self.process = spawn(&self.dir);
        self.wait_for_socket();
    }

    /// Does the same as `tpm2_dictionarylockout --clear-lockout`.
    pub fn clear_lockout(&self) {
        self.send(CLEAR_LOCKOUT);
    }

    /// The labels of all objects in the token. A key pair has two objects.
    pub fn labels(&self) -> Vec<String> {
        let listed = self.run_tool(&["--login", "--pin", PIN, "--list-objects"]);
        let listed = String::from_utf8_lossy(&listed);
        let labels = listed.lines().filter_map(|line| line.trim().strip_prefix("label:"));
        labels.map(|label| label.trim().to_owned()).collect()
    }

    /// Reads a public key without the PIN, as the DER of a `SubjectPublicKeyInfo`.
    pub fn public_key(&self, label: &str) -> Vec<u8> {
        self.run_tool(&["--read-object", "--type", "pubkey", "--label", label])
    }

    fn run_tool(&self, args: &[&str]) -> Vec<u8> {
        let mut tool = Command::new("pkcs11-tool");
        tool.arg("--module").arg(module()).args(args).envs(self.env());
        let output = tool.output().expect(NEEDED);
        assert!(output.status.success(), "{args:?} on {}: {output:?}", self.label);
        output.stdout
    }

    /// Each program that `tpm2_ptool` runs would leave its objects in the TPM's three slots.
    fn write_wrappers(&self) {
        let bin = self.dir.join("bin");
        let script =
            "#!/bin/sh\nPATH=${PATH#*:}\n\"${0##*/}\" \"$@\" && exec tpm2_flushcontext -t\n";
        std::fs::create_dir_all(&bin).expect("the directory can be written");
        for tool in ["createprimary", "create", "evictcontrol", "import", "load", "sign", "unseal"]
        {
            let path = bin.join(format!("tpm2_{tool}"));
            std::fs::write(&path, script).expect("the directory can be written");
            std::fs::set_permissions(path, Permissions::from_mode(0o700))
                .expect("the file is ours");
        }
    }

    fn run_ptool(&self, args: &[&str]) {
        let mut env = self.env();
        let path = std::env::var("PATH").unwrap_or_default();
        env.insert("PATH".to_owned(), format!("{}/bin:{path}", self.dir.display()));
        let mut tool = Command::new("tpm2_ptool");
        tool.args(args).env("TPM2TOOLS_TCTI", &env["TPM2_PKCS11_TCTI"]).envs(&env);
        let output = tool.output().expect("Debian: apt-get install libtpm2-pkcs11-tools");
        assert!(output.status.success(), "{args:?} on {}: {output:?}", self.label);
    }

    fn send(&self, command: &[u8]) {
        let mut socket = UnixStream::connect(self.dir.join("socket")).expect("the TPM runs");
        socket.write_all(command).expect("the TPM reads");
        let mut header = [0; 10];
        socket.read_exact(&mut header).expect("the TPM answers");
        assert_eq!(header[6..], [0; 4], "the TPM of {} refuses {command:x?}", self.label);
    }

    fn wait_for_socket(&mut self) {
        let started = Instant::now();
        let is_open = |name| UnixStream::connect(self.dir.join(name)).is_ok();
        while !(is_open("socket") && is_open("socket.ctrl")) {
            assert!(matches!(self.process.try_wait(), Ok(None)), "swtpm has ended");
            assert!(started.elapsed() < START_TIMEOUT, "swtpm does not listen");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for SoftTpm {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(dir: &Path) -> Child {
    // swtpm prints a line for each command, which would hide the output of a test.
    let log = std::fs::File::create(dir.join("log")).expect("the directory can be written");
    let dir = dir.display();
    Command::new("swtpm")
        .args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"])
        .args(["--tpmstate", &format!("dir={dir}")])
        .args(["--server", &format!("type=unixio,path={dir}/socket")])
        .args(["--ctrl", &format!("type=unixio,path={dir}/socket.ctrl")])
        .envs(library_path())
        .stdin(Stdio::null())
        .stderr(log)
        .spawn()
        .expect(NEEDED)
}

/// Lets unpacked programs find their libraries.
fn library_path() -> Option<(String, String)> {
    let module = module();
    let dir = module.parent()?.display();
    Some(("LD_LIBRARY_PATH".to_owned(), format!("{dir}:{dir}/swtpm")))
}
