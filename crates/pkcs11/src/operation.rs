//! A signature, a decryption or a key agreement, from its first call to its result.

use conclave_pkcs11_wire::{Key, KeyName, Mechanism, Request};
use cryptoki_sys::{
    CK_FLAGS, CK_MECHANISM_TYPE, CK_RV, CKF_DECRYPT, CKF_DERIVE, CKF_SIGN, CKR_DATA_LEN_RANGE,
    CKR_ENCRYPTED_DATA_LEN_RANGE, CKR_MECHANISM_PARAM_INVALID,
};
use zeroize::Zeroizing;

use crate::hashing::{self, Hasher};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Function {
    Sign,
    Decrypt,
    Derive,
}

impl Function {
    pub(crate) fn flag(self) -> CK_FLAGS {
        match self {
            Self::Sign => CKF_SIGN,
            Self::Decrypt => CKF_DECRYPT,
            Self::Derive => CKF_DERIVE,
        }
    }

    pub(crate) fn length_error(self) -> CK_RV {
        match self {
            Self::Sign => CKR_DATA_LEN_RANGE,
            Self::Decrypt => CKR_ENCRYPTED_DATA_LEN_RANGE,
            Self::Derive => CKR_MECHANISM_PARAM_INVALID,
        }
    }
}

/// The host's `CK_MECHANISM`.
pub(crate) struct RequestedMechanism {
    pub(crate) kind: CK_MECHANISM_TYPE,
    /// `None` for parameters that no token accepts.
    pub(crate) parsed: Option<Mechanism>,
}

pub(crate) struct Operation {
    pub(crate) function: Function,
    key: KeyName,
    /// As the agent gets it.
    mechanism: Mechanism,
    /// The length of a signature or a shared secret, or an upper bound for a plaintext.
    pub(crate) output_len: usize,
    /// `None` if the mechanism does not hash.
    pub(crate) hasher: Option<Hasher>,
    /// Whether the host has called `C_SignUpdate`.
    pub(crate) has_parts: bool,
    undelivered: Option<UndeliveredOutput>,
}

/// A plaintext that did not fit the host's buffer. The repeated call belongs to the same
/// decryption, so it gets this plaintext and causes no second audit entry.
struct UndeliveredOutput {
    input: Vec<u8>,
    output: Zeroizing<Vec<u8>>,
}

pub(crate) enum Progress {
    /// The output fits the host's buffer, and the operation is over.
    Finished(Zeroizing<Vec<u8>>),
    /// The operation goes on, and needs a buffer of this size.
    NeedsBuffer(usize),
}

impl Operation {
    pub(crate) fn new(function: Function, key: &Key, mechanism: Mechanism) -> Self {
        Self {
            function,
            key: key.name.clone(),
            mechanism: Mechanism { kind: hashing::base_of(mechanism.kind), ..mechanism },
            output_len: key.output_len,
            hasher: Hasher::new(mechanism.kind),
            has_parts: false,
            undelivered: None,
        }
    }

    /// The request for one operation of the cluster.
    pub(crate) fn to_request(&self, data: Vec<u8>) -> Request {
        Request::Perform { key: self.key.clone(), mechanism: self.mechanism, data }
    }

    /// `capacity` is the size of the host's buffer, or `None` if the host asks for the size. The
    /// host then passes its message again, so `read_input` runs only once a signature fits.
    pub(crate) fn run(
        &mut self,
        capacity: Option<usize>,
        read_input: impl FnOnce(Option<&mut Hasher>) -> Vec<u8>,
        perform: impl FnOnce(&Request) -> Result<Zeroizing<Vec<u8>>, CK_RV>,
    ) -> Result<Progress, CK_RV> {
        let Some(capacity) = capacity else { return Ok(Progress::NeedsBuffer(self.output_len)) };
        if self.function == Function::Sign && capacity < self.output_len {
            return Ok(Progress::NeedsBuffer(self.output_len));
        }
        let input = read_input(self.hasher.as_mut());
        let output = match self.undelivered.take().filter(|kept| kept.input == input) {
            Some(kept) => kept.output,
            None => perform(&self.to_request(input.clone()))?,
        };
        let len = output.len();
        if len <= capacity {
            return Ok(Progress::Finished(output));
        }
        self.undelivered = Some(UndeliveredOutput { input, output });
        Ok(Progress::NeedsBuffer(len))
    }
}
