//! `conclave stored-key`: manages the data keys that the domain keeps for KMIP clients. No command
//! reads a value.

use clap::{Args, Subcommand};
use conclave_client::{Client, ClientError};
use conclave_inspect::all_pages;
use conclave_kms::access::BuiltInRole;
use conclave_kms::stored_keys::{state_name, type_name};
use conclave_proto::record::{StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::v1::{
    CreateStoredKeyRequest, CreateStoredKeyResponse, DestroyStoredKeyRequest,
    GetCallerIdentityRequest, KeyChange, ListStoredKeysRequest, StatusRequest, StoredKeyMetadata,
    StoredKeyUndeletion, UpdateStoredKeyRequest,
};
use conclave_proto::{Exception, Feature, RefusalCause};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    key_arg::KeyArg,
    output::{Format, lines, or_dash, table, with_meta},
    time::utc,
};

/// The largest page size that the service accepts.
const PAGE_MAX: i32 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum StoredKeyCommand {
    /// Generate an AES key, and store it under a key.
    Create(CreateArgs),
    /// List the stored keys of a key, oldest first.
    List {
        #[command(flatten)]
        key: KeyArg,
        /// Also list the destroyed stored keys that can still be brought back.
        #[arg(long)]
        destroyed: bool,
    },
    /// Show a stored key, without its value.
    Describe {
        #[command(flatten)]
        key: KeyArg,
        #[command(flatten)]
        stored: StoredKeyArg,
    },
    /// Hide a stored key from its clients at once, and delete it after 30 days.
    Destroy {
        #[command(flatten)]
        key: KeyArg,
        #[command(flatten)]
        stored: StoredKeyArg,
        /// Deactivate the stored key first, if it is active. It can never become active again.
        #[arg(long)]
        deactivate: bool,
    },
    /// Bring back a destroyed stored key.
    Undelete {
        #[command(flatten)]
        key: KeyArg,
        /// The id from `stored-key list --destroyed`.
        #[arg(long, value_name = "ID")]
        id: String,
        /// Another name, if the former name is taken.
        #[arg(long, value_name = "NAME")]
        new_name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The name by which a client finds the stored key.
    #[arg(long, value_parser = parse_non_empty)]
    name: Option<String>,
    /// The length: 128, 192 or 256.
    #[arg(long, default_value_t = 256)]
    bits: u32,
    /// Leave the activation to the client.
    #[arg(long)]
    pre_active: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct StoredKeyArg {
    /// The stored key's id.
    #[arg(long, value_name = "ID", value_parser = parse_non_empty)]
    id: Option<String>,
    /// The stored key's name.
    #[arg(long, value_parser = parse_non_empty)]
    name: Option<String>,
}

/// An empty filter would match every stored key, and an empty name would stand for none.
fn parse_non_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("the value is empty") } else { Ok(text.to_owned()) }
}

pub(crate) async fn run(app: &App, command: StoredKeyCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        StoredKeyCommand::Create(args) => create(app, &client, args).await,
        StoredKeyCommand::List { key, destroyed } => {
            list(app, &client, key.name(), destroyed).await
        }
        StoredKeyCommand::Describe { key, stored } => {
            describe(app, &find(app, &client, key.name(), stored).await?)
        }
        StoredKeyCommand::Destroy { key, stored, deactivate } => {
            let key_id = key.name();
            let stored_key_id = match &stored.id {
                Some(id) => id.clone(),
                None => find(app, &client, key_id.clone(), stored).await?.stored_key_id,
            };
            let request = DestroyStoredKeyRequest { key_id, stored_key_id };
            if deactivate {
                deactivate_if_active(app, request.clone()).await?;
            }
            destroy(app, &client, request).await
        }
        StoredKeyCommand::Undelete { key, id, new_name } => {
            let change = Some(Change::Undelete(StoredKeyUndeletion { name: new_name }));
            let request = UpdateStoredKeyRequest { key_id: key.name(), stored_key_id: id, change };
            let reply = app.wait("undeleting", client.update_stored_key(request)).await;
            let reply = reply.map_err(explain_undelete)?;
            let id = &reply.value.stored_key_id;
            app.show(&with_meta(json!({ "stored_key_id": id }), &reply), |out| {
                writeln!(out, "the stored key {id} is back")
            })
        }
    }
}

fn explain_undelete(error: ClientError) -> CliError {
    let hint = if error.cause() == Some(RefusalCause::StoredKeyState) {
        "There is nothing to bring back; see `conclave stored-key list KEY --destroyed`."
    } else if error.name() == Exception::AlreadyExists.name() {
        "Give the stored key a free name with --new-name."
    } else {
        return error.into();
    };
    CliError::Hinted(Box::new(error.into()), hint)
}

/// Tells a person what the scheduled deletion of `parent` takes along. The deletion has succeeded,
/// so a failure here is no failure of the command.
pub(super) async fn warn_of_deletion(app: &App, parent: &KeyChange) {
    if app.output() != Format::Table || parent.key_id.starts_with("mrk-") {
        return;
    }
    let Ok(client) = app.client_without_request_id() else { return };
    if let Ok(Some(lost)) = app.wait("counting stored keys", describe_loss(&client, parent)).await {
        let id = &parent.key_id;
        app.print_warning(&format!(
            "warning: the key will be deleted with {lost}; see `conclave stored-key list {id}`"
        ));
    }
}

/// `None` if `parent` has no stored keys.
async fn describe_loss(client: &Client, parent: &KeyChange) -> Result<Option<String>, ClientError> {
    const UNCOUNTED: &str = "any stored keys that it has";
    let level = client.status(StatusRequest { local_only: true }).await?.value.feature_level;
    if Feature::StoredKeys.require(level).is_err() {
        return Ok(None);
    }
    // Only the built-in roles are known to allow the listing. A try could log a denial.
    let caller = client.get_caller_identity(GetCallerIdentityRequest {}).await?.value;
    let roles = caller.principal.unwrap_or_default().roles;
    let listers = [BuiltInRole::KeyAdministrator, BuiltInRole::Auditor].map(BuiltInRole::name);
    if !roles.iter().any(|role| listers.contains(&role.as_str())) {
        return Ok(Some(UNCOUNTED.to_owned()));
    }
    let request = ListStoredKeysRequest {
        key_id: parent.arn.clone(),
        limit: Some(PAGE_MAX),
        ..ListStoredKeysRequest::default()
    };
    let page = client.list_stored_keys(request).await.map(|reply| reply.value);
    Ok(match page.map(|page| (page.stored_keys.len(), page.truncated)) {
        Ok((0, false)) => None,
        Ok((0, true)) | Err(_) => Some(UNCOUNTED.to_owned()),
        Ok((count, is_partial)) => {
            let bound = if is_partial { "at least " } else { "" };
            Some(format!("{bound}{count} stored key{}", if count == 1 { "" } else { "s" }))
        }
    })
}

async fn create(app: &App, client: &Client, args: CreateArgs) -> Result<(), CliError> {
    let request = CreateStoredKeyRequest {
        key_id: args.key.name(),
        r#type: Some(StoredKeyType {
            kind: StoredKeyKind::SymmetricKey.into(),
            algorithm: "AES".to_owned(),
            bits: args.bits,
            format: Vec::new(),
        }),
        name: args.name.unwrap_or_default(),
        activate: !args.pre_active,
        ..CreateStoredKeyRequest::default()
    };
    let reply = app.wait("creating", client.create_stored_key(request)).await?;
    let CreateStoredKeyResponse { stored_key_id: id, unsaved } = &reply.value;
    if *unsaved {
        app.print_warning(
            "No client can read the stored key until the key journal has saved it; see `conclave backup journal status`.",
        );
    }
    let json = json!({ "stored_key_id": id, "unsaved": unsaved });
    app.show(&with_meta(json, &reply), |out| write!(out, "{}", lines([("id", id.clone())])))
}

async fn list(
    app: &App,
    client: &Client,
    key_id: String,
    include_destroyed: bool,
) -> Result<(), CliError> {
    let request = ListStoredKeysRequest {
        key_id,
        include_destroyed,
        limit: Some(PAGE_MAX),
        ..ListStoredKeysRequest::default()
    };
    let mut listed = app.wait("listing", all_pages(client, request)).await?.items;
    listed.sort_by_key(|stored| stored.dates.unwrap_or_default().created_ms);
    app.show(&json!({ "stored_keys": Vec::from_iter(listed.iter().map(to_json)) }), |out| {
        let row = |stored: &StoredKeyMetadata| {
            [
                stored.stored_key_id.clone(),
                or_dash(&stored.name),
                type_of(stored),
                describe_state(stored),
                utc(stored.dates.unwrap_or_default().created_ms),
            ]
        };
        let header = ["ID", "NAME", "TYPE", "STATE", "CREATED"];
        writeln!(out, "{}", table(header, listed.iter().map(row)))
    })
}

/// An id also finds a destroyed stored key, which holds no name.
async fn find(
    app: &App,
    client: &Client,
    key_id: String,
    StoredKeyArg { id, name }: StoredKeyArg,
) -> Result<StoredKeyMetadata, CliError> {
    let request = ListStoredKeysRequest {
        key_id,
        include_destroyed: id.is_some(),
        include_attributes: true,
        stored_key_id: id.unwrap_or_default(),
        name: name.unwrap_or_default(),
        ..ListStoredKeysRequest::default()
    };
    let mut page = app.wait("searching", client.list_stored_keys(request)).await?.value;
    page.stored_keys.pop().ok_or_else(|| {
        CliError::NotFound(format!(
            "{} has no such stored key; see `conclave stored-key list KEY --destroyed`",
            page.key_id
        ))
    })
}

fn describe(app: &App, stored: &StoredKeyMetadata) -> Result<(), CliError> {
    let mut json = to_json(stored);
    let attributes = stored.attributes.iter();
    json["attributes"] = attributes
        .map(|it| json!({ "name": it.name, "index": it.index, "hex": hex::encode(&it.value) }))
        .collect();
    let dates = stored.dates.unwrap_or_default();
    let time = |ms| if ms == 0 { or_dash("") } else { utc(ms) };
    let names: Vec<_> = stored.attributes.iter().map(|it| it.name.as_str()).collect();
    let text = lines([
        ("id", stored.stored_key_id.clone()),
        ("name", or_dash(&stored.name)),
        ("type", type_of(stored)),
        ("state", describe_state(stored)),
        ("created", time(dates.created_ms)),
        ("changed", time(dates.changed_ms)),
        ("activated", time(dates.activated_ms)),
        ("deactivated", time(dates.deactivated_ms)),
        ("compromised", time(dates.compromised_ms)),
        ("attributes", or_dash(&names.join(", "))),
    ]);
    app.show(&json, |out| write!(out, "{text}"))
}

/// `--request-id` belongs to the destruction, so this call has an id of its own.
async fn deactivate_if_active(
    app: &App,
    DestroyStoredKeyRequest { key_id, stored_key_id }: DestroyStoredKeyRequest,
) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let change = Some(Change::State(StoredKeyState::Deactivated.into()));
    let request = UpdateStoredKeyRequest { key_id, stored_key_id, change };
    let Err(error) = app.wait("deactivating", client.update_stored_key(request)).await else {
        return Ok(());
    };
    match error.cause() {
        // The destruction reports a missing stored key, unless it repeats an earlier success.
        Some(RefusalCause::StoredKeyState | RefusalCause::UnknownStoredKey) => Ok(()),
        _ => Err(error.into()),
    }
}

async fn destroy(
    app: &App,
    client: &Client,
    request: DestroyStoredKeyRequest,
) -> Result<(), CliError> {
    let reply = app.wait("destroying", client.destroy_stored_key(request)).await?;
    let id = &reply.value.stored_key_id;
    let deletion_ms = reply.value.deletion_date_ms;
    let json = json!({ "stored_key_id": id, "deletion_ms": deletion_ms });
    app.show(&with_meta(json, &reply), |out| {
        let until = utc(deletion_ms);
        writeln!(out, "the stored key {id} is destroyed; it can be undeleted until {until}")
    })
}

fn type_of(stored: &StoredKeyMetadata) -> String {
    type_name(&stored.r#type.clone().unwrap_or_default())
}

fn describe_state(stored: &StoredKeyMetadata) -> String {
    let state = state_name(stored.state());
    match stored.deletion_date_ms {
        0 if stored.unsaved => format!("{state}, waits for the key journal"),
        0 => state.to_owned(),
        deletion_ms => format!("destroyed, kept until {}", utc(deletion_ms)),
    }
}

fn to_json(stored: &StoredKeyMetadata) -> Value {
    let dates = stored.dates.unwrap_or_default();
    let time = |ms: u64| (ms != 0).then_some(ms);
    json!({
        "stored_key_id": stored.stored_key_id,
        "name": Some(&stored.name).filter(|name| !name.is_empty()),
        "type": type_of(stored),
        "state": state_name(stored.state()),
        "unsaved": stored.unsaved,
        "created_ms": dates.created_ms,
        "changed_ms": dates.changed_ms,
        "activated_ms": time(dates.activated_ms),
        "deactivated_ms": time(dates.deactivated_ms),
        "compromised_ms": time(dates.compromised_ms),
        "destroyed_ms": time(dates.destroyed_ms),
        "deletion_ms": time(stored.deletion_date_ms),
    })
}
