//! The steps and the reference model for a key with imported material.

use proptest::prelude::*;

use super::{DAY_MS, MATERIALS};
use crate::common::NOW_MS;

#[derive(Debug, Clone)]
pub(crate) enum TestStep {
    Enable,
    Disable,
    Schedule {
        days: i32,
    },
    Cancel,
    Rotate,
    Import {
        material: usize,
        import_type: Option<ImportType>,
        /// `None` means no expiry.
        days: Option<u64>,
    },
    /// `None` deletes the current material, without an id.
    Delete(Option<usize>),
    Encrypt,
    /// Decrypts an earlier ciphertext of any version.
    Decrypt(usize),
    /// All clocks advance, and due actions run.
    AdvanceAllClocks {
        days: u64,
    },
    /// A single node's clock advances, and no action may run.
    AdvanceOneClock {
        days: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImportType {
    New,
    Existing,
}

pub(crate) fn step() -> impl Strategy<Value = TestStep> {
    let import_type = prop_oneof![
        2 => Just(None),
        2 => Just(Some(ImportType::New)),
        1 => Just(Some(ImportType::Existing)),
    ];
    let days = prop_oneof![2 => Just(None), 1 => (1..=90_u64).prop_map(Some)];
    let import = (0..MATERIALS, import_type, days)
        .prop_map(|(material, import_type, days)| TestStep::Import { material, import_type, days });
    prop_oneof![
        2 => Just(TestStep::Enable),
        1 => Just(TestStep::Disable),
        1 => (7..=30).prop_map(|days| TestStep::Schedule { days }),
        2 => Just(TestStep::Cancel),
        3 => Just(TestStep::Rotate),
        9 => import,
        2 => prop::option::of(0..MATERIALS).prop_map(TestStep::Delete),
        3 => Just(TestStep::Encrypt),
        4 => any::<usize>().prop_map(TestStep::Decrypt),
        2 => (1..=40_u64).prop_map(|days| TestStep::AdvanceAllClocks { days }),
        1 => (1..=300_u64).prop_map(|days| TestStep::AdvanceOneClock { days }),
    ]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModelState {
    /// Enabled, provided all material is present.
    On,
    Off,
    PendingDeletion {
        at_ms: u64,
    },
    Destroyed,
}

/// A key material, as listed by ListKeyRotations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) material: usize,
    pub(crate) is_present: bool,
    pub(crate) valid_to_ms: Option<u64>,
}

/// An independent model of the key's life cycle.
#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) now_ms: u64,
    pub(crate) stored_state: ModelState,
    pub(crate) versions: Vec<Version>,
    pub(crate) pending: Option<Version>,
    /// The version of every ciphertext, counted from 0.
    pub(crate) ciphertexts: Vec<usize>,
}

pub(crate) type StepResult = Result<(), &'static str>;

const STATE: StepResult = Err("KMSInvalidStateException");
const GONE: StepResult = Err("NotFoundException");
const OTHER: StepResult = Err("IncorrectKeyMaterialException");

impl Model {
    pub(crate) fn new() -> Self {
        let (versions, ciphertexts) = (Vec::new(), Vec::new());
        Self { now_ms: NOW_MS, stored_state: ModelState::On, versions, pending: None, ciphertexts }
    }

    fn has_all_material(&self) -> bool {
        !self.versions.is_empty() && self.versions.iter().all(|version| version.is_present)
    }

    pub(crate) fn state(&self) -> &'static str {
        match self.stored_state {
            ModelState::PendingDeletion { .. } => "PendingDeletion",
            ModelState::Destroyed => "gone",
            _ if !self.has_all_material() => "PendingImport",
            ModelState::On => "Enabled",
            ModelState::Off => "Disabled",
        }
    }

    /// Whether the key can be used or rotated.
    fn usable(&self) -> StepResult {
        match self.state() {
            "Enabled" => Ok(()),
            "Disabled" => Err("DisabledException"),
            "gone" => GONE,
            _ => STATE,
        }
    }

    /// Whether the key exists and is not pending deletion.
    fn changeable(&self) -> StepResult {
        match self.stored_state {
            ModelState::On | ModelState::Off => Ok(()),
            ModelState::PendingDeletion { .. } => STATE,
            ModelState::Destroyed => GONE,
        }
    }

    pub(crate) fn apply(&mut self, step: &TestStep) -> StepResult {
        match step {
            TestStep::Enable | TestStep::Disable => {
                self.changeable()?;
                if !self.has_all_material() {
                    return STATE;
                }
                let is_on = matches!(step, TestStep::Enable);
                self.stored_state = if is_on { ModelState::On } else { ModelState::Off };
            }
            TestStep::Schedule { days } => {
                self.changeable()?;
                let at_ms = self.now_ms + u64::try_from(*days).unwrap() * DAY_MS;
                self.stored_state = ModelState::PendingDeletion { at_ms };
            }
            TestStep::Cancel => match self.stored_state {
                // The key becomes disabled. A key with missing material becomes enabled after the
                // import.
                ModelState::PendingDeletion { .. } => {
                    self.stored_state =
                        if self.has_all_material() { ModelState::Off } else { ModelState::On };
                }
                ModelState::Destroyed => return GONE,
                ModelState::On | ModelState::Off => return STATE,
            },
            TestStep::Rotate => {
                self.usable()?;
                let Some(next) = self.pending.take() else { return STATE };
                self.versions.push(next);
            }
            TestStep::Import { material, import_type, days } => {
                self.changeable()?;
                let valid_to_ms = days.map(|days| self.now_ms + days * DAY_MS);
                self.import(*material, *import_type, valid_to_ms)?;
            }
            TestStep::Delete(which) => {
                if self.stored_state == ModelState::Destroyed {
                    return GONE;
                }
                let current = self.versions.last().map(|version| version.material);
                let Some(material) = which.or(current) else { return Ok(()) };
                if self.known(material).is_none() {
                    return GONE;
                }
                self.delete_material(|version| version.material == material);
            }
            TestStep::Encrypt => {
                self.usable()?;
                self.ciphertexts.push(self.versions.len() - 1);
            }
            TestStep::Decrypt(which) => {
                if self.ciphertexts.is_empty() {
                    return Ok(());
                }
                match self.usable() {
                    // The ciphertext of a destroyed key looks like any invalid ciphertext.
                    GONE => return Err("InvalidCiphertextException"),
                    result => result?,
                }
                let version = self.ciphertexts[which % self.ciphertexts.len()];
                assert!(self.versions[version].is_present, "a key in use lacks nothing");
            }
            TestStep::AdvanceAllClocks { days } => {
                self.now_ms += days * DAY_MS;
                let now_ms = self.now_ms;
                match self.stored_state {
                    ModelState::PendingDeletion { at_ms } if at_ms <= now_ms => {
                        self.stored_state = ModelState::Destroyed;
                    }
                    _ => self.delete_material(|it| it.valid_to_ms.is_some_and(|end| end <= now_ms)),
                }
            }
            TestStep::AdvanceOneClock { .. } => {}
        }
        Ok(())
    }

    fn known(&mut self, material: usize) -> Option<&mut Version> {
        let mut known = self.versions.iter_mut().chain(&mut self.pending);
        known.find(|version| version.material == material)
    }

    fn import(
        &mut self,
        material: usize,
        import_type: Option<ImportType>,
        valid_to_ms: Option<u64>,
    ) -> StepResult {
        let is_first = self.versions.is_empty();
        let import_type =
            import_type.unwrap_or(if is_first { ImportType::New } else { ImportType::Existing });
        let new = Version { material, is_present: true, valid_to_ms };
        let had_all_material = self.has_all_material();
        let has_pending = self.pending.is_some();
        match (import_type, self.known(material)) {
            (ImportType::Existing, Some(known)) => *known = new,
            (ImportType::Existing, None) | (ImportType::New, Some(_)) => return OTHER,
            (ImportType::New, None) if is_first => self.versions.push(new),
            (ImportType::New, None) if has_pending => return STATE,
            (ImportType::New, None) => self.pending = Some(new),
        }
        // Importing the last missing material enables the key, regardless of the earlier state.
        if !had_all_material && self.has_all_material() {
            self.stored_state = ModelState::On;
        }
        Ok(())
    }

    fn delete_material(&mut self, is_selected: impl Fn(&Version) -> bool) {
        for version in self.versions.iter_mut().filter(|version| is_selected(version)) {
            (version.is_present, version.valid_to_ms) = (false, None);
        }
        self.pending.take_if(|pending| is_selected(pending));
    }

    /// The time of the next scheduled action.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let deletion_ms = match self.stored_state {
            ModelState::PendingDeletion { at_ms } => Some(at_ms),
            ModelState::Destroyed => return None,
            ModelState::On | ModelState::Off => None,
        };
        let expiries = self.versions.iter().chain(&self.pending).filter_map(|it| it.valid_to_ms);
        expiries.chain(deletion_ms).min()
    }
}
