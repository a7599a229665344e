//! Signatures as the third part of a JWT (RFC 7515, RFC 7518), for `--jwt`.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_crypto::ec::Curve;
use conclave_crypto::ecdsa_signature::{der_to_raw, raw_to_der};
use conclave_input::decode_text;
use conclave_kms::{AwsEnum, SigningAlgorithm};

use crate::{app::App, error::CliError, files::printed::json_field};

/// Warns if `message` is not the first two parts of a JWT, and refuses a header whose `alg` is not
/// `algorithm`, because no verifier would accept the token.
pub(super) fn check_message(app: &App, message: &[u8], algorithm: &str) -> Result<(), CliError> {
    // A final line break has its own warning.
    let parts = message.strip_suffix(b"\n").unwrap_or(message).split(|byte| *byte == b'.');
    let parts: Vec<_> = parts.map(|part| URL_SAFE_NO_PAD.decode(part)).collect();
    if !matches!(parts.as_slice(), [Ok(_), Ok(_)]) {
        app.report_warning(
            "the message is not the HEADER.PAYLOAD of a JWT; encode both parts as base64url without padding",
        );
    }
    let Some(Ok(header)) = parts.first() else { return Ok(()) };
    let header: serde_json::Value = serde_json::from_slice(header).unwrap_or_default();
    let names =
        SigningAlgorithm::parse("--algorithm", algorithm).map(alg_names).unwrap_or_default();
    match header["alg"].as_str() {
        Some(alg) if !names.contains(&alg) => Err(CliError::Usage(format!(
            "the header has the alg {alg:?}, but {algorithm} signs {}; change the header or --algorithm",
            names.join(" or ")
        ))),
        _ => Ok(()),
    }
}

/// The values of `alg` that fit an algorithm.
fn alg_names(algorithm: SigningAlgorithm) -> &'static [&'static str] {
    match algorithm {
        SigningAlgorithm::EcdsaSha256 => &["ES256", "ES256K"],
        SigningAlgorithm::EcdsaSha384 => &["ES384"],
        SigningAlgorithm::EcdsaSha512 => &["ES512"],
        SigningAlgorithm::RsassaPssSha256 => &["PS256"],
        SigningAlgorithm::RsassaPssSha384 => &["PS384"],
        SigningAlgorithm::RsassaPssSha512 => &["PS512"],
        SigningAlgorithm::RsassaPkcs1Sha256 => &["RS256"],
        SigningAlgorithm::RsassaPkcs1Sha384 => &["RS384"],
        SigningAlgorithm::RsassaPkcs1Sha512 => &["RS512"],
        SigningAlgorithm::Ed25519Sha512 => &["EdDSA", "Ed25519"],
        SigningAlgorithm::Sm2Dsa
        | SigningAlgorithm::MlDsaShake256
        | SigningAlgorithm::Ed25519PhSha512 => &[],
    }
}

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
