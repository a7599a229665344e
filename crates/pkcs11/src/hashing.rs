//! The mechanisms that hash before they sign.
//!
//! The library hashes, and asks the agent for the *base* mechanism, which signs a digest. So a
//! message has any size and stays in the host, and the agent keeps no state between its parts.

use conclave_pkcs11_wire::{Key, Mechanism, Value, digest_info_prefix};
use cryptoki_sys::*;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// Each mechanism, its base and its hash function.
const MECHANISMS: [[CK_MECHANISM_TYPE; 3]; 9] = [
    [CKM_SHA256_RSA_PKCS, CKM_RSA_PKCS, CKM_SHA256],
    [CKM_SHA384_RSA_PKCS, CKM_RSA_PKCS, CKM_SHA384],
    [CKM_SHA512_RSA_PKCS, CKM_RSA_PKCS, CKM_SHA512],
    [CKM_SHA256_RSA_PKCS_PSS, CKM_RSA_PKCS_PSS, CKM_SHA256],
    [CKM_SHA384_RSA_PKCS_PSS, CKM_RSA_PKCS_PSS, CKM_SHA384],
    [CKM_SHA512_RSA_PKCS_PSS, CKM_RSA_PKCS_PSS, CKM_SHA512],
    [CKM_ECDSA_SHA256, CKM_ECDSA, CKM_SHA256],
    [CKM_ECDSA_SHA384, CKM_ECDSA, CKM_SHA384],
    [CKM_ECDSA_SHA512, CKM_ECDSA, CKM_SHA512],
];

/// Offers every mechanism whose base `key` has.
pub(crate) fn add_mechanisms(mut key: Key) -> Key {
    let mut added = Vec::new();
    for [kind, base, hash] in MECHANISMS {
        // The parameters of PSS must name the same hash function.
        let fitting =
            key.mechanisms.iter().find(|it| it.kind == base && [0, hash].contains(&it.hash));
        added.extend(fitting.map(|mechanism| Mechanism { kind, ..*mechanism }));
    }
    for attribute in key.objects.iter_mut().flat_map(|object| &mut object.attributes) {
        if let (CKA_ALLOWED_MECHANISMS, Value::Numbers(kinds)) =
            (attribute.kind, &mut attribute.value)
        {
            kinds.extend(added.iter().map(|mechanism| mechanism.kind));
        }
    }
    key.mechanisms.extend(added);
    key
}

/// A mechanism that does not hash is its own base.
pub(crate) fn base_of(kind: CK_MECHANISM_TYPE) -> CK_MECHANISM_TYPE {
    find_row(kind).map_or(kind, |[_, base, _]| base)
}

/// Turns a message into the input of the base mechanism.
pub(crate) struct Hasher {
    prefix: &'static [u8],
    state: HashState,
}

enum HashState {
    Sha256(Sha256),
    Sha384(Sha384),
    Sha512(Sha512),
}

impl Hasher {
    /// `None` if the mechanism does not hash.
    pub(crate) fn new(kind: CK_MECHANISM_TYPE) -> Option<Self> {
        let [_, base, hash] = find_row(kind)?;
        let state = match hash {
            CKM_SHA256 => HashState::Sha256(Sha256::new()),
            CKM_SHA384 => HashState::Sha384(Sha384::new()),
            CKM_SHA512 => HashState::Sha512(Sha512::new()),
            _ => unreachable!("the table has no other hash function"),
        };
        let prefix = if base == CKM_RSA_PKCS { digest_info_prefix(hash)?.as_slice() } else { &[] };
        Some(Self { prefix, state })
    }

    pub(crate) fn update(&mut self, part: &[u8]) {
        match &mut self.state {
            HashState::Sha256(state) => state.update(part),
            HashState::Sha384(state) => state.update(part),
            HashState::Sha512(state) => state.update(part),
        }
    }

    pub(crate) fn finish(&self) -> Vec<u8> {
        let mut input = self.prefix.to_vec();
        match &self.state {
            HashState::Sha256(state) => input.extend(state.clone().finalize()),
            HashState::Sha384(state) => input.extend(state.clone().finalize()),
            HashState::Sha512(state) => input.extend(state.clone().finalize()),
        }
        input
    }
}

fn find_row(kind: CK_MECHANISM_TYPE) -> Option<[CK_MECHANISM_TYPE; 3]> {
    MECHANISMS.into_iter().find(|[other, ..]| *other == kind)
}
