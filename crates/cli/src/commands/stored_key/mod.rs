//! `conclave stored-key`: manages the data keys that the domain keeps for KMIP clients. No command
//! prints a value.

mod import;
mod show;

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use conclave_client::{Client, ClientError};
use conclave_kms::access::BuiltInRole;
use conclave_kms::stored_keys::state_name;
use conclave_proto::record::{StoredKeyKind, StoredKeyState, StoredKeyType};
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::v1::{
    CreateStoredKeyRequest, CreateStoredKeyResponse, DestroyStoredKeyRequest,
    GetCallerIdentityRequest, KeyChange, ListStoredKeysRequest, StatusRequest, StoredKeyMetadata,
    StoredKeyReactivation, StoredKeyUndeletion, UpdateStoredKeyRequest,
};
use conclave_proto::{Exception, Feature, RefusalCause};
use serde_json::json;

use self::show::{PAGE_MAX, describe, list};
use crate::{
    app::App,
    error::CliError,
    key_arg::KeyArg,
    output::{Format, lines, with_meta},
    time::utc,
};

#[derive(Debug, Subcommand)]
pub(crate) enum StoredKeyCommand {
    /// Generate an AES key, and store it under a key.
    Create(CreateArgs),
    /// Copy the objects of another KMIP server, with their identifiers.
    Import(Box<import::ImportArgs>),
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
    /// Activate a stored key, or undo its deactivation.
    Activate {
        #[command(flatten)]
        key: KeyArg,
        #[command(flatten)]
        stored: StoredKeyArg,
    },
    /// Tell the clients of a stored key to stop using it. They can still fetch it.
    Deactivate {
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
        /// Deactivate the stored key first, if it is active.
        #[arg(long)]
        deactivate: bool,
        /// Do not ask at a terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Bring back a destroyed stored key.
    Undelete {
        #[command(flatten)]
        key: KeyArg,
        /// The id from `stored-key list --destroyed`.
        #[arg(long, value_name = "ID", value_parser = parse_non_empty)]
        id: String,
        /// Another name, if the former name is taken.
        #[arg(long, value_name = "NAME")]
        new_name: Option<String>,
        /// Also make it active, which undoes `destroy --deactivate` completely.
        #[arg(long)]
        activate: bool,
    },
}

#[derive(Debug, Args)]
#[command(arg = crate::reason::reason_option())]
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
    /// The stored key's id, or its identifier in the server that it comes from.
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
        StoredKeyCommand::Import(args) => import::run(app, *args).await,
        StoredKeyCommand::Activate { key, stored } => {
            let key_id = key.name();
            let stored = find(app, &client, key_id.clone(), stored).await?;
            set_state(app, key_id, &stored, StoredKeyState::Active).await
        }
        StoredKeyCommand::Deactivate { key, stored } => {
            let key_id = key.name();
            let stored = find(app, &client, key_id.clone(), stored).await?;
            set_state(app, key_id, &stored, StoredKeyState::Deactivated).await
        }
        StoredKeyCommand::Destroy { key, stored, deactivate, yes } => {
            let key_id = key.name();
            let stored = find_if_permitted(app, &client, key_id.clone(), stored).await?;
            let is_refused = stored.deletion_date_ms != 0
                || (stored.state() == StoredKeyState::Active && !deactivate);
            if !is_refused {
                confirm_destruction(app, &stored, yes)?;
            }
            let request = DestroyStoredKeyRequest { key_id, stored_key_id: stored.stored_key_id };
            if deactivate {
                deactivate_if_active(app, request.clone()).await?;
            }
            destroy(app, &client, request, stored.last_read_ms).await
        }
        StoredKeyCommand::Undelete { key, id, new_name, activate } => {
            let key_id = key.name();
            let named = StoredKeyArg { id: Some(id), name: None };
            let stored = find_if_permitted(app, &client, key_id.clone(), named).await?;
            undelete(app, key_id, &stored, new_name, activate).await
        }
    }
}

/// A script gets the warning, but no question.
fn confirm_destruction(app: &App, stored: &StoredKeyMetadata, yes: bool) -> Result<(), CliError> {
    let read = match stored.last_read_ms {
        0 => "no read of this stored key is known".to_owned(),
        read_ms => format!("this stored key was last read at {}", utc(read_ms)),
    };
    app.print_warning(&format!("warning: {read}. A client may fetch its key only when it starts, and lose its data without it."));
    let is_person =
        app.output() == Format::Table && io::stdin().is_terminal() && io::stderr().is_terminal();
    if is_person && !yes {
        app.confirm(&format!("Destroy the stored key {}?", stored.stored_key_id))
    } else {
        Ok(())
    }
}

fn build_transition(
    key_id: String,
    stored: &StoredKeyMetadata,
    next: StoredKeyState,
) -> UpdateStoredKeyRequest {
    let change = match next == StoredKeyState::Active && stored.state() != StoredKeyState::PreActive
    {
        true => Change::Reactivate(StoredKeyReactivation {}),
        false => Change::State(next.into()),
    };
    UpdateStoredKeyRequest {
        key_id,
        stored_key_id: stored.stored_key_id.clone(),
        change: Some(change),
    }
}

/// A repetition succeeds.
async fn set_state(
    app: &App,
    key_id: String,
    stored: &StoredKeyMetadata,
    next: StoredKeyState,
) -> Result<(), CliError> {
    let id = &stored.stored_key_id;
    let mut json = json!({ "stored_key_id": id, "state": state_name(next) });
    if stored.deletion_date_ms != 0 {
        return Err(CliError::NotFound(
            "the stored key is destroyed; see `conclave stored-key undelete`".to_owned(),
        ));
    }
    if stored.state() != next {
        let request = build_transition(key_id, stored, next);
        let reply = app.wait("updating", app.client()?.update_stored_key(request)).await;
        json = with_meta(json, &reply.map_err(explain_transition)?);
    }
    app.show(&json, |out| writeln!(out, "the stored key {id} is {}", state_name(next)))
}

async fn undelete(
    app: &App,
    key_id: String,
    stored: &StoredKeyMetadata,
    name: Option<String>,
    activate: bool,
) -> Result<(), CliError> {
    let activation = build_transition(key_id, stored, StoredKeyState::Active);
    let change = Some(Change::Undelete(StoredKeyUndeletion { name }));
    let request = UpdateStoredKeyRequest { change, ..activation.clone() };
    let reply = app.wait("undeleting", app.client()?.update_stored_key(request)).await;
    let reply = reply.map_err(explain_undelete)?;
    if activate && stored.state() != StoredKeyState::Active {
        let client = app.client_without_request_id()?;
        let hint = "The stored key is back, but not active.";
        let activated = app.wait("activating", client.update_stored_key(activation)).await;
        activated.map_err(|error| CliError::Hinted(Box::new(error.into()), hint))?;
    } else if stored.state() == StoredKeyState::Deactivated {
        app.print_warning("warning: it is still deactivated, which stops some clients; see `conclave stored-key activate`");
    }
    let id = &reply.value.stored_key_id;
    app.show(&with_meta(json!({ "stored_key_id": id }), &reply), |out| {
        writeln!(out, "the stored key {id} is back{}", if activate { ", and active" } else { "" })
    })
}

fn explain_transition(error: ClientError) -> CliError {
    if error.cause() != Some(RefusalCause::StoredKeyState) {
        return error.into();
    }
    CliError::Hinted(
        Box::new(error.into()),
        "Only an active stored key can be deactivated, and a compromise is final.",
    )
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
    let CreateStoredKeyResponse { stored_key_id: id, unsaved, .. } = &reply.value;
    if *unsaved {
        app.print_warning(
            "No client can read the stored key until the key journal has saved it; see `conclave backup journal status`.",
        );
    }
    let json = json!({ "stored_key_id": id, "unsaved": unsaved });
    app.show(&with_meta(json, &reply), |out| write!(out, "{}", lines([("id", id.clone())])))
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

/// A change by id needs no right to list. The result then has only the id, as for an unknown one.
async fn find_if_permitted(
    app: &App,
    client: &Client,
    key_id: String,
    named: StoredKeyArg,
) -> Result<StoredKeyMetadata, CliError> {
    let Some(stored_key_id) = named.id.clone() else {
        return find(app, client, key_id, named).await;
    };
    match find(app, client, key_id, named).await {
        Err(CliError::NotFound(_)) => {}
        Err(CliError::Client(error)) if error.name() == Exception::AccessDenied.name() => {}
        result => return result,
    }
    Ok(StoredKeyMetadata { stored_key_id, ..Default::default() })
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
    last_read_ms: u64,
) -> Result<(), CliError> {
    let reply = app.wait("destroying", client.destroy_stored_key(request)).await?;
    let id = &reply.value.stored_key_id;
    let deletion_ms = reply.value.deletion_date_ms;
    let last_read_ms = (last_read_ms != 0).then_some(last_read_ms);
    let json =
        json!({ "stored_key_id": id, "deletion_ms": deletion_ms, "last_read_ms": last_read_ms });
    app.show(&with_meta(json, &reply), |out| {
        let until = utc(deletion_ms);
        writeln!(out, "the stored key {id} is destroyed; it can be undeleted until {until}")
    })
}
