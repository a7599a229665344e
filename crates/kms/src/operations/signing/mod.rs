//! Signatures and MACs.

mod generate_mac;
mod mac;
mod sign;
mod signature;
mod store_pair;
mod verify;
mod verify_mac;

pub(crate) use generate_mac::GenerateMac;
pub(crate) use sign::Sign;
pub(crate) use signature::MessageType;
pub(crate) use verify::Verify;
pub use verify::verify_published;
pub(crate) use verify_mac::VerifyMac;
