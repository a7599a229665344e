//! No node performs a use that an acknowledged change forbids.

mod disable;
mod revocation;
