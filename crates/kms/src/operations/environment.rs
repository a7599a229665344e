//! The facts about every domain that the warnings about policies need.

use conclave_policy::{ConditionKey, Environment};

use crate::model::access::APPROVERS_MAX;
use crate::model::algorithm::{
    EncryptionAlgorithm, KeyAgreementAlgorithm, MacAlgorithm, SigningAlgorithm,
};
use crate::model::aws_enum::AwsEnum;
use crate::model::grant::GrantOperation;
use crate::model::spec::{KeySpec, KeyUsage, Origin};
use crate::operations::import::{ExpirationModel, WrappingAlgorithm, WrappingKeySpec};
use crate::operations::signing::MessageType;

/// The environment of an unknown domain at the newest feature level.
pub fn any_environment(now_ms: u64) -> Environment {
    use ConditionKey as K;
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    let values = [
        (K::KeySpec, names::<KeySpec>()),
        (K::DataKeyPairSpec, names::<KeySpec>()),
        (K::KeyUsage, names::<KeyUsage>()),
        (K::KeyOrigin, texts(&[Origin::AwsKms.name(), Origin::External.name()])),
        (K::EncryptionAlgorithm, names::<EncryptionAlgorithm>()),
        (K::SigningAlgorithm, names::<SigningAlgorithm>()),
        (K::MacAlgorithm, names::<MacAlgorithm>()),
        (K::KeyAgreementAlgorithm, names::<KeyAgreementAlgorithm>()),
        (K::MessageType, names::<MessageType>()),
        (K::ExpirationModel, names::<ExpirationModel>()),
        (K::WrappingAlgorithm, names::<WrappingAlgorithm>()),
        (K::WrappingKeySpec, names::<WrappingKeySpec>()),
        (K::GrantOperations, names::<GrantOperation>()),
        (K::GrantConstraintType, texts(&["EncryptionContextEquals", "EncryptionContextSubset"])),
        (K::MultiRegionKeyType, texts(&["PRIMARY", "REPLICA"])),
        (K::Approvals, (0..=APPROVERS_MAX).map(|count| count.to_string()).collect()),
    ];
    Environment { now_seconds: now_ms / 1000, values: values.into(), ..Environment::default() }
}

/// All names of an enumeration.
fn names<T: AwsEnum>() -> Vec<String> {
    T::ALL.iter().map(|value| value.name().to_owned()).collect()
}
