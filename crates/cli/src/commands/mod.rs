//! The client and offline commands, with one module for each command or group of commands.

pub(crate) mod access;
pub(crate) mod access_key;
pub(crate) mod alias;
mod answers;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod certificate;
#[cfg(target_os = "linux")]
pub(crate) mod cluster;
mod cluster_workspace;
pub(crate) mod completions;
pub(crate) mod console;
pub(crate) mod crypto;
pub(crate) mod doctor;
pub(crate) mod domain;
pub(crate) mod drill;
pub(crate) mod grant;
pub(crate) mod hsm;
pub(crate) mod identity;
pub(crate) mod issue;
pub(crate) mod key;
pub(crate) mod link;
#[cfg(target_os = "linux")]
pub(crate) mod migrate;
pub(crate) mod node;
pub(crate) mod operator;
pub(crate) mod pki;
pub(crate) mod placement;
pub(crate) mod principal;
pub(crate) mod recover;
pub(crate) mod report;
pub(crate) mod residency;
pub(crate) mod scope;
pub(crate) mod service;
pub(crate) mod standby;
pub(crate) mod status;
mod status_of_stores;
pub(crate) mod stored_key;
pub(crate) mod upgrade;
