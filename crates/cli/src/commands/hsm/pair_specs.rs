//! The names of AWS KMS for the kinds of objects in a key store.

use conclave_crypto::{ec::Curve, rsa::Size};
use conclave_hsm::store::PairKind;
use conclave_kms::{AwsEnum, KeySpec};

const PAIRS: [(KeySpec, PairKind); 8] = [
    (KeySpec::Rsa2048, PairKind::Rsa(Size::Rsa2048)),
    (KeySpec::Rsa3072, PairKind::Rsa(Size::Rsa3072)),
    (KeySpec::Rsa4096, PairKind::Rsa(Size::Rsa4096)),
    (KeySpec::EccNistP256, PairKind::Ecdsa(Curve::P256)),
    (KeySpec::EccNistP384, PairKind::Ecdsa(Curve::P384)),
    (KeySpec::EccNistP521, PairKind::Ecdsa(Curve::P521)),
    (KeySpec::EccSecgP256k1, PairKind::Ecdsa(Curve::Secp256k1)),
    (KeySpec::EccNistEdwards25519, PairKind::Ed25519),
];

/// The kind of pair for a spec. `None` for a secret.
pub(super) fn parse_spec(text: &str) -> Result<Option<PairKind>, String> {
    if text.eq_ignore_ascii_case(KeySpec::SymmetricDefault.name()) {
        return Ok(None);
    }
    match PAIRS.iter().find(|(spec, _)| text.eq_ignore_ascii_case(spec.name())) {
        Some((_, kind)) => Ok(Some(*kind)),
        None => Err(format!(
            "--spec takes {}; leave it out for a secret",
            PAIRS.map(|(spec, _)| spec.name()).join(", ")
        )),
    }
}

/// The spec of the keys that can use an object with this public key, or a secret without one.
pub(super) fn describe_kind(public_key: Option<&[u8]>) -> KeySpec {
    let kind = public_key.and_then(PairKind::of_spki);
    let pair = PAIRS.iter().find(|(_, known)| Some(*known) == kind);
    pair.map_or(KeySpec::SymmetricDefault, |(spec, _)| *spec)
}
