//! The rules for `audit.archive_to` that a single node cannot check.

use crate::description::{Description, Node};
use crate::node_config::settings_of;
use crate::text::{SetupError, refuse};

/// Checks that all nodes have the same audit archive, or none, because any of them may lead.
///
/// # Errors
/// Names two nodes that differ.
pub fn check_archive(description: &Description) -> Result<(), SetupError> {
    let Some((first, others)) = description.nodes.split_first() else { return Ok(()) };
    let expected = archive_of(description, first);
    match others.iter().find(|node| archive_of(description, node) != expected) {
        Some(other) => refuse(format!(
            "audit.archive_to: differs between {} and {}, but a domain has only one archive; set it in [audit], without {{node}}",
            first.name, other.name
        )),
        None => Ok(()),
    }
}

fn archive_of(description: &Description, node: &Node) -> Option<String> {
    let settings = settings_of(description, node);
    let location = settings.get("audit")?.get("archive_to")?.as_str()?;
    Some(location.trim_end_matches('/').to_owned())
}
