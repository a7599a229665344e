//! The ids and operations of grants.

use std::fmt;

use super::aws_enum::AwsEnum;
use super::spec::{KeySpec, KeyUsage};
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

/// A grant's id: 16 bytes, shown as 32 hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantId([u8; 16]);

impl GrantId {
    /// Wraps the binary form.
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The binary form, used in record ids and grant tokens.
    pub fn bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Parses 32 hex digits, in upper or lower case.
    ///
    /// # Errors
    /// [`Invalid`] for an empty text, [`Refusal::InvalidGrantId`] for a malformed id.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field: "grantId" }.into());
        }
        Self::from_hex(text).ok_or_else(|| Refusal::InvalidGrantId { given: truncated(text) })
    }

    /// Parses an optional page marker: the id of the last grant of the previous page.
    pub(crate) fn parse_marker(text: &str) -> Result<Option<Self>, Refusal> {
        match text {
            "" => Ok(None),
            marker => Self::from_hex(marker).map(Some).ok_or(Refusal::InvalidMarker),
        }
    }

    fn from_hex(text: &str) -> Option<Self> {
        let mut id = [0; 16];
        hex::decode_to_slice(text, &mut id).ok().map(|()| Self(id))
    }
}

impl fmt::Display for GrantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The id of a grant, as a request names it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum GrantRef {
    Own(GrantId),
    /// The 64 hex digits that AWS KMS gives a grant. The id is well-formed, but no grant has it.
    Foreign([u8; 32]),
}

impl GrantRef {
    pub(crate) fn parse(text: &str) -> Result<Self, Refusal> {
        let mut foreign = [0; 32];
        match hex::decode_to_slice(text, &mut foreign) {
            Ok(()) => Ok(Self::Foreign(foreign)),
            Err(_) => GrantId::parse(text).map(Self::Own),
        }
    }
}

impl fmt::Display for GrantRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own(id) => id.fmt(f),
            Self::Foreign(id) => f.write_str(&hex::encode(id)),
        }
    }
}

/// An operation allowed by a grant. Keep the variants in alphabetical order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum GrantOperation {
    CreateGrant,
    Decapsulate,
    Decrypt,
    DeriveSharedSecret,
    DescribeKey,
    Encapsulate,
    Encrypt,
    GenerateDataKey,
    GenerateDataKeyPair,
    GenerateDataKeyPairWithoutPlaintext,
    GenerateDataKeyWithoutPlaintext,
    GenerateMac,
    GetPublicKey,
    ReEncryptFrom,
    ReEncryptTo,
    RetireGrant,
    Sign,
    Verify,
    VerifyMac,
}

impl AwsEnum for GrantOperation {
    const ALL: &[Self] = &[
        Self::CreateGrant,
        Self::Decapsulate,
        Self::Decrypt,
        Self::DeriveSharedSecret,
        Self::DescribeKey,
        Self::Encapsulate,
        Self::Encrypt,
        Self::GenerateDataKey,
        Self::GenerateDataKeyPair,
        Self::GenerateDataKeyPairWithoutPlaintext,
        Self::GenerateDataKeyWithoutPlaintext,
        Self::GenerateMac,
        Self::GetPublicKey,
        Self::ReEncryptFrom,
        Self::ReEncryptTo,
        Self::RetireGrant,
        Self::Sign,
        Self::Verify,
        Self::VerifyMac,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::CreateGrant => "CreateGrant",
            Self::Decapsulate => "Decapsulate",
            Self::Decrypt => "Decrypt",
            Self::DeriveSharedSecret => "DeriveSharedSecret",
            Self::DescribeKey => "DescribeKey",
            Self::Encapsulate => "Encapsulate",
            Self::Encrypt => "Encrypt",
            Self::GenerateDataKey => "GenerateDataKey",
            Self::GenerateDataKeyPair => "GenerateDataKeyPair",
            Self::GenerateDataKeyPairWithoutPlaintext => "GenerateDataKeyPairWithoutPlaintext",
            Self::GenerateDataKeyWithoutPlaintext => "GenerateDataKeyWithoutPlaintext",
            Self::GenerateMac => "GenerateMac",
            Self::GetPublicKey => "GetPublicKey",
            Self::ReEncryptFrom => "ReEncryptFrom",
            Self::ReEncryptTo => "ReEncryptTo",
            Self::RetireGrant => "RetireGrant",
            Self::Sign => "Sign",
            Self::Verify => "Verify",
            Self::VerifyMac => "VerifyMac",
        }
    }
}

impl GrantOperation {
    /// Whether keys with the given spec and usage support the operation.
    pub fn applies_to(self, spec: KeySpec, usage: KeyUsage) -> bool {
        match self {
            Self::CreateGrant | Self::DescribeKey | Self::RetireGrant => true,
            Self::GetPublicKey => spec.is_asymmetric(),
            Self::Encrypt | Self::Decrypt | Self::ReEncryptFrom | Self::ReEncryptTo => {
                usage == KeyUsage::EncryptDecrypt
            }
            Self::GenerateDataKey
            | Self::GenerateDataKeyWithoutPlaintext
            | Self::GenerateDataKeyPair
            | Self::GenerateDataKeyPairWithoutPlaintext => spec == KeySpec::SymmetricDefault,
            Self::Sign | Self::Verify => usage == KeyUsage::SignVerify,
            Self::GenerateMac | Self::VerifyMac => usage == KeyUsage::GenerateVerifyMac,
            Self::DeriveSharedSecret => usage == KeyUsage::KeyAgreement,
            Self::Encapsulate | Self::Decapsulate => usage == KeyUsage::EncapsulateDecapsulate,
        }
    }
}

/// The operations of a grant: sorted by name, distinct and not empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantOperations(Vec<GrantOperation>);

impl GrantOperations {
    /// Parses the names of operations.
    ///
    /// # Errors
    /// [`Invalid`] for an unknown name or an empty list.
    pub fn parse(names: &[String]) -> Result<Self, Refusal> {
        const FIELD: &str = "operations";
        check_len(FIELD, names.len(), 1, 10 * GrantOperation::ALL.len(), "")?;
        let read = names.iter().map(|name| GrantOperation::parse(FIELD, name));
        Ok(Self::new(read.collect::<Result<_, _>>()?))
    }

    pub(crate) fn new(mut operations: Vec<GrantOperation>) -> Self {
        operations.sort_unstable();
        operations.dedup();
        Self(operations)
    }

    pub(crate) fn contains(&self, operation: GrantOperation) -> bool {
        self.0.contains(&operation)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|operation| operation.name().to_owned()).collect()
    }

    /// Checks that a key supports all operations. The error names the first unsupported operation.
    pub(crate) fn check_key(&self, spec: KeySpec, usage: KeyUsage) -> Result<(), Invalid> {
        match self.0.iter().find(|operation| !operation.applies_to(spec, usage)) {
            None => Ok(()),
            Some(other) => Err(Invalid::IncompatibleGrantOperation {
                operation: other.name(),
                usage: usage.name(),
                spec: spec.name(),
            }),
        }
    }
}
