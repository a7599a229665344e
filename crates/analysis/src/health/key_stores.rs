//! Whether the keys of each key store are usable, also after the loss of a node, a zone or a region.
//! The nodes report their own faults as findings.

use std::collections::BTreeSet;

use conclave_proto::v1::{KeyStoreState, NodeStatus, StatusResponse};
use conclave_seal::membership::SurvivalGoal;

use super::code::Code;
use super::problem::Problem;
use crate::key_stores::{StoreSummary, faults, find_checked};

/// The name of the check.
pub(super) const CHECK: &str = "key stores";

/// Whether any node knows a store.
pub(super) fn is_in_use(status: &StatusResponse) -> bool {
    status.nodes.iter().any(|node| !node.key_stores.is_empty())
}

pub(super) fn check_key_stores(status: &StatusResponse) -> Vec<Problem> {
    let stores = StoreSummary::list(&status.nodes).into_iter().filter(|store| store.keys > 0);
    let check = |StoreSummary { name, state, keys, .. }| {
        if state == "connected" {
            return check_survival(status, &name);
        }
        let message = format!("the key store {name} is disconnected; unavailable keys: {keys}");
        let next = "find out who has disconnected it and why, with `conclave audit list --action DisconnectCustomKeyStore`. Then let its account run `conclave hsm connect NAME`";
        Some(Problem::warning(Code::KeyStoreDisconnected, &name, message, next))
    };
    stores.filter_map(check).collect()
}

/// Finds an object whose last working copies would go with a single loss.
fn check_survival(status: &StatusResponse, store: &str) -> Option<Problem> {
    let goal = status.placement.as_ref().and_then(|it| it.survive.parse::<SurvivalGoal>().ok());
    let place = |node: &NodeStatus| match goal {
        None => node.id.clone(),
        Some(SurvivalGoal::Zone) => format!("the zone {}/{}", node.region, node.zone),
        Some(SurvivalGoal::Region | SurvivalGoal::Standby) => format!("the region {}", node.region),
    };
    let all_places: BTreeSet<String> = status.nodes.iter().map(place).collect();
    let checked = status.nodes.iter().filter_map(|node| find_checked(node, store));
    let labels: BTreeSet<&str> = checked.flat_map(faults).map(|it| it.label.as_str()).collect();
    for label in [None].into_iter().chain(labels.into_iter().map(Some)) {
        let holders = status.nodes.iter().filter(|node| may_have(node, store, label));
        let places: BTreeSet<String> = holders.map(place).collect();
        let Some(only) = places.first().filter(|_| places.len() == 1 && all_places.len() > 1)
        else {
            continue;
        };
        let needed = match label {
            Some(label) => format!("the object {label}"),
            None => format!("the key store {store}"),
        };
        let message = format!("after the loss of {only}, no node could use {needed}");
        let next =
            "give the other nodes a working HSM with the same objects; see docs/guides/hsm-keys.md";
        let problem = if goal.is_some() { Problem::failure } else { Problem::warning };
        return Some(problem(Code::KeyStoreSingleLoss, store, message, next));
    }
    None
}

/// Whether `node` may be able to use the object `label`, or with `None` the store. A node that is
/// down or sealed has its own problem, and counts as having everything.
fn may_have(node: &NodeStatus, store: &str, label: Option<&str>) -> bool {
    find_checked(node, store).is_none_or(|store| {
        store.state() == KeyStoreState::Ready
            && faults(store).all(|problem| Some(problem.label.as_str()) != label)
    })
}
