//! Finds what would keep a node from running, before anything is changed.

use std::collections::BTreeSet;
use std::path::Path;

use conclave_server::{Config, ConfigError};
use conclave_setup::read_setting;
use serde_json::Value;

use super::manifests::Manifests;
use super::release::Release;
use super::tools::{find, items, text};
use crate::commands::cluster::machine::failed;
use crate::commands::cluster_workspace::refuse;
use crate::{error::CliError, output::printable};

const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The arguments of `kubectl auth can-i`.
const RIGHTS: [&[&str]; 5] = [
    &["create", "secrets"],
    &["create", "statefulsets"],
    &["delete", "pods"],
    &["create", "pods", "--subresource=exec"],
    &["create", "pods", "--subresource=portforward"],
];

/// Passes the chart's configurations through the server's parser. Returns the first of them.
pub(super) fn check_configs<'a>(
    release: &Release,
    wanted: &'a Manifests,
) -> Result<&'a str, CliError> {
    let refused = |problem: String| refuse(&release.values_path, problem);
    let scratch = tempfile::tempdir().map_err(failed("write to", &std::env::temp_dir()))?;
    let path = scratch.path().join("conclave.toml");
    let mut locations = BTreeSet::new();
    for node in wanted.nodes() {
        std::fs::write(&path, wanted.config(node)).map_err(failed("write", &path))?;
        Config::load(&path).map_err(|error| match error {
            ConfigError::Parse { reason, .. } => {
                refused(format!("the settings of {node}: {reason}"))
            }
            error => refused(format!("the settings of {node}: {error}")),
        })?;
        locations.insert(read_setting(wanted.config(node), "backup.to"));
    }
    if locations.len() != 1 || locations.contains(&None) {
        return Err(refused("set backup.to, such as s3://BUCKET/PREFIX".to_owned()));
    }
    Ok(wanted.nodes().first().map_or("", |node| wanted.config(node)))
}

pub(super) async fn check_rights(release: &Release) -> Result<(), CliError> {
    let tools = &release.tools;
    for right in RIGHTS {
        let words = [&["auth", "can-i"][..], right].concat();
        tools.kubectl(&words).await.map_err(|error| {
            CliError::NotDone(format!(
                "you need the right to {} in the namespace {} ({error})",
                right.join(" "),
                tools.namespace
            ))
        })?;
    }
    Ok(())
}

/// Each node needs a machine, and a new node also needs a volume.
pub(super) async fn check_capacity(release: &Release, wanted: &Manifests) -> Result<(), CliError> {
    let mut machines = release.tools.list(&["nodes"]).await?;
    let classes = release.tools.list(&["storageclasses"]).await?;
    for node in wanted.nodes() {
        let pod = wanted.pod(node);
        match machines.iter().position(|machine| can_run(machine, pod)) {
            Some(index) if release.values.one_node_per_machine => drop(machines.remove(index)),
            Some(_) => {}
            None => {
                let labels = pod.get("nodeSelector").map_or("{}".to_owned(), Value::to_string);
                return Err(CliError::NotDone(printable(&format!(
                    "{node} needs a ready machine of its own with the labels {labels}; compare the values with `kubectl get nodes --show-labels`"
                ))));
            }
        }
        let claim = &wanted.stateful_set(node)["volumeClaimTemplates"][0]["spec"];
        let name = text(&claim["storageClassName"]);
        let fits = |class: &Value| match name {
            "" => class["metadata"]["annotations"][DEFAULT_CLASS] == "true",
            name => class["metadata"]["name"] == name,
        };
        if !classes.iter().any(fits) {
            let missing = match name {
                "" => "no default storage class".to_owned(),
                name => format!("no storage class {name}"),
            };
            return Err(CliError::NotDone(printable(&format!(
                "Kubernetes has {missing}; set storage.className to one of `kubectl get storageclasses`"
            ))));
        }
    }
    Ok(())
}

/// Leaves it to the scheduler whether a pod's tolerations fit the taints.
fn can_run(machine: &Value, pod: &Value) -> bool {
    let mut conditions = items(&machine["status"]["conditions"]).iter();
    let mut taints = items(&machine["spec"]["taints"]).iter();
    let mut labels = pod["nodeSelector"].as_object().into_iter().flatten();
    conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
        && machine["spec"]["unschedulable"] != true
        && (taints.all(|it| it["effect"] == "PreferNoSchedule") || pod["tolerations"].is_array())
        && labels.all(|(name, value)| machine["metadata"]["labels"][name] == *value)
}

/// A directory must be on a claim that all machines can mount.
pub(super) async fn check_directory(
    release: &Release,
    pod: &Value,
    location: &str,
) -> Result<(), CliError> {
    let mounts = items(&pod["containers"][0]["volumeMounts"]).iter();
    let mounts = mounts.filter(|it| Path::new(location).starts_with(text(&it["mountPath"])));
    let mount = mounts.max_by_key(|it| text(&it["mountPath"]).len());
    let name = mount.map_or("", |it| text(&it["name"]));
    let volume = items(&pod["volumes"]).iter().find(|it| it["name"] == name);
    let claim = volume.map_or("", |it| text(&it["persistentVolumeClaim"]["claimName"]));
    let claims = release.tools.list(&["persistentvolumeclaims"]).await?;
    let modes = &find(&claims, "PersistentVolumeClaim", claim)["spec"]["accessModes"];
    if items(modes).iter().any(|mode| mode == "ReadWriteMany") {
        return Ok(());
    }
    Err(refuse(
        &release.values_path,
        format!(
            "{location} is on no ReadWriteMany claim of the namespace {}; create such a claim and mount it with extraVolumes, or name a bucket",
            release.tools.namespace
        ),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_machine_must_be_ready_in_the_zone_and_free_of_taints() {
        let machine = |zone: &str, ready: &str, spec: Value| {
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            json!({ "metadata": { "labels": { "zone": zone } }, "spec": spec, "status": { "conditions": conditions } })
        };
        let pod = json!({ "nodeSelector": { "zone": "a" } });
        let tainted = machine("a", "True", json!({ "taints": [{ "effect": "NoSchedule" }] }));
        assert!(can_run(&machine("a", "True", json!({})), &pod));
        assert!(!can_run(&machine("b", "True", json!({})), &pod));
        assert!(!can_run(&machine("a", "Unknown", json!({})), &pod));
        assert!(!can_run(&machine("a", "True", json!({ "unschedulable": true })), &pod));
        assert!(!can_run(&tainted, &pod));
        assert!(can_run(&tainted, &json!({ "tolerations": [{ "operator": "Exists" }] })));
    }
}
