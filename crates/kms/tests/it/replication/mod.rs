//! Links and multi-region keys, in three domains. The model test in the crate covers faults in the
//! synchronization of generated symmetric keys; these scripts cover the rest.

mod deletion;
mod feature_level;
mod formats;
mod imported;
mod links;
mod pins;
mod primary;
mod races;
mod replicate;
mod survey;
mod undone_rotation;
pub(crate) mod world;
