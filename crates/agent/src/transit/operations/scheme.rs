//! The options of a signature, in the terms of Sign and Verify.

use conclave_crypto::Hash;
use conclave_crypto::ecdsa_signature::{der_to_raw, raw_to_der};

use crate::cluster::CallError;
use crate::transit::keys::{KeyAlgorithm, TransitKey};
use crate::transit::wire::{Fields, INPUT_BYTES_MAX, Result, Versioned, invalid};

/// The limit of Sign and GenerateMac for a message that the agent cannot hash.
const MESSAGE_BYTES_MAX: usize = 4_096;

pub(super) struct SignatureScheme {
    pub(super) algorithm: String,
    /// PSS, and the caller accepts a salt of any length.
    pub(super) allows_any_salt: bool,
    family: KeyAlgorithm,
    hash: Hash,
    is_prehashed: bool,
    is_jws: bool,
}

impl SignatureScheme {
    pub(super) fn parse(key: &TransitKey, hash: &str, fields: &mut Fields) -> Result<Self> {
        if !key.can_sign() {
            let (alias, usage) = (key.name.alias(), &key.metadata.key_usage);
            return Err(invalid(format!(
                "{alias} does not support signing: it has the one usage {usage}; use another key"
            )));
        }
        fields.refuse("signature_context", "Ed25519ctx is not supported")?;
        let family = key.key_type.family;
        let hash = match hash {
            "sha2-256" => Hash::Sha256,
            "sha2-384" => Hash::Sha384,
            "sha2-512" => Hash::Sha512,
            "none" if family == KeyAlgorithm::Ed25519 => Hash::Sha512,
            _ => return Err(invalid("the hash algorithm must be sha2-256, sha2-384 or sha2-512")),
        };
        let is_prehashed = fields.flag("prehashed")?.unwrap_or(false);
        let is_jws = match fields.text("marshaling_algorithm")?.as_deref() {
            None | Some("asn1") => false,
            Some("jws") => true,
            Some(_) => return Err(invalid("marshaling_algorithm must be asn1 or jws")),
        };
        // Clients send the options of RSA for every type of key.
        let padding = fields.text("signature_algorithm")?;
        let salt = fields.text("salt_length")?.map(|text| text.to_ascii_lowercase());
        let bits = 8 * hash.digest_len();
        let mut allows_any_salt = false;
        let algorithm = match (family, padding.as_deref()) {
            (KeyAlgorithm::Ecdsa(_, native), _) => format!("ECDSA_SHA_{}", 8 * native.digest_len()),
            (KeyAlgorithm::Ed25519, _) if is_prehashed => {
                return Err(invalid("an ed25519 key signs the input itself; leave prehashed out"));
            }
            (KeyAlgorithm::Ed25519, _) => "ED25519_SHA_512".to_owned(),
            (_, Some("pkcs1v15")) => format!("RSASSA_PKCS1_V1_5_SHA_{bits}"),
            (_, None | Some("pss")) => {
                allows_any_salt = parse_salt(salt.as_deref(), hash)?;
                format!("RSASSA_PSS_SHA_{bits}")
            }
            _ => return Err(invalid("signature_algorithm must be pss or pkcs1v15")),
        };
        Ok(Self { algorithm, allows_any_salt, family, hash, is_prehashed, is_jws })
    }

    pub(super) fn message_type(&self) -> String {
        if self.family == KeyAlgorithm::Ed25519 { "RAW" } else { "DIGEST" }.to_owned()
    }

    /// The message for the cluster. The agent hashes, so the input may have any size.
    pub(super) fn parse_message(&self, fields: &mut Fields) -> Result<Vec<u8>> {
        if self.family == KeyAlgorithm::Ed25519 {
            return parse_short_input(fields);
        }
        let input = parse_input(fields)?;
        let digest = if self.is_prehashed { input } else { self.hash.digest(&input) };
        if digest.len() != self.hash.digest_len() {
            return Err(invalid(format!(
                "a prehashed input must have the {} bytes of its hash algorithm",
                self.hash.digest_len()
            )));
        }
        let KeyAlgorithm::Ecdsa(_, native) = self.family else { return Ok(digest) };
        // Sign takes one length for each curve. ECDSA reads a digest as a number, cut to the size of
        // the curve (FIPS 186-5, 6.4.1), so cutting and leading zeros give the same signature.
        let mut fitted = vec![0; native.digest_len().saturating_sub(digest.len())];
        fitted.extend(digest.iter().take(native.digest_len()));
        Ok(fitted)
    }

    pub(super) fn encode(&self, mut signature: Versioned) -> Result<String> {
        if !self.is_jws {
            return Ok(signature.to_text());
        }
        if let KeyAlgorithm::Ecdsa(bits, _) = self.family {
            signature.bytes =
                der_to_raw(&signature.bytes, bits.div_ceil(8)).ok_or_else(CallError::malformed)?;
        }
        Ok(signature.to_jws_text())
    }

    pub(super) fn decode(&self, text: &str) -> Result<Versioned> {
        let Versioned { version, bytes } = if self.is_jws {
            Versioned::parse_jws(text)
        } else {
            Versioned::parse("signature", text)
        }?;
        let bytes = match self.family {
            KeyAlgorithm::Ecdsa(bits, _) if self.is_jws => raw_to_der(&bytes, bits.div_ceil(8)),
            KeyAlgorithm::Ecdsa(bits, _) => der_to_raw(&bytes, bits.div_ceil(8)).map(|_| bytes),
            _ => Some(bytes),
        };
        let bytes = bytes
            .ok_or_else(|| invalid("supplied signature is invalid; check marshaling_algorithm"))?;
        Ok(Versioned { version, bytes })
    }
}

/// The name of the hash. As in Vault, the path takes precedence.
pub(super) fn parse_hash(in_path: Option<&str>, fields: &mut Fields) -> Result<String> {
    let in_body = fields.text("hash_algorithm")?.or(fields.text("algorithm")?);
    Ok(in_path.or(in_body.as_deref()).unwrap_or("sha2-256").to_owned())
}

/// An input that goes to the cluster whole.
pub(super) fn parse_short_input(fields: &mut Fields) -> Result<Vec<u8>> {
    let input = parse_input(fields)?;
    if !(1..=MESSAGE_BYTES_MAX).contains(&input.len()) {
        return Err(invalid(format!(
            "for this type of key, input must have 1 to {MESSAGE_BYTES_MAX} bytes; send a hash of the data"
        )));
    }
    Ok(input)
}

fn parse_input(fields: &mut Fields) -> Result<Vec<u8>> {
    fields.refuse_context("this key cannot bind it; make it a part of input")?;
    let input = fields.bytes("input")?.ok_or_else(|| invalid("missing input"))?;
    if input.len() > INPUT_BYTES_MAX {
        return Err(invalid(format!(
            "input may have {INPUT_BYTES_MAX} bytes; send its hash, with prehashed=true"
        )));
    }
    Ok(input)
}

/// Whether any length is allowed. 0 and -1 are Go's numbers for `auto` and `hash`.
fn parse_salt(text: Option<&str>, hash: Hash) -> Result<bool> {
    match text {
        None | Some("auto" | "0") => Ok(true),
        Some("hash" | "-1") => Ok(false),
        Some(number) if number.parse() == Ok(hash.digest_len()) => Ok(false),
        Some(_) => {
            Err(invalid("the salt always has the length of the hash; give salt_length=hash"))
        }
    }
}
