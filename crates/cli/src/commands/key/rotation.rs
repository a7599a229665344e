//! `conclave key rotate` and `key rotation`: rotates keys, and lists their versions.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use clap::Subcommand;
use conclave_analysis::{Copies, account::CallerAccount, health::journal, is_multi_region};
use conclave_client::Client;
use conclave_inspect::all_pages;
use conclave_proto::v1::{
    DisableKeyRotationRequest, EnableKeyRotationRequest, GetKeyRotationStatusRequest, KeyMetadata,
    ListKeyRotationsRequest, RotateKeyOnDemandRequest, RotationsListEntry, StatusRequest,
};
use serde_json::{Value, json};

use super::show::{JOURNAL_HINT, show_change, show_change_with};
use crate::time::{DAY, count_of};
use crate::{
    app::App,
    error::CliError,
    key_arg::{KeyArg, describe_key},
    output::{lines, or_dash, table, with_meta},
    time::utc,
};

/// The periods of automatic rotation that the service accepts.
pub(super) const PERIOD_DAYS: RangeInclusive<u64> = 90..=2560;
/// How long `key rotate` waits for the other copies. A working link needs a few round trips.
const COPIES_WAIT: Duration = Duration::from_secs(3);
/// Each look at a key has an audit entry.
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum RotationCommand {
    /// Enable automatic rotation.
    Enable {
        #[command(flatten)]
        key: KeyArg,
        /// The rotation period, 90 to 2560 days.
        #[arg(long, default_value_t = 365, value_parser = count_of::<i32>(DAY, PERIOD_DAYS))]
        days: i32,
    },
    /// Disable automatic rotation. Older versions still decrypt.
    Disable(KeyArg),
    /// Show whether and when a key is rotated.
    Status(KeyArg),
    /// List a key's versions, oldest first.
    List(KeyArg),
}

pub(crate) async fn run(app: &App, command: RotationCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        RotationCommand::Enable { key, days } => {
            let key_id = key.resolve(app, &client).await?;
            let rotation_period_in_days = Some(days);
            let request =
                EnableKeyRotationRequest { key_id: key_id.clone(), rotation_period_in_days };
            app.wait("turning rotation on", client.enable_key_rotation(request)).await?;
            status(app, key_id).await
        }
        RotationCommand::Disable(key) => {
            let key_id = key.resolve(app, &client).await?;
            let request = DisableKeyRotationRequest { key_id: key_id.clone() };
            app.wait("turning rotation off", client.disable_key_rotation(request)).await?;
            status(app, key_id).await
        }
        RotationCommand::Status(key) => {
            let key_id = key.resolve(app, &client).await?;
            status(app, key_id).await
        }
        RotationCommand::List(key) => {
            let key_id = key.resolve(app, &client).await?;
            list(app, key_id).await
        }
    }
}

/// `conclave key rotate`. The response does not tell whether the new version is current.
pub(super) async fn rotate(app: &App, client: &Client, key: KeyArg) -> Result<(), CliError> {
    let key_id = key.resolve(app, client).await?;
    let call = client.rotate_key_on_demand(RotateKeyOnDemandRequest { key_id });
    let mut reply = app.wait("rotating", call).await?.map(|response| response.key);
    if let Some(change) = &reply.value
        && app.wait("waiting for the cluster", awaits_journal(app, &change.arn)).await
    {
        let note = format!(
            "the new version is not current until the key journal has saved it; {JOURNAL_HINT}"
        );
        return show_change_with(app, &reply, json!({ "pending_version": true }), Some(&note));
    }
    let Some(change) = reply.value.as_mut().filter(|key| is_multi_region(&key.key_id)) else {
        return show_change(app, &reply);
    };
    // The rotation is committed, so a failed look at the key must not fail the command.
    let after = app.wait("waiting for the other copies", wait_for_copies(app, &change.arn)).await;
    let Ok(key) = after else {
        let note = "the key cannot be read; with replicas, the new version may not be current yet";
        return show_change_with(app, &reply, json!({ "pending_version": null }), Some(note));
    };
    change.versions = key.versions;
    let waiting = Copies::of(&key).filter(|copies| copies.has_pending_version());
    let note = waiting.map(|copies| copies.notes().join("; "));
    show_change_with(app, &reply, json!({ "pending_version": note.is_some() }), note.as_deref())
}

/// Whether a rotation of the key waits for the journal. A failed look counts as no.
async fn awaits_journal(app: &App, arn: &str) -> bool {
    let Ok(client) = app.client_without_request_id() else { return false };
    let request = GetKeyRotationStatusRequest { key_id: arn.to_owned() };
    // Only the second call has an audit entry.
    may_journal_block(&client).await
        && (client.get_key_rotation_status(request).await)
            .is_ok_and(|reply| reply.value.on_demand_rotation_start_date_ms.is_some())
}

/// Whether some key may wait for the journal. The status of a further account does not tell.
async fn may_journal_block(client: &Client) -> bool {
    client.status(StatusRequest { local_only: true }).await.is_ok_and(|reply| {
        CallerAccount::of(&reply.value).is_further()
            || journal::of(&reply.value).is_some_and(|journal| journal.blocked_keys > 0)
    })
}

async fn wait_for_copies(app: &App, arn: &str) -> Result<KeyMetadata, CliError> {
    let (client, deadline) = (app.client_without_request_id()?, Instant::now() + COPIES_WAIT);
    loop {
        let key = describe_key(&client, arn).await?;
        if !Copies::of(&key).is_some_and(Copies::has_pending_version) || Instant::now() >= deadline
        {
            return Ok(key);
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

async fn status(app: &App, key_id: String) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let request = GetKeyRotationStatusRequest { key_id };
    let reply =
        app.wait("waiting for the cluster", client.get_key_rotation_status(request)).await?;
    let response = &reply.value;
    let (days, next_ms) =
        (response.rotation_period_in_days, response.next_rotation_date_ms.unwrap_or_default());
    let mut waiting = None;
    if let Some(since) = response.on_demand_rotation_start_date_ms.map(utc) {
        waiting =
            Some(match is_multi_region(&response.key_id) && !may_journal_block(&client).await {
                true => format!("for the other copies, since {since}"),
                false => format!("for the key journal, since {since}; {JOURNAL_HINT}"),
            });
    }
    let json = json!({
        "arn": response.key_id,
        "enabled": response.key_rotation_enabled,
        "period_days": days,
        "next_ms": next_ms,
        "waiting_since_ms": response.on_demand_rotation_start_date_ms,
    });
    app.show(&with_meta(json, &reply), |out| {
        let text = lines([
            ("arn", response.key_id.clone()),
            ("rotation", if response.key_rotation_enabled { "on" } else { "off" }.to_owned()),
            ("every", or_dash(&days.map(|days| format!("{days} days")).unwrap_or_default())),
            ("next", utc(next_ms)),
        ]);
        write!(out, "{text}")?;
        waiting.as_ref().map_or(Ok(()), |waiting| writeln!(out, "{:<9} {waiting}", "waiting:"))
    })
}

async fn list(app: &App, key_id: String) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let request = ListKeyRotationsRequest {
        key_id: key_id.clone(),
        include_key_material: "ALL_KEY_MATERIAL".to_owned(),
        limit: Some(1000),
        ..Default::default()
    };
    let versions = app.wait("listing", all_pages(&client, request)).await?.items;
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let entry = |version: &RotationsListEntry| -> Value {
        json!({
            "key_material_id": version.key_material_id,
            "state": version.key_material_state,
            "rotation": version.rotation_type,
            "rotated_ms": version.rotation_date_ms.unwrap_or_default(),
            "import_state": version.import_state,
            "expires_ms": version.valid_to_ms.unwrap_or_default(),
        })
    };
    let json: Vec<Value> = versions.iter().map(entry).collect();
    app.show(&json!({ "versions": json }), |out| {
        let rows = versions.iter().map(|version| {
            [
                text(&version.key_material_id).chars().take(16).collect(),
                text(&version.key_material_state),
                or_dash(&text(&version.rotation_type)),
                utc(version.rotation_date_ms.unwrap_or_default()),
                utc(version.valid_to_ms.unwrap_or_default()),
            ]
        });
        let heads = ["KEY MATERIAL", "STATE", "ROTATION", "ROTATED", "EXPIRES"];
        writeln!(out, "{}", table(heads, rows))
    })
}
