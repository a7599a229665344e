//! Key stores: keys that cannot be used without an HSM or another KMS (promise P15).
//!
//! A *key store* is a PKCS#11 token or another KMS, the *device*, which each node reaches by
//! itself. Nodes never create or change the *objects* in it:
//!
//! - A *secret* is an HMAC key. A symmetric key keeps its own material, and needs the secret's answer
//!   to a challenge for every message. The store's *default secret* serves any number of keys.
//! - A *pair* signs. Its key's record has only the public key.
//!
//! A *label* finds an object, and a *fingerprint* proves that it is the right one.

mod device;
mod name;
mod record;
mod store_of_key;

pub use device::{
    DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, Fingerprint, Login, ObjectFacts,
    SignMechanism, StoreObject, pair_fingerprint,
};
pub(crate) use name::KeyStoreId;
pub use name::{ObjectLabel, StoreName};
pub(crate) use record::{KEY_STORES_MAX, OBJECTS_MAX, PIN_BYTES_MAX};
pub use record::{KeyStore, ObjectInUse};
pub(crate) use store_of_key::{StoreOfKey, own_object_key_id};
