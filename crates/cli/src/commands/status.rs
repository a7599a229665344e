//! `conclave status`: the health of the cluster, as seen by the responding node.
//!
//! An *open* node has the root key and serves; a *sealed* node has no keys. If the user gives the
//! id of the *domain* (the Raft group with its keys), an open node proves that it belongs to the
//! domain. A sealed node can prove nothing, so an impostor may pose as a sealed node. The command
//! therefore asks open nodes first, and marks any other response as not proven. A member in the
//! state `unproven` claims to be open, but has given no proof to the responding node.
//!
//! `operator status`, `node list` and `node add` reuse functions of this module.

use std::collections::BTreeMap;

use conclave_analysis::account::CallerAccount;
pub(crate) use conclave_analysis::health::{EMPTY_NODE_ADVICE, node_json};
use conclave_analysis::health::{
    account_status_json, advise_sealed, cause_of, expiry, explain_no_quorum, fence,
    find_outdated_reporter, has_quorum, is_current, recovery_key, restart_readiness, status_json,
};
use conclave_analysis::key_stores::listed_json;
use conclave_client::{Client, Endpoint};
use conclave_inspect::health::{fetch_status, query_open_nodes};
use conclave_kms::Scope;
use conclave_pki::NodeName;
use conclave_proto::v1::{
    CustomKeyStoresListEntry, Finding, FindingKind, NodeStatus, SealedCause, StatusRequest,
    StatusResponse,
};
use conclave_proto::{Feature, NodeState};
use serde_json::json;

use crate::{
    app::App,
    commands::{placement::current_goal_line, status_of_stores},
    error::CliError,
    output::{lines, or_dash, printable, table},
    time::utc,
};

/// Prints the status of all nodes.
///
/// # Errors
/// [`CliError::NoQuorum`], after printing the status, if no node can commit, or if a domain id is
/// given and no node proves the id.
pub(crate) async fn run(app: &App) -> Result<(), CliError> {
    let (status, is_proven) = fetch_and_show(app, &app.client()?, false).await?;
    if !status.initialized {
        return Err(CliError::NoQuorum("the answering node belongs to no domain.".to_owned()));
    }
    if !has_quorum(&status) || find_outdated_reporter(&status).is_some() {
        return Err(CliError::NoQuorum(explain_no_quorum(&status)));
    }
    if app.domain().is_some() && !is_proven {
        let advice = "no endpoint has proved to be an open node of this domain. Check the endpoints and the domain id.";
        return Err(CliError::NoQuorum(advice.to_owned()));
    }
    Ok(())
}

/// Prints the status of all nodes, or with `local_only` of the first endpoint. With a domain id, a
/// sealed node is asked only if no open node responds. Also returns whether the responding node
/// proved the domain id.
pub(crate) async fn fetch_and_show(
    app: &App,
    client: &Client,
    local_only: bool,
) -> Result<(StatusResponse, bool), CliError> {
    let (status, is_proven) = fetch(app, client, local_only).await?;
    let account = CallerAccount::of(&status);
    if account.is_further() {
        let stores = status_of_stores::list_own(&app.client_without_request_id()?, &status).await;
        show_to_account(app, &status, is_proven, &account, stores.as_deref())?;
    } else {
        show(app, &status, is_proven)?;
    }
    Ok((status, is_proven))
}

/// Like [`fetch_and_show`], without output.
pub(super) async fn fetch(
    app: &App,
    client: &Client,
    local_only: bool,
) -> Result<(StatusResponse, bool), CliError> {
    // Only a proven node gets temporary credentials, so its refusal can be shown.
    if app.has_session() {
        let request = StatusRequest { local_only };
        let open = app.wait("waiting for the cluster", query_open_nodes(client, request)).await;
        let status = match open {
            Some(status) => status,
            None => app.wait("waiting for the cluster", client.status(request)).await?.value,
        };
        return Ok((status, true));
    }
    let (status, is_open) =
        app.wait("waiting for the cluster", fetch_status(client, local_only)).await?;
    Ok((status, is_open && app.domain().is_some()))
}

/// Fetches the members from an open node, and warns if the list may be stale.
pub(crate) async fn members(app: &App, client: &Client) -> Result<Vec<NodeStatus>, CliError> {
    let status = current_status(app, client).await?;
    require_first_account(&status)?;
    Ok(status.nodes)
}

/// The status according to an open node, with a warning if that node has no quorum.
pub(crate) async fn current_status(app: &App, client: &Client) -> Result<StatusResponse, CliError> {
    let request = StatusRequest { local_only: false };
    let status = match app.wait("waiting for the cluster", query_open_nodes(client, request)).await
    {
        Some(status) => status,
        None => {
            app.wait("waiting for the cluster", client.only_open().status(request)).await?.value
        }
    };
    if !is_current(&status) {
        app.print_note("warning: the answering node has no quorum, so this list may be old; see `conclave status`");
    }
    Ok(status)
}

fn show(app: &App, status: &StatusResponse, is_proven: bool) -> Result<(), CliError> {
    let mut json = status_json(status);
    json["proven"] = json!(is_proven);
    app.show(&json, |out| {
        if app.domain().is_some() && !is_proven {
            writeln!(
                out,
                "No node has proved to be open, so another machine may have answered: delete nothing because of this status.\n"
            )?;
        }
        if !status.initialized {
            writeln!(out, "This node is empty. Next: {EMPTY_NODE_ADVICE}.")?;
        } else {
            let shares = format!("{} of {}", status.operator_threshold, status.operator_shares);
            let operators = format!("{shares}, generation {}", status.operator_generation);
            let is_outdated = find_outdated_reporter(status).is_some();
            let readiness = status.restart_readiness.as_ref().filter(|_| !is_outdated);
            let readiness = readiness.map(|it| restart_readiness::summary(it, &status.nodes));
            let placement = status.placement.as_ref();
            let regions = placement.map(|it| it.regions.join(", "));
            let goal = placement.map(|it| current_goal_line(it, has_quorum(status)));
            let text = lines([
                ("cluster", or_dash(&status.cluster)),
                ("domain", or_dash(&status.domain)),
                ("domain id", hex::encode(&status.domain_id)),
                ("leader", or_dash(&status.leader)),
                ("answered by", or_dash(&status.answered_by)),
                ("version of the nodes", or_dash(&versions(&status.nodes))),
                ("nodes that may stop", or_dash(&spare_voters(status))),
                ("allowed regions", or_dash(&regions.unwrap_or_else(|| "any".to_owned()))),
                ("survival goal", goal.unwrap_or_else(|| "none".to_owned())),
                ("node shares needed to open", status.share_threshold.to_string()),
                ("operator shares needed", operators),
                ("restart readiness", or_dash(&readiness.unwrap_or_default())),
                ("root key", root_key(status)),
                ("domain key", domain_key(status)),
                ("recovery key", or_dash(recovery_key::state_name(status).unwrap_or_default())),
                ("audit key", or_dash(&status.audit_verifier_key)),
            ]);
            writeln!(out, "{text}")?;
        }
        if let Some(since_ms) = status.clients_held_since_ms {
            writeln!(out, "Clients are held since {}. {HOLD_ADVICE}\n", utc(since_ms))?;
        }
        // An impostor must not pass an outage off as a drill.
        if let Some(drill) = status.drill.as_ref().filter(|_| is_proven || app.domain().is_none()) {
            let targets: Vec<_> = drill.targets.iter().map(|it| printable(&it.name)).collect();
            let targets = targets.join(", ");
            writeln!(out, "A drill is running on {targets}. `conclave drill abort` ends it.\n")?;
        }
        writeln!(out, "{}", nodes_table(&status.nodes))?;
        let sealed = status.nodes.iter().filter(|_| status.initialized).filter_map(hint);
        sealed.into_iter().try_for_each(|hint| writeln!(out, "{hint}"))?;
        status_of_stores::write_all(out, &status.nodes)
    })
}

/// A node tells a further account only the facts that a client needs.
fn show_to_account(
    app: &App,
    status: &StatusResponse,
    is_proven: bool,
    account: &CallerAccount,
    stores: Option<&[CustomKeyStoresListEntry]>,
) -> Result<(), CliError> {
    let mut json = account_status_json(status);
    json["proven"] = json!(is_proven);
    json["key_stores"] = json!(stores.map(|all| Vec::from_iter(all.iter().map(listed_json))));
    account.add_to(&mut json);
    let text = lines([
        ("account", account.label().unwrap_or_default()),
        ("cluster", or_dash(&status.cluster)),
        ("domain", or_dash(&status.domain)),
        ("domain id", hex::encode(&status.domain_id)),
        ("leader", or_dash(&status.leader)),
        ("answered by", or_dash(&status.answered_by)),
        ("version of the nodes", or_dash(&versions(&status.nodes))),
    ]);
    let rows = status.nodes.iter().map(|it| {
        [it.id.clone(), it.role.clone(), state(it), or_dash(&it.region), or_dash(&it.api)]
    });
    app.show(&json, |out| {
        writeln!(out, "{text}")?;
        if let Some(since_ms) = status.clients_held_since_ms {
            let since = utc(since_ms);
            writeln!(out, "Clients are held since {since}; ask the domain's operators.\n")?;
        }
        if let Some(since) = status.caller_account_suspended_ms.map(utc) {
            writeln!(
                out,
                "Your account has been suspended since {since}; ask the domain's operators.\n"
            )?;
        }
        writeln!(out, "{}", table(["NODE", "ROLE", "STATE", "REGION", "API"], rows))?;
        status_of_stores::write_own(out, stores.unwrap_or_default())
    })
}

/// The caller's account, without an audited call.
pub(crate) async fn caller_account(app: &App) -> Result<CallerAccount, CliError> {
    let client = app.client_without_request_id()?.only_open();
    let status = client.status(StatusRequest { local_only: true });
    Ok(CallerAccount::of(&app.wait("waiting for the cluster", status).await?.value))
}

/// Stops a command whose request an older node would misread, because it ignores the new fields.
pub(crate) async fn require_feature(app: &App, feature: Feature) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let status = client.status(StatusRequest { local_only: false });
    let level = app.wait("reading the feature level", status).await?.value.feature_level;
    feature.require(level).map_err(|error| CliError::NotDone(error.to_string()))
}

/// Stops a command that needs the parts of the status that only the first account gets.
pub(crate) fn require_first_account(status: &StatusResponse) -> Result<(), CliError> {
    match CallerAccount::of(status).is_further() {
        true => Err(CliError::NotDone(format!("{}; see `conclave status`", Scope::DOMAIN_ONLY))),
        false => Ok(()),
    }
}

/// The next step during a client hold.
pub(crate) const HOLD_ADVICE: &str = "Only operators get through: repair the undone changes, and \
    then run `conclave recover admit-clients`.";

/// The version of the nodes that answer. During an upgrade, each version with its nodes.
fn versions(nodes: &[NodeStatus]) -> String {
    let mut names = BTreeMap::<String, Vec<&str>>::new();
    for node in nodes.iter().filter(|node| !node.version.is_empty()) {
        names.entry(node.version_with_commit()).or_default().push(&node.id);
    }
    let is_mixed = names.len() > 1;
    let describe = |(version, names): (String, Vec<&str>)| match is_mixed {
        true => format!("{version} on {}", names.join(", ")),
        false => version,
    };
    printable(&names.into_iter().map(describe).collect::<Vec<_>>().join("; "))
}

/// The number of nodes that may stop without an outage. Empty if the leader does not respond.
fn spare_voters(status: &StatusResponse) -> String {
    match status.spare_voters {
        Some(0) if status.nodes.iter().all(NodeStatus::is_open) => "none".to_owned(),
        Some(0) => "none: open a sealed node before another one stops".to_owned(),
        spare => spare.map(|spare| spare.to_string()).unwrap_or_default(),
    }
}

/// Describes the number of the root key (the *share epoch*), and the nodes that have yet to store
/// their shares of a pending root key.
fn root_key(status: &StatusResponse) -> String {
    match status.pending_epoch {
        0 => status.share_epoch.to_string(),
        pending => format!(
            "{}; root key {pending} is pending, and waits for {}",
            status.share_epoch,
            status.pending_missing.join(", ")
        ),
    }
}

/// Describes the current *domain key*, which encrypts the records, and the progress of
/// re-encrypting the records under older domain keys.
fn domain_key(status: &StatusResponse) -> String {
    let StatusResponse { domain_key, domain_key_since_ms, older_domain_keys, .. } = status;
    let since = match domain_key_since_ms {
        0 => String::new(),
        ms => format!(", since {}", utc(*ms)),
    };
    if older_domain_keys.is_empty() {
        return format!("{domain_key}{since}");
    }
    let older: Vec<String> = older_domain_keys.iter().map(u32::to_string).collect();
    let older = match older.as_slice() {
        [key] => format!("key {key} is"),
        keys => format!("keys {} are", keys.join(", ")),
    };
    let left = match status.records_to_reencrypt {
        None => "counting the records to re-encrypt".to_owned(),
        Some(left) => format!("{left} records to re-encrypt"),
    };
    format!("{domain_key}{since}; old {older} not deleted yet, {left}")
}

/// The table of nodes for `status` and `node add`.
pub(crate) fn nodes_table(nodes: &[NodeStatus]) -> comfy_table::Table {
    let rows = nodes.iter().map(|node| {
        [
            node.id.clone(),
            node.role.clone(),
            state(node),
            or_dash(&node.seal),
            node.applied_index.to_string(),
            node.audit_size.to_string(),
            node.audit_head.chars().take(12).collect(),
            or_dash(&node.region),
            or_dash(&node.zone),
            or_dash(&node.api),
            or_dash(&expiry(node.certificate_not_after).chars().take(10).collect::<String>()),
            or_dash(&node.detail),
        ]
    });
    let header = [
        "NODE",
        "ROLE",
        "STATE",
        "SEAL",
        "APPLIED",
        "AUDIT SIZE",
        "AUDIT HEAD",
        "REGION",
        "ZONE",
        "API",
        "CERTIFICATE UNTIL",
        "DETAIL",
    ];
    table(header, rows)
}

/// The state of a node, followed by "drained" if applicable.
pub(crate) fn state(node: &NodeStatus) -> String {
    if node.drained { format!("{}, drained", node.state) } else { node.state.clone() }
}

/// `None` if `node` has the complete audit history.
pub(crate) fn describe_partial(node: &NodeStatus) -> Option<String> {
    let finding = node.findings.iter().find(|it| it.kind() == FindingKind::AuditHistoryPartial)?;
    Some(printable(&format!("{} has a partial audit history: {}", node.id, finding.detail)))
}

/// What `node` waits for. `None` for an open and complete member, and for a node that does not answer.
fn hint(node: &NodeStatus) -> Option<String> {
    let NodeStatus { id, api, unseal_progress, .. } = node;
    // An impostor must not inject arguments into the suggested command.
    let (id, endpoint): (NodeName, Endpoint) =
        (id.parse().ok()?, format!("https://{api}").parse().ok()?);
    if let Some(Finding { detail, .. }) = fence(node) {
        return Some(format!("{id} is fenced: {}", printable(detail)));
    }
    if let Some(partial) = describe_partial(node).filter(|_| !node.is_in(NodeState::Sealed)) {
        return Some(partial);
    }
    let advice = advise_sealed(node, Some(&endpoint.to_string()));
    match cause_of(node) {
        SealedCause::RecoveryPending => {
            Some(format!("{id} waits for the end of its recovery: {advice}"))
        }
        SealedCause::NeedsOperatorShares => Some(format!(
            "{id} is sealed ({unseal_progress} operator shares given so far): {advice}"
        )),
        _ => match node.node_state()? {
            state @ (NodeState::Sealed | NodeState::ShareReady) => {
                Some(format!("{id} is {}: {advice}", state.as_str()))
            }
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn an_impostor_cannot_inject_arguments_into_a_hint() {
        let node = |api: &str| NodeStatus {
            id: "n1".to_owned(),
            state: "sealed".to_owned(),
            api: api.to_owned(),
            ..NodeStatus::default()
        };
        assert!(hint(&node("n1:7400")).unwrap().ends_with("--endpoints https://n1:7400`"));
        assert_eq!(hint(&node("n1:7400 --start-code n1=X")), None);
        assert_eq!(hint(&NodeStatus { id: "n1; x".to_owned(), ..node("n1:7400") }), None);
    }

    #[test]
    fn no_leader_is_null() {
        let mut status = StatusResponse::default();
        assert_eq!(status_json(&status)["leader"], Value::Null);
        status.leader = "n1".to_owned();
        status.nodes =
            vec![NodeStatus { id: "n1".to_owned(), raft_id: 7, ..NodeStatus::default() }];
        let json = status_json(&status);
        assert_eq!((&json["leader"], &json["nodes"][0]["raft_id"]), (&json!("n1"), &json!(7)));
    }

    #[test]
    fn mixed_versions_are_shown_with_their_nodes() {
        let node = |id: &str, version: &str, commit: &str| NodeStatus {
            id: id.to_owned(),
            version: version.to_owned(),
            commit: commit.to_owned(),
            ..NodeStatus::default()
        };
        let nodes = [node("n1", "0.4.0", "abc"), node("n2", "", ""), node("n3", "0.1.0", "")];
        assert_eq!(versions(&nodes[..2]), "0.4.0 (abc)");
        assert_eq!(versions(&nodes), "0.1.0 on n3; 0.4.0 (abc) on n1");
    }

    #[test]
    fn the_fields_of_release_b0f2417_keep_their_values() {
        let node =
            NodeStatus { hsm_status: "ready".to_owned(), ca_not_after: 1, ..NodeStatus::default() };
        let (nodes, records_to_reencrypt) = (vec![node], Some(7));
        let json =
            status_json(&StatusResponse { nodes, records_to_reencrypt, ..Default::default() });
        assert_eq!(json["records_to_reseal"], 7);
        assert_eq!(json["nodes"][0]["token"], "ready");
        assert_eq!(json["nodes"][0]["authority_not_after"], "1970-01-01T00:00:01Z");
    }
}
