//! Signatures as the third part of a JWT (RFC 7515, RFC 7518), for `--jwt`.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_crypto::ec::Curve;
use conclave_crypto::ecdsa_signature::{der_to_raw, raw_to_der};
use conclave_input::decode_text;
use conclave_kms::{AwsEnum, SigningAlgorithm};

use crate::{error::CliError, files::printed::json_field};

/// How a JWT holds the signatures of an algorithm.
#[derive(Clone, Copy)]
pub(super) enum JwtForm {
    /// The bytes of Sign.
    Unchanged,
    /// The numbers r and s, each of `width` bytes.
    Ecdsa { width: usize },
}

impl JwtForm {
    /// Refuses an algorithm that JWTs lack.
    pub(super) fn of(name: &str) -> Result<Self, CliError> {
        let algorithm = SigningAlgorithm::parse("--algorithm", name).ok();
        algorithm.and_then(Self::find).ok_or_else(|| {
            let all = SigningAlgorithm::ALL.iter().filter(|it| Self::find(**it).is_some());
            let names: Vec<_> = all.map(|it| it.name()).collect();
            CliError::Usage(format!(
                "--jwt does not support the algorithm {name}; use one of {}",
                names.join(", ")
            ))
        })
    }

    /// Converts a signature from Sign.
    pub(super) fn encode(self, signature: &[u8]) -> Result<String, CliError> {
        match self {
            Self::Unchanged => Ok(URL_SAFE_NO_PAD.encode(signature)),
            Self::Ecdsa { width } => der_to_raw(signature, width)
                .map(|raw| URL_SAFE_NO_PAD.encode(raw))
                .ok_or(CliError::Protocol("the signature is malformed")),
        }
    }

    /// Converts the output of `key sign --jwt`, as text or JSON, for Verify.
    pub(super) fn decode(self, content: &[u8]) -> Result<Vec<u8>, CliError> {
        let bytes = decode_text(content).ok().and_then(|text| {
            let field = json_field(&text, &["signature"]);
            URL_SAFE_NO_PAD.decode(field.as_deref().unwrap_or(text.trim())).ok()
        });
        let signature = match self {
            Self::Unchanged => bytes,
            Self::Ecdsa { width } => bytes.and_then(|raw| raw_to_der(&raw, width)),
        };
        signature.ok_or_else(|| {
            CliError::Usage(
                "the signature does not have the form of a JWT with this algorithm; give only the text after the token's second dot"
                    .to_owned(),
            )
        })
    }

    /// Each curve signs with one hash, and secp256k1 has the hash and the width of P-256.
    fn find(algorithm: SigningAlgorithm) -> Option<Self> {
        let on_curve = |curve: Curve| Some(Self::Ecdsa { width: curve.field_len() });
        match algorithm {
            SigningAlgorithm::EcdsaSha256 => on_curve(Curve::P256),
            SigningAlgorithm::EcdsaSha384 => on_curve(Curve::P384),
            SigningAlgorithm::EcdsaSha512 => on_curve(Curve::P521),
            SigningAlgorithm::RsassaPssSha256
            | SigningAlgorithm::RsassaPssSha384
            | SigningAlgorithm::RsassaPssSha512
            | SigningAlgorithm::RsassaPkcs1Sha256
            | SigningAlgorithm::RsassaPkcs1Sha384
            | SigningAlgorithm::RsassaPkcs1Sha512
            | SigningAlgorithm::Ed25519Sha512 => Some(Self::Unchanged),
            SigningAlgorithm::Sm2Dsa
            | SigningAlgorithm::MlDsaShake256
            | SigningAlgorithm::Ed25519PhSha512 => None,
        }
    }
}
