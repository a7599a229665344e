//! Turns the settings that do not do what they say into findings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::config::Warnings;
use crate::config_check::describe_unread_certificates;
use crate::findings::FindingKind;
use crate::logging::log_setting;
use crate::node::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Raises the warnings of the configuration, and watches the settings whose effect can change.
pub(crate) fn watch_settings(node: &Arc<Node>) {
    for (key, text) in node.config.warnings.iter() {
        node.findings.raise(FindingKind::SettingIgnored, key, text);
    }
    node.tasks.keep_running("settings", Arc::clone(node), run);
}

async fn run(node: Arc<Node>) {
    let mut reported: BTreeMap<&str, String> = BTreeMap::new();
    loop {
        let mut found = Warnings::default();
        let tls = node.config.tls.clone();
        let read = move || {
            [("tls.ca", tls.ca), ("tls.cert", tls.cert)]
                .map(|(key, file)| (key, describe_unread_certificates(&file)))
        };
        let Ok(unread) = node.certificates.neighbour().call(read).await else {
            tokio::time::sleep(CHECK_INTERVAL).await;
            continue;
        };
        for (key, text) in unread {
            text.into_iter().for_each(|text| found.add(key, text));
        }
        if let Some(text) = node.certificates.active().material.warning() {
            found.add("tls.cert", text);
        }
        let found: BTreeMap<_, _> =
            found.iter().map(|(key, text)| (key, text.to_owned())).collect();
        for key in reported.keys().filter(|key| !found.contains_key(*key)) {
            node.findings.clear(FindingKind::SettingIgnored, key);
        }
        for (key, text) in found.iter().filter(|(key, text)| reported.get(*key) != Some(*text)) {
            log_setting(key, text);
            node.findings.raise(FindingKind::SettingIgnored, key, text);
        }
        reported = found;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
