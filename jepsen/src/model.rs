//! The sequential specification that both judges apply.
//!
//! An *object* is two keys, an alias for one of the keys, a principal, and maybe the key store of both keys. Objects
//! are independent of each other. An operation such as `Encrypt` reads three records, so the model also covers
//! transactions over several records.

use serde::Serialize;

/// The limit of AWS KMS for on-demand rotations of a key.
const ROTATIONS_MAX: u32 = 25;
pub(crate) const INVALID_STATE: &str = "KMSInvalidStateException";

/// Whether an error says that the device of a key store has given no answer. That can happen in any state, and changes
/// nothing, so the judges treat it as a failed call.
pub(crate) fn is_device_failure(error: &str) -> bool {
    ["KeyUnavailableException", "CustomKeyStoreInvalidStateException"]
        .iter()
        .any(|name| error.starts_with(name))
}

/// An operation on one object. `key` is 0 or 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) enum Op {
    /// `DescribeKey`.
    Read {
        key: usize,
    },
    /// `UpdateKeyDescription`.
    Write {
        key: usize,
        value: u64,
    },
    SetEnabled {
        key: usize,
        enabled: bool,
    },
    /// `ScheduleKeyDeletion` or `CancelKeyDeletion`.
    SetDeletion {
        key: usize,
        pending: bool,
    },
    Rotate {
        key: usize,
    },
    MoveAlias {
        key: usize,
    },
    /// `ListAliases`, to find the target of the alias.
    List,
    /// `Encrypt` with the alias, called by the object's principal.
    Encrypt,
    /// `Decrypt` of a ciphertext that the call with the number `plaintext` has returned.
    Decrypt {
        key: usize,
        plaintext: u64,
    },
    /// Gives or takes the role of the object's principal.
    SetAccess {
        allowed: bool,
    },
    /// `ConnectCustomKeyStore` or `DisconnectCustomKeyStore`.
    SetConnected {
        connected: bool,
    },
}

impl Op {
    pub(crate) fn is_write(self) -> bool {
        !matches!(self, Self::Read { .. } | Self::List | Self::Encrypt | Self::Decrypt { .. })
    }
}

/// The answer to an operation.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) enum Output {
    Done,
    Key {
        value: u64,
        enabled: bool,
    },
    Versions(u32),
    /// The key behind the alias.
    Target(usize),
    Plaintext(u64),
    /// The name of the error.
    Refused(String),
    /// An answer that fits no state of the object.
    Malformed,
}

/// The state of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    keys: [KeyState; 2],
    target: usize,
    revoked: bool,
    disconnected: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct KeyState {
    value: u64,
    disabled: bool,
    pending_deletion: bool,
    rotations: u32,
}

impl State {
    /// Applies an operation, and returns the only correct answer.
    pub(crate) fn apply(&mut self, op: Op) -> Output {
        if let Some(error) = self.refusal(op) {
            return Output::Refused(error.to_owned());
        }
        match op {
            Op::Read { key } => {
                let KeyState { value, disabled, .. } = self.keys[key];
                return Output::Key { value, enabled: !disabled && !self.disconnected };
            }
            Op::List | Op::Encrypt => return Output::Target(self.target),
            Op::Decrypt { plaintext, .. } => return Output::Plaintext(plaintext),
            Op::Rotate { key } => {
                self.keys[key].rotations += 1;
                return Output::Versions(self.keys[key].rotations + 1);
            }
            Op::Write { key, value } => self.keys[key].value = value,
            Op::SetEnabled { key, enabled } => self.keys[key].disabled = !enabled,
            Op::SetDeletion { key, pending } => {
                // A key is still disabled after the cancellation.
                (self.keys[key].pending_deletion, self.keys[key].disabled) = (pending, true);
            }
            Op::MoveAlias { key } => self.target = key,
            Op::SetAccess { allowed } => self.revoked = !allowed,
            Op::SetConnected { connected } => self.disconnected = !connected,
        }
        Output::Done
    }

    fn refusal(&self, op: Op) -> Option<&'static str> {
        let is_pending = |key: usize| self.keys[key].pending_deletion;
        Some(match op {
            Op::Encrypt if self.revoked => "AccessDeniedException",
            Op::Encrypt if is_pending(self.target) => INVALID_STATE,
            Op::SetDeletion { key, pending } if pending == is_pending(key) => INVALID_STATE,
            Op::Write { key, .. }
            | Op::SetEnabled { key, .. }
            | Op::Rotate { key }
            | Op::MoveAlias { key }
            | Op::Decrypt { key, .. }
                if is_pending(key) =>
            {
                INVALID_STATE
            }
            Op::Encrypt if self.keys[self.target].disabled => "DisabledException",
            Op::Decrypt { key, .. } | Op::Rotate { key } if self.keys[key].disabled => {
                "DisabledException"
            }
            Op::Encrypt | Op::Decrypt { .. } if self.disconnected => INVALID_STATE,
            Op::Rotate { key } if self.keys[key].rotations == ROTATIONS_MAX => {
                "LimitExceededException"
            }
            _ => return None,
        })
    }
}
