//! The public half of a served key, from GetPublicKey.

use conclave_crypto::ec::Curve;
use conclave_crypto::{ecdh, ecdsa, ed25519, rsa};
use conclave_kms::{AwsEnum, KeySpec, KeyUsage};
use conclave_proto::v1;

pub(super) struct PublicKey {
    /// Every operation names the ARN, so a moved alias cannot change the key behind a token.
    pub(super) arn: String,
    /// SubjectPublicKeyInfo, as DER.
    pub(super) spki: Vec<u8>,
    pub(super) algorithm: Algorithm,
}

/// What the key does, with the means to check its signatures.
pub(super) enum Algorithm {
    RsaSign(Box<rsa::VerifyingKey>),
    RsaDecrypt(rsa::Size),
    Ecdsa(ecdsa::VerifyingKey),
    Ed25519(ed25519::VerifyingKey),
    Ecdh(Curve),
}

impl PublicKey {
    /// `None` if no mechanism fits the key.
    pub(super) fn parse(response: &v1::GetPublicKeyResponse) -> Option<Self> {
        let spki = response.public_key.clone();
        let spec = KeySpec::parse("keySpec", &response.key_spec).ok()?;
        let usage = KeyUsage::parse("keyUsage", &response.key_usage).ok()?;
        let on_curve =
            |curve| ecdsa::VerifyingKey::from_spki(curve, &spki).ok().map(Algorithm::Ecdsa);
        let for_ecdh =
            |curve| ecdh::PublicKey::from_spki(curve, &spki).ok().map(|_| Algorithm::Ecdh(curve));
        let algorithm = match (spec, usage) {
            (KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096, _) => {
                let key = rsa::VerifyingKey::from_spki(&spki).ok()?;
                match usage {
                    KeyUsage::SignVerify => Algorithm::RsaSign(Box::new(key)),
                    _ => Algorithm::RsaDecrypt(key.size()),
                }
            }
            (KeySpec::EccNistP256, KeyUsage::SignVerify) => on_curve(Curve::P256)?,
            (KeySpec::EccNistP384, KeyUsage::SignVerify) => on_curve(Curve::P384)?,
            (KeySpec::EccNistP521, KeyUsage::SignVerify) => on_curve(Curve::P521)?,
            (KeySpec::EccSecgP256k1, KeyUsage::SignVerify) => on_curve(Curve::Secp256k1)?,
            (KeySpec::EccNistEdwards25519, KeyUsage::SignVerify) => {
                Algorithm::Ed25519(ed25519::VerifyingKey::from_spki(&spki).ok()?)
            }
            (KeySpec::EccNistP256, KeyUsage::KeyAgreement) => for_ecdh(Curve::P256)?,
            (KeySpec::EccNistP384, KeyUsage::KeyAgreement) => for_ecdh(Curve::P384)?,
            (KeySpec::EccNistP521, KeyUsage::KeyAgreement) => for_ecdh(Curve::P521)?,
            _ => return None,
        };
        Some(Self { arn: response.key_id.clone(), spki, algorithm })
    }
}

impl Algorithm {
    pub(super) fn key_bits(&self) -> usize {
        match self {
            Self::RsaSign(key) => key.size().bits(),
            Self::RsaDecrypt(size) => size.bits(),
            Self::Ecdsa(key) => curve_bits(key.curve()),
            Self::Ecdh(curve) => curve_bits(*curve),
            Self::Ed25519(_) => 255,
        }
    }

    /// The length of a signature or a shared secret, or an upper bound for a plaintext.
    pub(super) fn output_len(&self) -> usize {
        let len = self.key_bits().div_ceil(8);
        match self {
            Self::RsaSign(_) | Self::RsaDecrypt(_) | Self::Ecdh(_) => len,
            Self::Ecdsa(_) | Self::Ed25519(_) => 2 * len,
        }
    }
}

fn curve_bits(curve: Curve) -> usize {
    match curve {
        Curve::P256 | Curve::Secp256k1 => 256,
        Curve::P384 => 384,
        Curve::P521 => 521,
    }
}
