//! The kinds of seal.

use std::fmt;

use conclave_proto::Feature;

use crate::shares::kms::KmsKeyArn;

/// The mechanism that protects a node's share at rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SealKind {
    /// Operators enter their shares at every start.
    Operator,
    /// A hardware security module, accessed through PKCS#11.
    Pkcs11,
    /// A key at an AWS KMS endpoint, or in another Conclave domain.
    Kms,
    /// A key in a file on the node's machine.
    File,
}

impl SealKind {
    /// The name of the seal in files, records and the status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Pkcs11 => "pkcs11",
            Self::Kms => "kms",
            Self::File => "file",
        }
    }

    /// What holds the key, for a sentence such as "the HSM of n1 fails".
    pub fn noun(self) -> &'static str {
        match self {
            Self::Operator => "operator key",
            Self::Pkcs11 => "HSM",
            Self::Kms => "KMS",
            Self::File => "key file",
        }
    }

    /// The inverse of [`SealKind::as_str`].
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Operator, Self::Pkcs11, Self::Kms, Self::File]
            .into_iter()
            .find(|kind| kind.as_str() == name)
    }

    /// Whether a node with this seal opens without people.
    pub fn is_automatic(self) -> bool {
        self != Self::Operator
    }

    /// The lowest feature level of a domain in which a member may have this seal.
    pub fn feature_level(self) -> u32 {
        match self {
            Self::Operator | Self::Pkcs11 => 1,
            Self::Kms => Feature::KmsSeal.level(),
            Self::File => Feature::FileSeal.level(),
        }
    }
}

/// A seal as operators approve it. Each KMS key is a seal of its own, because the owner of the key
/// can open the share.
///
/// The text form, which approvals sign, is `operator`, `pkcs11`, `file` or `kms:ARN`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "see `SealKind`")]
pub enum SealId {
    Operator,
    Pkcs11,
    Kms(KmsKeyArn),
    File,
}

impl SealId {
    /// The mechanism of the seal.
    pub fn kind(&self) -> SealKind {
        match self {
            Self::Operator => SealKind::Operator,
            Self::Pkcs11 => SealKind::Pkcs11,
            Self::Kms(_) => SealKind::Kms,
            Self::File => SealKind::File,
        }
    }

    /// The key of the seal `kms`.
    pub fn kms_key(&self) -> Option<&KmsKeyArn> {
        match self {
            Self::Kms(key) => Some(key),
            Self::Operator | Self::Pkcs11 | Self::File => None,
        }
    }
}

impl fmt::Display for SealId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind().as_str())?;
        self.kms_key().map_or(Ok(()), |key| write!(f, ":{key}"))
    }
}
