//! A person's Shamir share of the operator key, and the text format of the share. Operators enter
//! their shares to unseal or recover a node, and sign approvals with keys derived from the shares.
//!
//! ```text
//! conclave-operator-share-1:<base64url, unpadded, of conclave.seal.v1.OperatorShare>:<8 hex
//! digits>
//! ```
//!
//! The digits are a prefix of the SHA-256 of all text before the last colon, and only detect typing
//! errors. The coefficients are random, so shares from different calls of `deal` never combine.

#![expect(clippy::disallowed_methods, reason = "encodes an operator share as text")]

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_crypto::ed25519::{SigningKey, VerifyingKey};
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::sharing::{self, Share, SharingError};
use conclave_crypto::with_wiped_stack;
use conclave_proto::seal;
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use crate::ids::{DomainId, OperatorGeneration};
use crate::labels;
use crate::operator::OperatorKey;
pub use crate::operator::split::{OPERATOR_SHARES_MAX, OperatorSplit, SplitError};

/// The maximum length of a share's text, in bytes. A share has about 115 bytes, so two shares
/// exceed the limit.
pub const TEXT_LEN_MAX: usize = 200;

/// The beginning of a share's text.
pub const PREFIX: &str = "conclave-operator-share-1:";
const CHECKSUM_LEN: usize = 8;

/// Splits `key` with random coefficients into a share per operator.
///
/// Draws 32·(k−1) bytes of entropy.
///
/// # Errors
/// [`SharingError`] indicates a bug in the sharing library, because `split` is validated.
pub fn deal(
    key: &OperatorKey,
    domain: DomainId,
    split: OperatorSplit,
    entropy: &mut dyn Entropy,
) -> Result<Vec<OperatorShare>, SharingError> {
    let mut coefficients = vec![0; sharing::coefficients_len(split.threshold())];
    entropy.fill(&mut coefficients);
    let xs: Vec<u8> = (1..=split.shares()).collect();
    let shares = sharing::deal(&key.key, split.threshold(), &xs, &Secret::from_vec(coefficients))?;
    let generation = key.generation;
    let threshold = split.threshold();
    Ok(shares
        .into_iter()
        .map(|share| OperatorShare { domain, generation, threshold, share })
        .collect())
}

/// A decoded operator share.
#[derive(Debug)]
pub struct OperatorShare {
    /// The domain that the share belongs to.
    pub domain: DomainId,
    /// The version of the operator key.
    pub generation: OperatorGeneration,
    /// The number of shares needed to reconstruct the operator key.
    pub threshold: u8,
    /// The Shamir share. `x` is the operator's number.
    pub share: Share,
}

/// The public signing keys of `shares`, in order.
pub fn signing_keys(shares: &[OperatorShare]) -> Vec<VerifyingKey> {
    shares.iter().map(|share| share.signing_key().verifying_key()).collect()
}

/// Interpolates all m shares from `shares`, and returns their public signing keys. `shares` must
/// reach the threshold. A recovery uses the result instead of the keys in the operator key record,
/// where an attacker may have planted keys.
///
/// # Errors
/// [`SharingError`] if `shares` is empty or has a duplicate.
pub fn all_signing_keys(
    shares: &[OperatorShare],
    split: OperatorSplit,
) -> Result<Vec<VerifyingKey>, SharingError> {
    let points: Vec<Share> = shares
        .iter()
        .map(|OperatorShare { share, .. }| Share { x: share.x, y: share.y.duplicate() })
        .collect();
    let first = shares.first().ok_or(SharingError::NoShares)?;
    let key = |x| {
        let share = sharing::interpolate(&points, x)?;
        Ok(OperatorShare { share, ..*first }.signing_key().verifying_key())
    };
    (1..=split.shares()).map(key).collect()
}

impl OperatorShare {
    /// The operator's signing key. The operator key record has the public key, so a single share
    /// can be verified.
    pub fn signing_key(&self) -> SigningKey {
        let Share { x, y } = &self.share;
        labels::operator_signing_key(y, self.domain, self.generation, *x)
    }

    /// Encodes the share as a line of text for the operator.
    pub fn to_text(&self) -> OperatorShareText {
        with_wiped_stack(|| self.encode())
    }

    fn encode(&self) -> OperatorShareText {
        let mut message = seal::OperatorShare {
            domain_id: self.domain.0.to_vec(),
            generation: self.generation.0,
            threshold: self.threshold.into(),
            x: self.share.x.into(),
            share: self.share.y.expose().to_vec(),
        };
        let encoded = Zeroizing::new(message.encode_to_vec());
        message.share.zeroize();

        // Reserve the full length, because a growing buffer leaves copies in memory.
        let mut text = String::with_capacity(TEXT_LEN_MAX);
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(&*encoded, &mut text);
        let checksum = checksum(&text);
        text.push(':');
        text.push_str(&checksum);
        OperatorShareText(Zeroizing::new(text))
    }

    /// Parses a share. Ignores surrounding whitespace.
    ///
    /// # Errors
    /// [`ShareTextError`]. The error never quotes the text.
    pub fn from_text(text: &str) -> Result<Self, ShareTextError> {
        with_wiped_stack(|| Self::decode(text))
    }

    fn decode(text: &str) -> Result<Self, ShareTextError> {
        let text = text.trim();
        if text.len() > TEXT_LEN_MAX {
            return Err(ShareTextError::TooLong { found: text.len() });
        }
        if !text.starts_with(PREFIX) {
            return Err(ShareTextError::NotAShare);
        }
        let (covered, given) = text.rsplit_once(':').ok_or(ShareTextError::NotAShare)?;
        let body = covered.strip_prefix(PREFIX).ok_or(ShareTextError::Incomplete)?;
        if !given.eq_ignore_ascii_case(&checksum(covered)) {
            return Err(ShareTextError::Checksum);
        }
        let decoded = URL_SAFE_NO_PAD.decode(body).map_err(|_| ShareTextError::Encoding)?;
        let decoded = Zeroizing::new(decoded);
        let mut message = seal::OperatorShare::decode(decoded.as_slice())
            .map_err(|_| ShareTextError::Encoding)?;
        let y = Key::from_slice(&message.share);
        message.share.zeroize();

        let y = y.map_err(|_| ShareTextError::Encoding)?;
        let x = u8::try_from(message.x).ok().filter(|x| (1..=OPERATOR_SHARES_MAX).contains(x));
        let threshold =
            u8::try_from(message.threshold).ok().filter(|k| (1..=OPERATOR_SHARES_MAX).contains(k));
        let generation = Some(OperatorGeneration(message.generation)).filter(|given| given.0 > 0);
        Ok(Self {
            domain: DomainId(
                message.domain_id.as_slice().try_into().map_err(|_| ShareTextError::Encoding)?,
            ),
            generation: generation.ok_or(ShareTextError::Encoding)?,
            threshold: threshold.ok_or(ShareTextError::Encoding)?,
            share: Share { x: x.ok_or(ShareTextError::Encoding)?, y },
        })
    }
}

fn checksum(covered: &str) -> String {
    let digest = conclave_crypto::sha256(&[covered.as_bytes()]);
    let digits: String = digest.iter().take(CHECKSUM_LEN / 2).map(|b| format!("{b:02x}")).collect();
    digits
}

/// The text of an operator share: shown once, wiped on drop, and hidden from `Debug`.
pub struct OperatorShareText(Zeroizing<String>);

impl OperatorShareText {
    /// The secret text. Do not keep copies.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for OperatorShareText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[operator share]")
    }
}

/// The text of an operator share is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum ShareTextError {
    #[error(
        "this is not an operator share; a share is a single line that begins with \"{PREFIX}\""
    )]
    NotAShare,
    #[error(
        "an operator share has at most {TEXT_LEN_MAX} bytes, this text has {found}; give one share at a time"
    )]
    TooLong { found: usize },
    #[error("this operator share is cut off; enter the whole line")]
    Incomplete,
    #[error(
        "this operator share was mistyped or cut off (checksum mismatch), or other text follows; enter only the share again"
    )]
    Checksum,
    /// The checksum matches, but the content is invalid.
    #[error("this operator share has a format that this version of Conclave cannot read")]
    Encoding,
}
