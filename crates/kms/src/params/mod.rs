//! The validated parameters of requests.
//!
//! A parameter is parsed once, with the limits of AWS KMS, and the type guarantees validity from
//! then on. Types that the model needs too are defined there and re-exported here.

mod account;
mod grant;
mod imported;
mod labels;
mod marker;
mod numbers;
mod payload;
mod policy;
mod principal;
mod region;
pub(crate) mod stored_key;
#[cfg(test)]
mod tests;

pub use account::{ACCOUNT_NAME_BYTES_MAX, AccountName};
pub use grant::{GrantConstraints, GrantName, GrantToken, GrantTokens};
pub use imported::{MaterialDescription, MaterialIdText};
pub use labels::{
    DESCRIPTION_BYTES_MAX, Description, TAGS_BYTES_MAX, TAGS_MAX, TagKey, TagKeys, Tags,
};
pub(crate) use marker::{KeysThenGrants, parse_record_marker, record_marker};
pub use numbers::{DataKeyBytes, DataKeySpec, PageLimit, RANDOM_BYTES_MAX, RandomBytes};
pub use payload::{
    BinaryParam, CIPHERTEXT_BYTES_MAX, CONTEXT_BYTES_MAX, CONTEXT_NAME_BYTES_MAX,
    CONTEXT_PAIRS_MAX, CiphertextBlob, EncryptionContext, PLAINTEXT_BYTES_MAX, Plaintext,
    SignedMessage, TRANSIT_CIPHERTEXT_BYTES_MAX, TRANSIT_PREFIX,
};
pub use policy::{PolicyDocument, PolicyName};
pub use principal::{PrincipalRef, RequestId};
pub use region::RegionName;

pub use crate::model::grant::{GrantId, GrantOperation, GrantOperations};
pub use crate::model::key_state::SEARCHED_STATES;
pub use crate::model::period::{Days, RotationPeriod};
pub use crate::model::principal::{PrincipalName, Roles};
