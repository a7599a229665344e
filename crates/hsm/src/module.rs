//! The vendor's shared library: loaded once, and initialized for one connection at a time.
//!
//! PKCS#11 state is global to the process, so finalizing a module ends all sessions. Therefore a
//! library has at most one [`Module`] at a time. The library stays loaded until the process ends,
//! because several vendors' libraries crash when unloaded.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Function, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::slot::{Slot, TokenInfo};
use parking_lot::{Mutex, MutexGuard};
use tracing::debug;

use crate::clock::CallClock;
use crate::error::{HsmError, classify_error};
use crate::settings::TokenSelector;

struct LoadedLibrary {
    path: PathBuf,
    library: Pkcs11,
    in_use: bool,
}

static LOADED: Mutex<Vec<LoadedLibrary>> = Mutex::new(Vec::new());

fn loaded() -> MutexGuard<'static, Vec<LoadedLibrary>> {
    LOADED.lock()
}

/// An initialized module. Dropping the value finalizes the module.
pub(crate) struct Module {
    path: PathBuf,
    library: Pkcs11,
    clock: Arc<CallClock>,
}

impl Module {
    pub(crate) fn open(path: &Path, clock: &Arc<CallClock>) -> Result<Self, HsmError> {
        let library = clock.time(|| acquire_library(path))?;
        let module = Self { path: path.to_owned(), library, clock: Arc::clone(clock) };
        let args = CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK);
        match clock.time(|| module.library.initialize(args)) {
            // The module is still initialized if an earlier connection failed to finalize.
            Ok(()) | Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok(module),
            Err(error) => Err(classify_error(&error)),
        }
    }

    /// Finds the only token that matches `selector`.
    pub(crate) fn find(&self, selector: &TokenSelector) -> Result<(Slot, TokenInfo), HsmError> {
        let slots = self.clock.call(|| self.library.get_slots_with_token())?;
        let mut found = Vec::new();
        let mut failed = None;
        for slot in slots {
            if matches!(selector, TokenSelector::Slot(id) if *id != slot.id()) {
                continue;
            }
            match self.token_info(slot) {
                Ok(info) if is_selected(selector, &info) => found.push((slot, info)),
                Ok(_) => {}
                // An error in a slot matters only if no other slot has the token.
                Err(error) => failed = Some(error),
            }
        }
        match (found.len(), found.pop(), failed) {
            (1, Some(only), _) => Ok(only),
            (0, _, Some(error)) => Err(error),
            (0, _, None) => Err(HsmError::TokenAbsent { selector: selector.clone() }),
            (found, _, _) => Err(HsmError::TokenAmbiguous { selector: selector.clone(), found }),
        }
    }

    pub(crate) fn token_info(&self, slot: Slot) -> Result<TokenInfo, HsmError> {
        self.clock.call(|| self.library.get_token_info(slot))
    }

    pub(crate) fn library(&self) -> &Pkcs11 {
        &self.library
    }
}

impl Drop for Module {
    fn drop(&mut self) {
        if let Err(error) = self.clock.time(|| self.library.clone().finalize()) {
            // Harmless: the next connection accepts an initialized module.
            debug!(error = %classify_error(&error), "cannot finalize the PKCS#11 module");
        }
        for entry in loaded().iter_mut().filter(|entry| entry.path == self.path) {
            entry.in_use = false;
        }
    }
}

/// Loads or reuses a library, and marks the library as in use.
fn acquire_library(path: &Path) -> Result<Pkcs11, HsmError> {
    let mut loaded = loaded();
    if let Some(entry) = loaded.iter_mut().find(|entry| entry.path == path) {
        if entry.in_use {
            return Err(HsmError::ModuleInUse { path: path.to_owned() });
        }
        entry.in_use = true;
        return Ok(entry.library.clone());
    }
    let library = Pkcs11::new(path).map_err(|error| match error {
        Error::Pkcs11(_, Function::GetFunctionList | Function::GetInterface) => {
            classify_error(&error)
        }
        other => HsmError::Module { path: path.to_owned(), reason: other.to_string() },
    })?;
    loaded.push(LoadedLibrary { path: path.to_owned(), library: library.clone(), in_use: true });
    Ok(library)
}

fn is_selected(selector: &TokenSelector, info: &TokenInfo) -> bool {
    match selector {
        TokenSelector::Label(label) => info.label() == label,
        TokenSelector::Serial(serial) => info.serial_number() == serial,
        TokenSelector::Slot(_) => true,
    }
}
