//! `conclave hsm connect`: registers a key store if need be, updates it, and connects it.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use conclave_analysis::key_stores::{find_default_secret, listed_json, listed_state};
use conclave_client::{Client, ClientError};
use conclave_input::{Input, PIN_FILE, decode_pin};
use conclave_kms::key_stores::{ObjectLabel, StoreName};
use conclave_platform::process::can_hide_typing;
use conclave_proto::v1::{
    ConnectCustomKeyStoreRequest, CreateCustomKeyStoreRequest, CustomKeyStoresListEntry,
    DescribeCustomKeyStoresRequest, UpdateCustomKeyStoreRequest,
};
use conclave_proto::{Exception, Feature, RefusalCause};
use serde_json::json;
use zeroize::Zeroizing;

use super::node_checks::{CHECK_TIME_MAX, await_checks, describe_gaps};
use crate::app::App;
use crate::commands::status::{caller_account, require_feature};
use crate::error::CliError;
use crate::output::{line_list, with_meta};

#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    /// The store, as in [key_stores.NAME] of the nodes' configuration.
    #[arg(value_parser = StoreName::parse)]
    name: StoreName,
    /// A file with the token's PIN, which replaces the stored one. By default, the command prompts
    /// if the store needs a PIN.
    #[arg(long, value_name = "FILE")]
    pin_file: Option<PathBuf>,
    /// The secret for new keys and new versions from now on. At first, it is STORE.default.
    #[arg(long, value_name = "NAME")]
    hsm_key: Option<String>,
    /// A former default secret that no ciphertext needs any more. The nodes stop checking it, so
    /// that you can destroy it in the HSM.
    #[arg(long, value_name = "NAME")]
    retire_hsm_key: Option<String>,
}

pub(super) async fn run(app: &App, args: ConnectArgs) -> Result<(), CliError> {
    let name = &args.name;
    let parse_label = |text: Option<&str>| {
        let label = text.map(|text| ObjectLabel::parse_in(name, text));
        label.transpose().map_err(|refusal| CliError::Usage(refusal.to_string()))
    };
    let secret = parse_label(args.hsm_key.as_deref())?;
    let retired = parse_label(args.retire_hsm_key.as_deref())?;
    let pin = args.pin_file.as_deref().map(read_pin).transpose()?;
    require_feature(app, Feature::KeyStores).await?;
    let client = &app.client_without_request_id()?;
    let connect_with = async |pin: Option<Zeroizing<String>>| {
        app.wait("connecting", connect(client, name, pin, secret.as_ref())).await
    };
    let connected = match connect_with(pin).await {
        Err(error) if args.pin_file.is_none() && error.cause() == Some(RefusalCause::WrongPin) => {
            connect_with(Some(prompt_for_pin(name, error)?)).await
        }
        other => other,
    };
    connected?;
    if let Some(label) = retired {
        let request = UpdateCustomKeyStoreRequest {
            custom_key_store_id: name.to_string(),
            retired_hsm_key: label.to_string(),
            ..Default::default()
        };
        client.update_custom_key_store(request).await?;
    }

    let reply = client.describe_custom_key_stores(describe_request(name)).await?;
    let store = reply.value.custom_key_stores.first();
    let store = store.ok_or(CliError::Protocol("the key store is missing"))?;
    // Only the first account learns about the nodes' devices.
    let mut gaps = Vec::new();
    if !caller_account(app).await?.is_further() {
        let checks = await_checks(client, Some(name.as_str()), CHECK_TIME_MAX);
        for node in app.wait("asking the nodes", checks).await {
            gaps.extend(describe_gaps(&node, name.as_str()));
        }
    }
    let mut json = listed_json(store);
    json["node_problems"] = json!(gaps);
    app.show(&with_meta(json, &reply), |out| write!(out, "{}", to_text(store, &gaps)))
}

/// Makes only the calls that the store still needs, so a repetition completes an interrupted run.
async fn connect(
    client: &Client,
    name: &StoreName,
    pin: Option<Zeroizing<String>>,
    secret: Option<&ObjectLabel>,
) -> Result<(), ClientError> {
    let known = match client.describe_custom_key_stores(describe_request(name)).await {
        Err(error) if error.name() == Exception::CustomKeyStoreNotFound.name() => None,
        described => described?.value.custom_key_stores.pop(),
    };
    let update = || UpdateCustomKeyStoreRequest {
        custom_key_store_id: name.to_string(),
        ..Default::default()
    };
    let key_store_password = pin.as_deref().cloned().unwrap_or_default();
    if known.is_none() {
        let request = CreateCustomKeyStoreRequest {
            custom_key_store_name: name.to_string(),
            key_store_password,
            ..Default::default()
        };
        client.create_custom_key_store(request).await?;
    } else if pin.is_some() {
        let request = UpdateCustomKeyStoreRequest { key_store_password, ..update() };
        client.update_custom_key_store(request).await?;
    }
    let present = known.map(|store| store.hsm_key).unwrap_or_default();
    if let Some(secret) = secret.filter(|label| label.as_str() != present) {
        let request = UpdateCustomKeyStoreRequest { hsm_key: secret.to_string(), ..update() };
        client.update_custom_key_store(request).await?;
    }
    let request = ConnectCustomKeyStoreRequest { custom_key_store_id: name.to_string() };
    client.connect_custom_key_store(request).await.map(drop)
}

pub(super) fn describe_request(name: &StoreName) -> DescribeCustomKeyStoresRequest {
    DescribeCustomKeyStoresRequest { custom_key_store_name: name.to_string(), ..Default::default() }
}

/// Takes only the likelier reading of an ambiguous file, because a second try could lock the token.
fn read_pin(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let saved = Input::open_private(path)?.bytes(PIN_FILE)?;
    match decode_pin(&saved) {
        Ok(pin) if !pin.likely.is_empty() => Ok(pin.likely),
        _ => Err(CliError::Usage(format!(
            "{} has no PIN; the file must have one line of text",
            path.display()
        ))),
    }
}

/// Without a terminal that hides the PIN, fails with the `refusal` that has asked for it.
fn prompt_for_pin(name: &StoreName, refusal: ClientError) -> Result<Zeroizing<String>, CliError> {
    if !io::stdin().is_terminal() || !can_hide_typing(&io::stdin()) {
        return Err(refusal.into());
    }
    let prompt = format!("PIN of the key store {name} (not shown): ");
    let typed = tokio::task::block_in_place(|| rpassword::prompt_password(prompt));
    let failed = |source| CliError::File { verb: "read", path: "the terminal".into(), source };
    Ok(Zeroizing::new(typed.map_err(failed)?))
}

fn to_text(store: &CustomKeyStoresListEntry, gaps: &[String]) -> String {
    let mut fields = vec![
        ("key store", store.custom_key_store_name.clone()),
        ("id", store.custom_key_store_id.clone()),
        ("state", listed_state(store)),
        ("keys", store.key_count.to_string()),
    ];
    if let Some(secret) = find_default_secret(store) {
        fields.push(("default secret", secret.label));
        fields.push(("fingerprint", secret.fingerprint));
        for weakness in secret.weaknesses {
            fields.push(("warning", format!("the token reports the secret as {weakness}")));
        }
    }
    fields.extend(gaps.iter().map(|gap| ("warning", gap.clone())));
    line_list(&fields)
        + "Conclave's backups never contain the store's objects, and its keys are lost with their last copy.\n"
}
