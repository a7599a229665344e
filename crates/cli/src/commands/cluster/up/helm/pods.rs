//! The pod and the volume of each node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::release::Release;
use super::tools::{find, items, text};
use crate::{error::CliError, output::printable};

/// A new pod may wait for a volume and for the image.
const START_WAIT_MAX: Duration = Duration::from_secs(300);
/// Longer than the grace period of a pod.
const STOP_WAIT_MAX: Duration = Duration::from_secs(300);
/// Waiting would not help against these states of a container.
const HOPELESS: [&str; 3] = ["ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull"];

/// What Kubernetes reports about a node.
pub(super) struct Pod {
    /// Whether the process has answered its first probe, and is not about to end.
    pub(super) is_running: bool,
    /// Whether the pod is older than its StatefulSet's template.
    pub(super) is_stale: bool,
    /// Whether a volume is bound, which alone can have data.
    pub(super) has_volume: bool,
    /// Whether the status of the StatefulSet is about its present template.
    is_observed: bool,
    /// Whether the scheduler has found no machine for the pod.
    is_unschedulable: bool,
    /// Why the pod does not run.
    reason: String,
}

impl Release {
    pub(super) fn pod_name(&self, node: &str) -> String {
        format!("{}-0", self.values.object_of(node))
    }

    pub(super) async fn read_pod(&self, node: &str) -> Result<Pod, CliError> {
        let objects = self.tools.list(&["statefulsets,pods,persistentvolumeclaims"]).await?;
        Ok(Pod::find(&objects, &self.values.object_of(node)))
    }

    /// Replaces the node's pod if it is stale, and waits until a current one runs.
    pub(super) async fn update_pod(&self, node: &str) -> Result<(), CliError> {
        let name = self.pod_name(node);
        let deadline = Instant::now() + START_WAIT_MAX;
        let mut may_reschedule = true;
        loop {
            let pod = self.read_pod(node).await?;
            if pod.is_observed && pod.is_running && !pod.is_stale {
                return Ok(());
            }
            let is_hopeless = pod.is_observed && !pod.is_stale && HOPELESS.contains(&&*pod.reason);
            if is_hopeless || Instant::now() >= deadline {
                return Err(CliError::NotDone(printable(&format!(
                    "the pod {name} does not start ({}); see `kubectl --namespace {} describe pod/{name} statefulset/{}`, and the pod's log",
                    pod.reason,
                    self.tools.namespace,
                    self.values.object_of(node)
                ))));
            }
            // After the pod that was in its way has gone, the scheduler may take minutes to try again.
            let reschedules = pod.is_unschedulable && std::mem::take(&mut may_reschedule);
            if reschedules || (pod.is_observed && pod.is_stale) {
                self.delete_pods(&[node]).await?;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns when the pods are gone. An eviction would not do: the disruption budget counts a new
    /// node, which is unready until it is added.
    pub(super) async fn delete_pods(&self, nodes: &[&str]) -> Result<(), CliError> {
        let names: Vec<_> = nodes.iter().map(|node| self.pod_name(node)).collect();
        let mut words = vec!["pods", "--ignore-not-found"];
        words.extend(names.iter().map(String::as_str));
        let old = self.read_uids(&words).await?;
        // kubectl can wait for ever if a new pod takes the name before its watch begins.
        self.tools.kubectl(&[&["delete", "--wait=false"][..], &words].concat()).await?;
        let deadline = Instant::now() + STOP_WAIT_MAX;
        while !self.read_uids(&words).await?.is_disjoint(&old) {
            if Instant::now() >= deadline {
                return Err(CliError::NotDone(format!(
                    "a deleted pod does not end; see `kubectl --namespace {} describe pods {}`",
                    self.tools.namespace,
                    names.join(" ")
                )));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    async fn read_uids(&self, selection: &[&str]) -> Result<BTreeSet<String>, CliError> {
        let get = ["get", "--no-headers", "--output=custom-columns=UID:.metadata.uid"];
        let table = self.tools.kubectl(&[&get[..], selection].concat()).await?;
        Ok(table.split_whitespace().map(str::to_owned).collect())
    }
}

impl Pod {
    /// `name` is that of the StatefulSet.
    fn find(objects: &[Value], name: &str) -> Self {
        let set = find(objects, "StatefulSet", name);
        let pod = find(objects, "Pod", &format!("{name}-0"));
        let claim = find(objects, "PersistentVolumeClaim", &format!("data-{name}-0"));
        let mut containers = items(&pod["status"]["containerStatuses"]).iter();
        let container = containers.find(|it| it["name"] == "conclave").unwrap_or(pod);
        let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
        let conditions = items(&pod["status"]["conditions"]).iter().map(|it| &it["message"]);
        let mut reasons =
            std::iter::once(&container["state"]["waiting"]["reason"]).chain(conditions);
        Self {
            is_running: container["started"] == true
                && pod["metadata"]["deletionTimestamp"].is_null(),
            is_stale: !pod.is_null() && *revision != set["status"]["updateRevision"],
            has_volume: !text(&claim["spec"]["volumeName"]).is_empty(),
            is_observed: !set.is_null()
                && set["metadata"]["generation"] == set["status"]["observedGeneration"],
            is_unschedulable: items(&pod["status"]["conditions"])
                .iter()
                .any(|it| it["reason"] == "Unschedulable"),
            reason: reasons.find_map(Value::as_str).unwrap_or("no state is reported").to_owned(),
        }
    }
}
