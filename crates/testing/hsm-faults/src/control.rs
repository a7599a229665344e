//! The control file of the faulty module: `key = value` lines that the module reads at every call.

use std::path::{Path, PathBuf};

/// The faults to inject. The default injects no fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The affected functions, for example `C_Decrypt`. An empty list means all functions.
    pub functions: Vec<String>,
    /// The delay before every call, in milliseconds.
    pub delay_ms: u64,
    /// A `CKR_…` code that every call returns.
    pub fail_always: Option<u64>,
    /// A `CKR_…` code that only the next call returns.
    pub fail_once: Option<u64>,
    /// Ends the login before the next search for objects, and keeps the session.
    pub log_out_once: bool,
    /// Blocks calls until the flag is cleared.
    pub hang: bool,
    /// Blocks only the next call, for ever.
    pub hang_once: bool,
    /// Kills the calling process with SIGKILL.
    pub crash: bool,
    /// Extra flags that `C_GetTokenInfo` reports.
    pub token_flags: u64,
    /// Lets the token choose the IV, and refuse an IV from the caller.
    pub iv_by_token: bool,
    /// Lets `C_FindObjects` return at most one object.
    pub short_pages: bool,
    /// Lets a search by label find nothing, unless the search also has a `CKA_ID`.
    pub ignores_labels: bool,
    /// The `CKM_…` codes that `C_GetMechanismList` leaves out.
    pub hidden_mechanisms: Vec<u64>,
}

impl Faults {
    /// No fault yet, and only `function` is affected.
    pub fn on(function: &str) -> Self {
        Self { functions: vec![function.to_owned()], ..Self::default() }
    }
}

/// The functions that create, change, export or destroy an object, or change the token.
const CHANGING_FUNCTIONS: [&str; 12] = [
    "C_CopyObject",
    "C_CreateObject",
    "C_DeriveKey",
    "C_DestroyObject",
    "C_GenerateKey",
    "C_GenerateKeyPair",
    "C_InitPIN",
    "C_InitToken",
    "C_SetAttributeValue",
    "C_SetPIN",
    "C_UnwrapKey",
    "C_WrapKey",
];

/// The writer of a control file.
#[derive(Debug)]
pub struct Control {
    path: PathBuf,
    version: std::cell::Cell<u64>,
}

impl Control {
    /// Creates a control file without faults.
    pub fn new(path: &Path) -> Self {
        let control = Self { path: path.to_owned(), version: std::cell::Cell::new(0) };
        control.set(&Faults::default());
        control
    }

    /// The path of the control file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Injects `faults` from the next call on, and re-arms `fail_once`.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn set(&self, faults: &Faults) {
        self.version.set(self.version.get() + 1);
        let hex = |code: Option<u64>| code.map_or("none".to_owned(), |code| format!("{code:#x}"));
        let text = format!(
            "write = {}\nfunctions = {}\ndelay_ms = {}\nfail_always = {}\nfail_once = {}\nhang = {}\n\
             token_flags = {:#x}\niv_by_token = {}\nlog_out_once = {}\nshort_pages = {}\n\
             ignores_labels = {}\nhidden_mechanisms = {}\nhang_once = {}\ncrash = {}\n",
            self.version.get(),
            faults.functions.join(","),
            faults.delay_ms,
            hex(faults.fail_always),
            hex(faults.fail_once),
            faults.hang,
            faults.token_flags,
            faults.iv_by_token,
            faults.log_out_once,
            faults.short_pages,
            faults.ignores_labels,
            faults.hidden_mechanisms.iter().map(u64::to_string).collect::<Vec<_>>().join(","),
            faults.hang_once,
            faults.crash,
        );
        let temporary = self.path.with_extension("new");
        std::fs::write(&temporary, text).expect("the control file can be written");
        std::fs::rename(&temporary, &self.path).expect("the control file can be renamed");
    }

    /// The functions called so far, in order.
    pub fn calls(&self) -> Vec<String> {
        let text = std::fs::read_to_string(calls_path(&self.path)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The calls so far that can create, change, export or destroy an object.
    pub fn changing_calls(&self) -> Vec<String> {
        self.calls().into_iter().filter(|call| CHANGING_FUNCTIONS.contains(&&**call)).collect()
    }

    /// The number of calls to `function` so far.
    pub fn count(&self, function: &str) -> usize {
        self.calls().iter().filter(|call| *call == function).count()
    }
}

/// The file where the module logs every call.
pub(crate) fn calls_path(control: &Path) -> PathBuf {
    control.with_extension("calls")
}

/// Reads a control file. Returns the version of the file, and the faults.
pub(crate) fn read(path: &Path) -> (u64, Faults) {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let mut faults = Faults::default();
    let mut version = 0;
    for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let value = value.trim();
        let code = value.strip_prefix("0x").and_then(|hex| u64::from_str_radix(hex, 16).ok());
        match key.trim() {
            "write" => version = value.parse().unwrap_or(0),
            "functions" => {
                faults.functions =
                    value.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
            }
            "delay_ms" => faults.delay_ms = value.parse().unwrap_or(0),
            "fail_always" => faults.fail_always = code,
            "fail_once" => faults.fail_once = code,
            "hang" => faults.hang = value == "true",
            "hang_once" => faults.hang_once = value == "true",
            "crash" => faults.crash = value == "true",
            "token_flags" => faults.token_flags = code.unwrap_or(0),
            "iv_by_token" => faults.iv_by_token = value == "true",
            "log_out_once" => faults.log_out_once = value == "true",
            "short_pages" => faults.short_pages = value == "true",
            "ignores_labels" => faults.ignores_labels = value == "true",
            "hidden_mechanisms" => {
                faults.hidden_mechanisms =
                    value.split(',').filter_map(|code| code.parse().ok()).collect();
            }
            _ => {}
        }
    }
    (version, faults)
}
