//! Key rotation: settings, history and rotation on demand. `scheduled.rs` runs automatic rotations.

mod common;
mod disable_key_rotation;
mod enable_key_rotation;
mod get_key_rotation_status;
mod list_key_rotations;
mod rotate_key_on_demand;

pub(crate) use disable_key_rotation::DisableKeyRotation;
pub(crate) use enable_key_rotation::EnableKeyRotation;
pub(crate) use get_key_rotation_status::{GetKeyRotationStatus, describe_rotation};
pub(crate) use list_key_rotations::ListKeyRotations;
pub(crate) use rotate_key_on_demand::RotateKeyOnDemand;
