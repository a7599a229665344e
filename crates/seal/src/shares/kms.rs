//! The parts of a wrapped share that belong to the seal `kms`.
//!
//! A random *data key* encrypts the share, and a key in another KMS encrypts the data key. So the
//! share never leaves the node, and the KMS learns nothing of use without the share file.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::ids::{DomainId, EpochNumber};

/// The longest ARN of a key, in bytes. An ARN of AWS has about 80.
pub const KMS_KEY_ARN_LEN_MAX: usize = 256;
/// The longest ciphertext of a data key, in bytes: the limit of AWS KMS for every ciphertext.
pub const KMS_CIPHERTEXT_LEN_MAX: usize = 6144;

/// `arn:PARTITION:kms:REGION:ACCOUNT:key/ID`. An alias is no such name, because an alias can be
/// pointed at another key without the operators' approval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsKeyArn(String);

impl KmsKeyArn {
    /// The whole ARN.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// `aws`, except in China and in government regions.
    pub fn partition(&self) -> &str {
        self.field(1)
    }

    /// The AWS region, or the name of the Conclave domain.
    pub fn region(&self) -> &str {
        self.field(3)
    }

    /// 12 digits.
    pub fn account(&self) -> &str {
        self.field(4)
    }

    /// The id of the key. All replicas of a multi-region key have the same id and material.
    pub fn key_id(&self) -> &str {
        self.field(5).trim_start_matches("key/")
    }

    fn field(&self, index: usize) -> &str {
        self.0.split(':').nth(index).unwrap_or_default()
    }
}

impl FromStr for KmsKeyArn {
    type Err = KmsKeyArnError;

    fn from_str(text: &str) -> Result<Self, KmsKeyArnError> {
        if text.len() > KMS_KEY_ARN_LEN_MAX {
            return Err(KmsKeyArnError);
        }
        let fields: Vec<&str> = text.split(':').collect();
        let ["arn", partition, "kms", region, account, resource] = fields[..] else {
            return Err(KmsKeyArnError);
        };
        let id = resource.strip_prefix("key/").ok_or(KmsKeyArnError)?;
        let is_word = |word: &str| {
            let fits =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            !word.is_empty() && word.bytes().all(fits)
        };
        let is_account = account.len() == 12 && account.bytes().all(|it| it.is_ascii_digit());
        match is_account && [partition, region, id].into_iter().all(is_word) {
            true => Ok(Self(text.to_owned())),
            false => Err(KmsKeyArnError),
        }
    }
}

impl fmt::Display for KmsKeyArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A text is not the ARN of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write the ARN of a key, arn:aws:kms:REGION:ACCOUNT:key/ID, and no alias")]
pub struct KmsKeyArnError;

/// The data key of a share, encrypted by a KMS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedDataKey {
    /// Selects among the configured keys. A share file never names an address to call.
    pub key: KmsKeyArn,
    /// 1 to [`KMS_CIPHERTEXT_LEN_MAX`] bytes.
    pub ciphertext: Vec<u8>,
}

/// The encryption context of a data key. Key policies can test the values, and the audit log of the
/// KMS shows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsContext(BTreeMap<String, String>);

impl KmsContext {
    /// The name of the pair with the share epoch, by which a KMS can recognize a seal.
    pub const EPOCH: &str = "conclave-epoch";

    /// The context for the share of the node `name`.
    pub fn of_share(domain: DomainId, name: &str, epoch: EpochNumber) -> Self {
        Self::new(domain.to_string(), name, epoch)
    }

    /// The context for a test of the KMS, which no share has.
    pub fn of_test(name: &str) -> Self {
        Self::new("none".to_owned(), name, EpochNumber(0))
    }

    /// The keys and values.
    pub fn pairs(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    fn new(domain: String, name: &str, epoch: EpochNumber) -> Self {
        Self(BTreeMap::from([
            ("conclave-domain".to_owned(), domain),
            ("conclave-node".to_owned(), name.to_owned()),
            (Self::EPOCH.to_owned(), epoch.to_string()),
        ]))
    }
}
