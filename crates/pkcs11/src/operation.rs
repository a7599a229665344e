//! A signature or a decryption, from its `Init` call to its result.

use std::path::Path;
use std::sync::Arc;

use conclave_pkcs11_wire::{Mechanism, Request, TokenName};
use cryptoki_sys::{
    CK_FLAGS, CK_MECHANISM_TYPE, CK_RV, CKF_DECRYPT, CKF_SIGN, CKR_DATA_LEN_RANGE,
    CKR_ENCRYPTED_DATA_LEN_RANGE,
};
use zeroize::Zeroizing;

use crate::agent;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Function {
    Sign,
    Decrypt,
}

impl Function {
    pub(crate) fn flag(self) -> CK_FLAGS {
        match self {
            Self::Sign => CKF_SIGN,
            Self::Decrypt => CKF_DECRYPT,
        }
    }

    pub(crate) fn length_error(self) -> CK_RV {
        match self {
            Self::Sign => CKR_DATA_LEN_RANGE,
            Self::Decrypt => CKR_ENCRYPTED_DATA_LEN_RANGE,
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
    pub(crate) socket: Arc<Path>,
    pub(crate) token: TokenName,
    pub(crate) mechanism: Mechanism,
    /// The length of a signature, or an upper bound for a plaintext.
    pub(crate) output_len: usize,
    pub(crate) undelivered: Option<UndeliveredOutput>,
}

/// A plaintext that did not fit the host's buffer. The repeated call belongs to the same
/// decryption, so it gets this plaintext and causes no second audit entry.
pub(crate) struct UndeliveredOutput {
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
    /// `capacity` is the size of the host's buffer, or `None` if the host asks for the size.
    pub(crate) fn run(&mut self, input: &[u8], capacity: Option<usize>) -> Result<Progress, CK_RV> {
        let Some(capacity) = capacity else { return Ok(Progress::NeedsBuffer(self.output_len)) };
        if self.function == Function::Sign && capacity < self.output_len {
            return Ok(Progress::NeedsBuffer(self.output_len));
        }
        let output = match self.undelivered.take().filter(|kept| kept.input == input) {
            Some(kept) => kept.output,
            None => {
                let request = Request::Perform {
                    token: self.token.clone(),
                    mechanism: self.mechanism,
                    data: input.to_vec(),
                };
                agent::perform(&self.socket, &request)?
            }
        };
        let len = output.len();
        if len <= capacity {
            return Ok(Progress::Finished(output));
        }
        self.undelivered = Some(UndeliveredOutput { input: input.to_vec(), output });
        Ok(Progress::NeedsBuffer(len))
    }
}
