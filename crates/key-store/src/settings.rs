//! The checked settings of a key store, and the result of examining it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_hsm::TokenSelector;
use conclave_kms::key_stores::{DeviceError, ObjectFacts, ObjectLabel, StoreName};
use conclave_remote_kms::KmsSettings;
use conclave_seal::kms::KmsKeyArn;

/// The default of [`TokenSettings::calls`].
pub const CALLS_DEFAULT: usize = 8;
/// The limit of [`TokenSettings::calls`].
pub const CALLS_MAX: usize = 128;

/// A section `[key_stores.NAME]`. It has no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// Also the first part of each label.
    pub name: StoreName,
    /// The name or the 12 digits of the only account that may use the store. `None`: the first.
    pub account: Option<String>,
    /// The way to the objects.
    pub device: DeviceSettings,
}

/// The kind of device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceSettings {
    /// A PKCS#11 token.
    Token(TokenSettings),
    /// HMAC keys in another KMS.
    Kms(KmsStoreSettings),
}

/// The way to a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    /// The absolute path of the vendor's library.
    pub module: PathBuf,
    /// One of the module's tokens.
    pub token: TokenSelector,
    /// The calls that run in the module at once, each in its own session: 1 to [`CALLS_MAX`].
    pub calls: usize,
    /// Environment variables with secrets, such as the seal's PIN, which the module must not get.
    pub hidden_variables: Vec<String>,
}

/// The way to another KMS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KmsStoreSettings {
    /// Its key is the object `STORE.default`.
    pub kms: KmsSettings,
    /// Further secrets, in the region of that key.
    pub other_keys: BTreeMap<ObjectLabel, KmsKeyArn>,
}

/// The program that becomes the store process. It must call [`run_store_process`](crate::run_store_process).
#[derive(Clone, Debug)]
pub struct Program {
    /// The executable.
    pub path: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Variables in addition to the harmless ones of this process.
    pub environment: BTreeMap<String, String>,
}

/// What a device has under some labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Examination {
    /// The token's own description, or the ARN of the default key.
    pub device: String,
    /// The serial number of a token.
    pub serial: Option<String>,
    /// In the order of the labels.
    pub objects: Vec<Result<ObjectFacts, DeviceError>>,
}
