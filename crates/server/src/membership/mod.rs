//! Changes of the nodes and the operators of a domain. Every change *deals* a new root key: each
//! member gets a Shamir share of the new key (see `admin::dealing`).
//!
//! `init`, `add`, `remove`, `theft`, `operator_shares` and `recover` run on the node called by the
//! operator. `join` and `enter` run on a new node, and `leave` on one that is asked to remove
//! itself. `set_region` and `own_record` concern the member
//! record of this node, and deal no key.

pub(crate) mod add;
mod admission;
mod audit_key;
mod catch_up;
mod certificates;
pub(crate) mod enter;
pub(crate) mod init;
pub(crate) mod join;
mod known_keys;
pub(crate) mod leave;
pub(crate) mod operator_shares;
pub(crate) mod own_record;
pub(crate) mod placement;
pub(crate) mod recover;
pub(crate) mod remove;
pub(crate) mod set_region;
mod theft;
pub(crate) mod verify;
