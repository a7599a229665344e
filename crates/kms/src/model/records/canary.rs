//! The keys with which `conclave drill` measures a failover. They protect no data, so a backup
//! without them is complete.
//!
//! A key counts as such only if it is created with both the alias and the description below. As
//! soon as somebody renames or rotates it, it needs a backup like any other key.

/// The alias of a canary key is this prefix and a number.
pub const ALIAS_PREFIX: &str = "alias/conclave-drill-";
/// The description of a canary key.
pub const DESCRIPTION: &str = "The canary of `conclave drill`. Protects no data.";

/// Whether a new key with this alias and description is a canary key.
pub(crate) fn is_canary(alias: &str, description: &str) -> bool {
    description == DESCRIPTION
        && alias.strip_prefix(ALIAS_PREFIX).is_some_and(|number| number.parse::<u8>().is_ok())
}
