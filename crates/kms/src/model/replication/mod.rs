//! Links and the copies of multi-region keys, as pure data and rules.
//!
//! A *link* lets two domains exchange multi-region keys. Such a key has one *copy* in each of its
//! domains: a *primary*, and *replicas*. The *shared state* is the part of a key that all copies
//! have in common. Only the primary changes the shared state, and copies exchange it as a whole.
//! A copy that the shared state does not list is *detached*: it serves what it has.
//!
//! docs/design/multi-region.md has the invariants and the reasons.
//!
//! An *extra version* is one that a second primary has made, and only decrypts. The *permanent id*
//! of a domain is its first domain id, which later identity keys do not change.

mod link;
mod merge;
mod offer;
mod planted;
mod state;

pub use link::LinkPeer;
pub(crate) use link::{Link, LinkState};
pub(crate) use link::{
    borders_of, check_borders, parse_domain_name, parse_endpoints, parse_link_regions,
};
pub(crate) use merge::{EXTRA_VERSIONS_MAX, adopt, is_related, merge};
pub(crate) use offer::{Offer, parse_key_id};
pub(crate) use planted::Bug;
pub(crate) use state::{
    COPIES_MAX, Content, CopyId, CopyState, KeyCopy, KeyKind, Replication, SharedState, Version,
};
