//! The key stores and their objects, as the commands, the reports and the console show them.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::v1::{
    CustomKeyStoresListEntry, KeyStoreObject, KeyStoreObjectProblem, KeyStoreProblemKind,
    KeyStoreState, KeyStoreStatus, NodeStatus,
};
use serde::Serialize;
use serde_json::{Value, json};

/// An object in a key store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct StoreObject {
    /// The name of the store, a dot, and the object's own name.
    pub label: String,
    /// 64 hex digits.
    pub fingerprint: String,
    /// Otherwise it is an HMAC secret.
    pub is_pair: bool,
    /// What the token has claimed when the object came into use, such as `extractable`.
    pub weaknesses: Vec<String>,
}

impl From<&KeyStoreObject> for StoreObject {
    fn from(object: &KeyStoreObject) -> Self {
        Self {
            label: object.label.clone(),
            fingerprint: object.fingerprint.clone(),
            is_pair: object.is_pair,
            weaknesses: object.weaknesses.clone(),
        }
    }
}

impl StoreObject {
    /// The objects of a response.
    pub fn list(objects: &[KeyStoreObject]) -> Vec<Self> {
        objects.iter().map(Self::from).collect()
    }

    /// `pair` or `secret`.
    pub fn kind(&self) -> &'static str {
        if self.is_pair { "pair" } else { "secret" }
    }

    /// One line with the label, the fingerprint and any weaknesses.
    pub fn describe(&self) -> String {
        let line = format!("{} ({}) {}", self.label, self.kind(), self.fingerprint);
        match self.weaknesses.join(" and ") {
            claims if claims.is_empty() => line,
            claims => format!("{line}; the token reports it as {claims}"),
        }
    }
}

/// A store as all nodes together report it.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct StoreSummary {
    /// As in `[key_stores.NAME]`.
    pub name: String,
    /// `connected`, `disconnected` or `not created`.
    pub state: &'static str,
    /// The number of its keys.
    pub keys: u32,
    /// The number of objects in use.
    pub objects: u32,
    /// The nodes that can use all of these objects.
    pub ready_nodes: Vec<String>,
    /// The descriptions that the nodes' devices give of themselves.
    pub devices: BTreeSet<String>,
}

impl StoreSummary {
    /// The stores by name. The node with the newest records decides about state and counts.
    pub fn list(nodes: &[NodeStatus]) -> Vec<Self> {
        let mut oldest_first = Vec::from_iter(nodes);
        oldest_first.sort_by_key(|node| node.applied_index);
        let mut stores = BTreeMap::<&str, Self>::new();
        for node in oldest_first {
            for store in &node.key_stores {
                let summary = stores.entry(&store.name).or_default();
                summary.name.clone_from(&store.name);
                summary.state = match store.state() {
                    KeyStoreState::NotCreated => "not created",
                    KeyStoreState::Disconnected => "disconnected",
                    _ => "connected",
                };
                summary.keys = store.keys;
                summary.objects = store.objects;
                summary.devices.extend(Some(store.device.clone()).filter(|it| !it.is_empty()));
                if store.state() == KeyStoreState::Ready && faults(store).next().is_none() {
                    summary.ready_nodes.push(node.id.clone());
                    summary.ready_nodes.sort();
                }
            }
        }
        stores.into_values().collect()
    }
}

/// The origin of a new key in a store. Only `EXTERNAL_KEY_STORE` lets a key name its own object.
pub fn origin_in_store(has_own_object: bool) -> &'static str {
    if has_own_object { "EXTERNAL_KEY_STORE" } else { "AWS_CLOUDHSM" }
}

/// The state of a store in DescribeCustomKeyStores, in the words of [`StoreSummary`].
pub fn listed_state(store: &CustomKeyStoresListEntry) -> String {
    store.connection_state.to_lowercase()
}

/// A store in DescribeCustomKeyStores, for scripts.
pub fn listed_json(store: &CustomKeyStoresListEntry) -> Value {
    json!({
        "name": store.custom_key_store_name,
        "id": store.custom_key_store_id,
        "state": listed_state(store),
        "keys": store.key_count,
        "default_secret": find_default_secret(store),
    })
}

/// The secret for new keys and versions. `None` before the first connection.
pub fn find_default_secret(store: &CustomKeyStoresListEntry) -> Option<StoreObject> {
    store.objects.iter().find(|object| object.label == store.hsm_key).map(StoreObject::from)
}

/// What one node knows about a store, for scripts.
pub fn status_json(store: &KeyStoreStatus) -> Value {
    let word =
        |name: &str, prefix| name.trim_start_matches(prefix).to_lowercase().replace('_', "-");
    let problems = store.problems.iter().map(|problem| {
        let kind = word(problem.kind().as_str_name(), "KEY_STORE_PROBLEM_KIND_");
        json!({ "label": problem.label, "kind": kind, "detail": problem.detail })
    });
    json!({
        "name": store.name,
        "state": word(store.state().as_str_name(), "KEY_STORE_STATE_"),
        "detail": store.detail,
        "device": store.device,
        "problems": Vec::from_iter(problems),
    })
}

/// The objects that the node cannot use. A weak object works.
pub fn faults(store: &KeyStoreStatus) -> impl Iterator<Item = &KeyStoreObjectProblem> {
    store.problems.iter().filter(|problem| problem.kind() != KeyStoreProblemKind::Weak)
}

/// A sentence for the failure of a store, or for each object that the node `name` cannot use.
pub fn describe_faults(name: &str, store: &KeyStoreStatus) -> Vec<String> {
    if store.state() == KeyStoreState::Failing {
        return vec![format!("{name} cannot use the key store {}: {}", store.name, store.detail)];
    }
    let describe = |problem: &KeyStoreObjectProblem| {
        let label = &problem.label;
        match problem.kind() {
            KeyStoreProblemKind::Missing => format!("{name} lacks the object {label}"),
            KeyStoreProblemKind::Differs => {
                format!("{name} has an object {label} with another fingerprint")
            }
            _ => format!("{name} cannot use the object {label}: {}", problem.detail),
        }
    };
    faults(store).map(describe).collect()
}

/// What `node` knows about the connected store `name`. `None` until it has ended a check.
pub fn find_checked<'a>(node: &'a NodeStatus, name: &str) -> Option<&'a KeyStoreStatus> {
    let store = node.key_stores.iter().find(|store| store.name == name)?;
    matches!(store.state(), KeyStoreState::Ready | KeyStoreState::Failing).then_some(store)
}

/// The names of the connected stores.
pub fn connected_names(nodes: &[NodeStatus]) -> Vec<String> {
    let stores = StoreSummary::list(nodes).into_iter();
    stores.filter(|store| store.state == "connected").map(|store| store.name).collect()
}
