//! Signed notes and verifier keys (C2SP `signed-note`, v1.0.0), for Ed25519 only.
//!
//! A *note* is a text, a blank line and a signature line. The audit log publishes its checkpoints
//! (size and hashes) as notes. A *verifier key* is the public key with which an auditor checks a
//! note.
//!
//! Unlike the specification, this module requires exactly one signature line, so no byte of a note
//! can change undetected. Witness cosignatures would add lines, and a tool that collects
//! cosignatures needs its own parser.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_crypto::{SigningKey, VerifyingKey, sha256};

/// Maximum size of a note, in bytes.
pub const MAX_NOTE: usize = 4096;

/// Signature type: Ed25519 as in RFC 8032.
const ALGORITHM: u8 = 1;

/// The prefix of a signature line: an em dash and a space.
const SIGNATURE_MARK: &str = "\u{2014} ";

/// The name and public key of a signer. The text form is `<name>+<key id in hex>+<base64(0x01 ‖
/// public key)>`.
#[derive(Clone, PartialEq, Eq)]
pub struct VerifierKey {
    name: String,
    key: VerifyingKey,
}

impl VerifierKey {
    /// Creates the verifier key of the signer `name`.
    ///
    /// # Errors
    /// Fails if the name is empty or too long, or contains whitespace, a control character or `+`.
    pub fn new(name: &str, key: VerifyingKey) -> Result<Self, VerifierKeyError> {
        let forbidden = |c: char| c.is_whitespace() || c.is_control() || c == '+';
        if name.is_empty() || name.len() > MAX_NOTE / 4 || name.contains(forbidden) {
            return Err(VerifierKeyError::Name);
        }
        Ok(Self { name: name.to_owned(), key })
    }

    /// The name of the signer. For an audit log's key, the name is the log's origin:
    /// `conclave/<cluster>/<domain>`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The public key.
    pub fn key(&self) -> &VerifyingKey {
        &self.key
    }

    /// The key id: the first four bytes of `SHA-256(name ‖ "\n" ‖ 0x01 ‖ public key)`. The id is a
    /// hint for selecting a key, not a proof.
    pub fn id(&self) -> [u8; 4] {
        key_id(&self.name, &self.key)
    }
}

fn key_id(name: &str, key: &VerifyingKey) -> [u8; 4] {
    let digest = sha256(&[name.as_bytes(), b"\n", &[ALGORITHM], key.as_bytes()]);
    [digest[0], digest[1], digest[2], digest[3]]
}

impl fmt::Display for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let public = [&[ALGORITHM], self.key.as_bytes().as_slice()].concat();
        write!(f, "{}+{}+{}", self.name, hex::encode(self.id()), STANDARD.encode(public))
    }
}

impl fmt::Debug for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VerifierKey({self})")
    }
}

impl FromStr for VerifierKey {
    type Err = VerifierKeyError;

    fn from_str(text: &str) -> Result<Self, VerifierKeyError> {
        let mut parts = text.splitn(3, '+');
        let (Some(name), Some(id), Some(public)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(VerifierKeyError::Malformed);
        };
        let public = STANDARD.decode(public).map_err(|_| VerifierKeyError::Malformed)?;
        let Some((&ALGORITHM, public)) = public.split_first() else {
            return Err(VerifierKeyError::Algorithm);
        };
        let key = VerifyingKey::from_bytes(public).map_err(|_| VerifierKeyError::PublicKey)?;
        let parsed = Self::new(name, key)?;
        if id != hex::encode(parsed.id()) {
            return Err(VerifierKeyError::Id);
        }
        // Name, id and key are checked above. The comparison also guarantees a unique text form.
        if parsed.to_string() == text { Ok(parsed) } else { Err(VerifierKeyError::Malformed) }
    }
}

/// Signs `text` as the signer `name` and returns the note. `text` must end in a newline.
pub fn sign(text: &str, name: &str, key: &SigningKey) -> String {
    debug_assert!(text.ends_with('\n'), "a note's text is whole lines");
    let id = key_id(name, &key.verifying_key());
    let signature = [id.as_slice(), &key.sign(text.as_bytes())].concat();
    format!("{text}\n{SIGNATURE_MARK}{name} {}\n", STANDARD.encode(signature))
}

/// Verifies `note` and returns the signed text.
///
/// # Errors
/// Fails unless the note is well-formed and has a single, valid signature by `key`.
pub fn open<'a>(note: &'a str, key: &VerifierKey) -> Result<&'a str, NoteError> {
    if note.len() > MAX_NOTE {
        return Err(NoteError::Malformed);
    }
    // The last blank line ends the text. Exactly one signature line must follow.
    let split = note.rfind("\n\n").ok_or(NoteError::Malformed)? + 1;
    let (text, signatures) = (&note[..split], &note[split + 1..]);
    let line = signatures
        .strip_suffix('\n')
        .and_then(|line| line.strip_prefix(SIGNATURE_MARK))
        .filter(|line| !line.contains('\n'))
        .ok_or(NoteError::Malformed)?;
    if text.chars().any(|c| c.is_control() && c != '\n') {
        return Err(NoteError::Malformed);
    }
    let (name, signature) = line.rsplit_once(' ').ok_or(NoteError::Malformed)?;
    let signature = STANDARD.decode(signature).map_err(|_| NoteError::Malformed)?;
    let (id, signature) = signature.split_first_chunk::<4>().ok_or(NoteError::Malformed)?;
    if name != key.name || *id != key.id() {
        return Err(NoteError::OtherKey);
    }
    key.key.verify(text.as_bytes(), signature).map_err(|_| NoteError::Signature)?;
    Ok(text)
}

/// An error from parsing or creating a [`VerifierKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum VerifierKeyError {
    #[error("a verifier key looks like NAME+0123abcd+BASE64, on one line; copy it whole")]
    Malformed,
    #[error("the name in a verifier key must not be empty or contain spaces or a plus sign")]
    Name,
    #[error("only Ed25519 verifier keys (type 1) are supported")]
    Algorithm,
    #[error("the verifier key holds no valid Ed25519 public key")]
    PublicKey,
    #[error("the verifier key's id does not match its name and key; copy it again")]
    Id,
}

/// An error from verifying a signed note.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum NoteError {
    #[error("the note is malformed: expected text, a blank line and one signature line")]
    Malformed,
    /// The key name or the key id differs.
    #[error("the note is not signed with the given key")]
    OtherKey,
    #[error("the note's signature does not match its text")]
    Signature,
    #[error("the note is signed, but it is not a checkpoint of an audit log")]
    NotACheckpoint,
}
