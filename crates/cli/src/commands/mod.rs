//! The client and offline commands, with one module for each command or group of commands.

pub(crate) mod access;
pub(crate) mod access_key;
pub(crate) mod alias;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod completions;
mod copies;
pub(crate) mod crypto;
pub(crate) mod doctor;
pub(crate) mod domain;
pub(crate) mod drill;
pub(crate) mod grant;
pub(crate) mod hsm;
pub(crate) mod key;
pub(crate) mod link;
pub(crate) mod node;
pub(crate) mod operator;
pub(crate) mod pki;
pub(crate) mod placement;
pub(crate) mod principal;
pub(crate) mod recover;
pub(crate) mod residency;
mod restart_readiness;
pub(crate) mod standby;
pub(crate) mod status;
pub(crate) mod upgrade;
