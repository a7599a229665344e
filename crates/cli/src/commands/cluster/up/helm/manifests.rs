//! The objects that the chart has rendered, and the differences between two such sets.

use std::collections::BTreeSet;

use conclave_setup::differing_settings;
use serde_json::Value;
use tokio::process::Command;

use super::tools::{find, not_json, run, text};
use crate::error::CliError;

/// The label with the name of an object's node.
const NODE_LABEL: &str = "app.kubernetes.io/component";

/// Empty for a release that is not installed.
#[derive(Debug, Default)]
pub(super) struct Manifests(Vec<Value>);

impl Manifests {
    /// Lets kubectl convert helm's YAML, with an empty patch that needs no cluster.
    pub(super) async fn parse(yaml: &str) -> Result<Self, CliError> {
        let words = ["patch", "--local", "--type=merge", "--patch={}", "--filename=-", "-ojson"];
        let json = run(Command::new("kubectl").args(words), yaml).await?;
        let objects = serde_json::Deserializer::from_str(&json).into_iter::<Value>();
        objects.collect::<Result<Vec<_>, _>>().map(Self).map_err(not_json)
    }

    pub(super) fn nodes(&self) -> BTreeSet<&str> {
        self.0.iter().map(node_of).filter(|node| !node.is_empty()).collect()
    }

    /// The node's conclave.toml. Empty if there is no such node.
    pub(super) fn config(&self, node: &str) -> &str {
        self.file(node, "conclave.toml")
    }

    /// The `spec` of the node's StatefulSet.
    pub(super) fn stateful_set(&self, node: &str) -> &Value {
        &self.find("StatefulSet", node)["spec"]
    }

    /// The `spec` of the node's pod.
    pub(super) fn pod(&self, node: &str) -> &Value {
        &self.stateful_set(node)["template"]["spec"]
    }

    /// The settings and objects in which `wanted` differs for a node. Leaves out the domain id and the
    /// disruption budget, which change with steps of their own.
    pub(super) fn list_changes(&self, wanted: &Self, node: &str) -> Result<Vec<String>, CliError> {
        if self.config(node).is_empty() {
            return Ok(vec!["all".to_owned()]);
        }
        let mut changes = differing_settings(self.config(node), wanted.config(node))
            .map_err(|error| CliError::Usage(format!("the settings of {node}: {error}")))?;
        changes.retain(|name| name != "domain_id");
        if self.file(node, "ca.pem") != wanted.file(node, "ca.pem") {
            changes.push("ca.pem".to_owned());
        }
        let wanted_nodes = wanted.nodes();
        for object in self.0.iter().chain(&wanted.0) {
            let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
            let is_of_other = node_of(object) != node && wanted_nodes.contains(node_of(object));
            if is_of_other || ["ConfigMap", "PodDisruptionBudget"].contains(&kind) {
                continue;
            }
            let [old, new] = [self, wanted].map(|it| without_checksum(find(&it.0, kind, name)));
            let change = format!("{kind}/{name}");
            if old != new && !changes.contains(&change) {
                changes.push(change);
            }
        }
        Ok(changes)
    }

    fn file(&self, node: &str, name: &str) -> &str {
        text(&self.find("ConfigMap", node)["data"][name])
    }

    fn find(&self, kind: &str, node: &str) -> &Value {
        let object = self.0.iter().find(|it| node_of(it) == node);
        find(&self.0, kind, object.map_or("", |it| text(&it["metadata"]["name"])))
    }
}

/// Empty for an object of the whole release.
fn node_of(object: &Value) -> &str {
    text(&object["metadata"]["labels"][NODE_LABEL])
}

/// The checksum only repeats a change of the configuration.
fn without_checksum(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(checksum) =
        object.pointer_mut("/spec/template/metadata/annotations/checksum~1config")
    {
        *checksum = Value::Null;
    }
    object
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(nodes: &[&str], config: &str, image: &str) -> Manifests {
        let budget = json!({
            "kind": "PodDisruptionBudget", "metadata": { "name": "c" }, "spec": nodes.len(),
        });
        let mut objects = vec![budget];
        for node in nodes {
            let metadata = json!({ "name": format!("c-{node}"), "labels": { NODE_LABEL: node } });
            let template = json!({
                "metadata": { "annotations": { "checksum/config": config } }, "spec": image,
            });
            objects.extend([
                json!({ "kind": "ConfigMap", "metadata": metadata, "data": { "conclave.toml": config } }),
                json!({ "kind": "StatefulSet", "metadata": metadata, "spec": { "template": template } }),
            ]);
        }
        Manifests(objects)
    }

    #[test]
    fn neither_the_domain_id_nor_a_new_node_changes_a_member() {
        let installed = render(&["n1", "n2"], "zone = 'a'", "old");
        let changes = |wanted: Manifests, node| installed.list_changes(&wanted, node).unwrap();
        let grown = || render(&["n1", "n2", "n3"], "zone = 'a'\ndomain_id = '1'", "old");
        assert!(changes(grown(), "n1").is_empty());
        assert_eq!(changes(grown(), "n3"), ["all"]);
        let edited = render(&["n1", "n2"], "zone = 'b'", "new");
        assert_eq!(changes(edited, "n1"), ["zone", "StatefulSet/c-n1"]);
        assert_eq!(changes(render(&["n1"], "zone = 'a'", "old"), "n1"), ["StatefulSet/c-n2"]);
    }
}
