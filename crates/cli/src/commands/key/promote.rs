//! `conclave key promote`: makes replicas primary keys after the loss of the primary's domain.
//!
//! Only the service can tell whether a primary is lost, so `--all` asks for each replica.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use clap::Args;
use conclave_analysis::{Copies, is_multi_region};
use conclave_client::{Client, ClientError};
use conclave_inspect::calls::{self, retry_throttled};
use conclave_proto::v1::{KeyMetadata, UpdatePrimaryRegionRequest};
use conclave_proto::{Exception, RefusalCause};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use super::{list::list_ids, replicate::update_primary};
use crate::{
    app::App,
    error::CliError,
    key_arg::{OptionalKeyArg, describe_key},
    output::{or_dash, printable, table},
};

/// Concurrent calls share a commit.
const CONCURRENT_KEYS: usize = 32;

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// Promote every replica whose primary is lost. Goes on after a failure, and is safe to repeat.
    #[arg(long, conflicts_with = "any_key")]
    all: bool,
}

enum Outcome {
    Promoted {
        old_primary: String,
    },
    /// The key is a primary already, or was destroyed after the listing.
    NoReplica,
    PrimaryNotLost {
        primary: String,
    },
    PendingDeletion,
    Failed(String),
}

struct KeyOutcome {
    key_id: String,
    aliases: Vec<String>,
    outcome: Outcome,
}

pub(super) async fn run(app: &App, client: &Client, args: PromoteArgs) -> Result<(), CliError> {
    let reader = app.client_without_request_id()?;
    match (args.key.name(), args.all) {
        (Some(name), _) => {
            let key = app.wait("waiting for the cluster", describe_key(&reader, &name)).await?;
            let Some(copies) = Copies::of(&key) else {
                let arn = printable(&key.arn);
                return Err(CliError::NotDone(format!("{arn} is not a multi-region key")));
            };
            update_primary(app, client, &key.arn, copies.own_domain().to_owned()).await
        }
        (None, true) => promote_all(app, &reader).await,
        (None, false) => Err(CliError::Usage("give a key, or --all".to_owned())),
    }
}

async fn promote_all(app: &App, client: &Client) -> Result<(), CliError> {
    let (mut keys, _) = app.wait("listing", list_ids(client, None)).await?;
    keys.retain(|key| is_multi_region(&key.key_id));
    let is_unreachable = AtomicBool::new(false);
    let calls = keys.iter().map(|key| promote_listed(client, &key.key_id, &is_unreachable));
    let all = stream::iter(calls).buffer_unordered(CONCURRENT_KEYS).collect::<Vec<_>>();
    let mut keys = app.wait("promoting", all).await;
    keys.retain(|key| !matches!(key.outcome, Outcome::NoReplica));
    keys.sort_by(|a, b| a.key_id.cmp(&b.key_id));

    let count = |result| keys.iter().filter(|key| key.outcome.result() == result).count();
    let (promoted, skipped, failed) = (count("promoted"), count("skipped"), count("failed"));
    let json = json!({
        "promoted": promoted,
        "skipped": skipped,
        "failed": failed,
        "keys": keys.iter().map(KeyOutcome::to_json).collect::<Value>(),
    });
    app.show(&json, |out| {
        write_keys(out, &keys)?;
        writeln!(out, "promoted: {promoted}, skipped: {skipped}, failed: {failed}")
    })?;
    match failed {
        0 => Ok(()),
        _ => Err(CliError::NotDone(format!(
            "the promotion has failed for {failed} of the keys; remove the causes, and run the same command again"
        ))),
    }
}

/// Without `is_unreachable`, each of the remaining keys would wait for the whole timeout.
async fn promote_listed(client: &Client, key_id: &str, is_unreachable: &AtomicBool) -> KeyOutcome {
    let (key_id, mut aliases) = (key_id.to_owned(), Vec::new());
    if is_unreachable.load(Ordering::Relaxed) {
        let outcome = Outcome::Failed("not tried, because the cluster does not answer".to_owned());
        return KeyOutcome { key_id, aliases, outcome };
    }
    let attempt = async {
        let key = retry_throttled(client, || calls::describe_key(client, &key_id)).await?;
        aliases.clone_from(&key.aliases);
        promote_if_lost(client, &key).await
    };
    let outcome = match attempt.await {
        Ok(outcome) => outcome,
        Err(error) if error.name() == Exception::NotFound.name() => Outcome::NoReplica,
        Err(error) => {
            if matches!(error, CliError::Client(ClientError::Unreachable { .. })) {
                is_unreachable.store(true, Ordering::Relaxed);
            }
            Outcome::Failed(error.to_string())
        }
    };
    KeyOutcome { key_id, aliases, outcome }
}

async fn promote_if_lost(client: &Client, key: &KeyMetadata) -> Result<Outcome, CliError> {
    let Some(copies) = Copies::of(key).filter(|copies| copies.is_replica()) else {
        return Ok(Outcome::NoReplica);
    };
    if ["PendingDeletion", "PendingReplicaDeletion"].contains(&key.key_state.as_str()) {
        return Ok(Outcome::PendingDeletion);
    }
    let primary = copies.primary().to_owned();
    let request = UpdatePrimaryRegionRequest {
        key_id: key.arn.clone(),
        primary_region: copies.own_domain().to_owned(),
    };
    match retry_throttled(client, || client.update_primary_region(request.clone())).await {
        Ok(_) => Ok(Outcome::Promoted { old_primary: primary }),
        Err(error) if error.cause() == Some(RefusalCause::PrimaryNotLost) => {
            Ok(Outcome::PrimaryNotLost { primary })
        }
        Err(error) => Err(error.into()),
    }
}

fn write_keys(out: &mut dyn Write, keys: &[KeyOutcome]) -> io::Result<()> {
    if keys.is_empty() {
        return writeln!(out, "This domain has no replicas.");
    }
    let rows = keys.iter().map(|KeyOutcome { key_id, aliases, outcome }| {
        [key_id.clone(), or_dash(&aliases.join(", ")), outcome.result().into(), outcome.detail()]
    });
    writeln!(out, "{}", table(["KEY ID", "ALIASES", "RESULT", "DETAIL"], rows))?;
    let primaries = keys.iter().filter_map(|key| match &key.outcome {
        Outcome::PrimaryNotLost { primary } => Some(printable(primary)),
        _ => None,
    });
    for name in primaries.collect::<BTreeSet<_>>() {
        writeln!(
            out,
            "The skipped keys have their primary in {name}. Only if {name} is lost, run `conclave link remove {name}`, and promote again."
        )?;
    }
    Ok(())
}

impl Outcome {
    fn result(&self) -> &'static str {
        match self {
            Self::Promoted { .. } => "promoted",
            Self::NoReplica | Self::PrimaryNotLost { .. } | Self::PendingDeletion => "skipped",
            Self::Failed(_) => "failed",
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Promoted { old_primary } => format!("the primary was in {old_primary}"),
            Self::NoReplica => "the key is no replica".to_owned(),
            Self::PrimaryNotLost { primary } => format!("the primary in {primary} still counts"),
            Self::PendingDeletion => "the replica is pending deletion".to_owned(),
            Self::Failed(error) => error.clone(),
        }
    }
}

impl KeyOutcome {
    fn to_json(&self) -> Value {
        json!({
            "key_id": self.key_id,
            "aliases": self.aliases,
            "result": self.outcome.result(),
            "detail": self.outcome.detail(),
        })
    }
}
