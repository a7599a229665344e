//! Chooses the way to wrap from the mechanisms that a token offers.

use std::fmt;

use cryptoki::mechanism::{MechanismInfo, MechanismType};

use crate::error::HsmError;

/// The way in which a token wraps new shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrapMechanism {
    /// AES-256-GCM in the token.
    AesGcm,
    /// RSA-2048 with OAEP, authenticated by a signature of the token.
    RsaOaep,
}

/// A PKCS#11 mechanism that the token must offer.
struct Requirement {
    kind: MechanismType,
    name: &'static str,
    has_flags: fn(&MechanismInfo) -> bool,
}

const AES_GCM: &[Requirement] = &[
    Requirement { kind: MechanismType::AES_KEY_GEN, name: "CKM_AES_KEY_GEN", has_flags: |_| true },
    Requirement {
        kind: MechanismType::AES_GCM,
        name: "CKM_AES_GCM",
        has_flags: |info| info.encrypt() && info.decrypt(),
    },
];

const RSA_OAEP: &[Requirement] = &[
    Requirement {
        kind: MechanismType::RSA_PKCS_KEY_PAIR_GEN,
        name: "CKM_RSA_PKCS_KEY_PAIR_GEN",
        has_flags: |_| true,
    },
    Requirement {
        kind: MechanismType::RSA_PKCS_OAEP,
        name: "CKM_RSA_PKCS_OAEP",
        has_flags: MechanismInfo::decrypt,
    },
    Requirement {
        kind: MechanismType::SHA256_RSA_PKCS,
        name: "CKM_SHA256_RSA_PKCS",
        has_flags: MechanismInfo::sign,
    },
];

impl WrapMechanism {
    /// Prefers AES-GCM, which is stronger and has faster key generation. `query` returns `None` for
    /// a mechanism that the token lacks.
    pub(crate) fn choose(
        query: impl Fn(MechanismType) -> Result<Option<MechanismInfo>, HsmError>,
    ) -> Result<Self, HsmError> {
        let find_missing = |requirements: &[Requirement]| {
            let mut missing = Vec::new();
            for Requirement { kind, name, has_flags } in requirements {
                if !query(*kind)?.is_some_and(|info| has_flags(&info)) {
                    missing.push(*name);
                }
            }
            Ok::<_, HsmError>(missing)
        };
        let aes_gcm = find_missing(AES_GCM)?;
        if aes_gcm.is_empty() {
            return Ok(Self::AesGcm);
        }
        let rsa_oaep = find_missing(RSA_OAEP)?;
        if rsa_oaep.is_empty() {
            return Ok(Self::RsaOaep);
        }
        Err(HsmError::MechanismMissing { aes_gcm, rsa_oaep })
    }
}

impl fmt::Display for WrapMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AesGcm => "AES-GCM",
            Self::RsaOaep => "RSA-OAEP",
        })
    }
}
