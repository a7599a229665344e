//! The ids and operations of grants.

use crate::fields::bounds::check_len;
use crate::invalid::Invalid;
use crate::refusal::Refusal;
use crate::spec::{KeySpec, KeyUsage, named};

named! {
    /// An operation allowed by a grant. Keep the variants in alphabetical order.
    GrantOperation {
        CreateGrant = "CreateGrant",
        Decapsulate = "Decapsulate",
        Decrypt = "Decrypt",
        DeriveSharedSecret = "DeriveSharedSecret",
        DescribeKey = "DescribeKey",
        Encapsulate = "Encapsulate",
        Encrypt = "Encrypt",
        GenerateDataKey = "GenerateDataKey",
        GenerateDataKeyPair = "GenerateDataKeyPair",
        GenerateDataKeyPairWithoutPlaintext = "GenerateDataKeyPairWithoutPlaintext",
        GenerateDataKeyWithoutPlaintext = "GenerateDataKeyWithoutPlaintext",
        GenerateMac = "GenerateMac",
        GetPublicKey = "GetPublicKey",
        ReEncryptFrom = "ReEncryptFrom",
        ReEncryptTo = "ReEncryptTo",
        RetireGrant = "RetireGrant",
        Sign = "Sign",
        Verify = "Verify",
        VerifyMac = "VerifyMac",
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
