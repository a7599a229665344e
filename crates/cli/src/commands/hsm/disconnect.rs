//! `conclave hsm disconnect`: stops all keys of a key store, and on request forgets the store.

use clap::Args;
use conclave_kms::key_stores::StoreName;
use conclave_proto::v1::{DeleteCustomKeyStoreRequest, DisconnectCustomKeyStoreRequest};
use serde_json::json;

use super::connect::describe_request;
use crate::app::App;
use crate::error::CliError;
use crate::output::with_meta;

const STAYS_DISCONNECTED: &str = "The store is disconnected, but not deleted. A store can be deleted \
    once all its keys are destroyed. To use them again, run `conclave hsm connect NAME`.";

#[derive(Debug, Args)]
pub(crate) struct DisconnectArgs {
    /// The store, as in [key_stores.NAME] of the nodes' configuration.
    #[arg(value_parser = StoreName::parse)]
    name: StoreName,
    /// Then forget the store and its PIN. The store must have no keys.
    #[arg(long)]
    delete: bool,
}

pub(super) async fn run(app: &App, args: DisconnectArgs) -> Result<(), CliError> {
    let DisconnectArgs { name, delete } = args;
    let client = app.client()?;
    if delete {
        refuse_if_in_use(app, &name).await?;
    }
    let request = DisconnectCustomKeyStoreRequest { custom_key_store_id: name.to_string() };
    let reply = app.wait("disconnecting", client.disconnect_custom_key_store(request)).await?;
    if delete {
        let client = app.client_without_request_id()?;
        let request = DeleteCustomKeyStoreRequest { custom_key_store_id: name.to_string() };
        match app.wait("deleting", client.delete_custom_key_store(request)).await {
            Ok(_) => {}
            Err(error) if error.is_outage() => return Err(error.into()),
            Err(error) => return Err(CliError::Hinted(Box::new(error.into()), STAYS_DISCONNECTED)),
        }
    }
    let state = if delete { "deleted" } else { "disconnected" };
    let json = json!({ "name": name.as_str(), "state": state });
    app.show(&with_meta(json, &reply), |out| match delete {
        true => writeln!(out, "The key store {name} is deleted. Its objects stay in the HSM."),
        false => writeln!(
            out,
            "The key store {name} is disconnected. This stops all its keys, even those that you may not disable.\n\
             `conclave hsm connect {name}` makes them usable again."
        ),
    })
}

/// A deletion that must fail should not stop the keys first. A caller who may not describe the store
/// learns of its keys only from the deletion.
async fn refuse_if_in_use(app: &App, name: &StoreName) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let described = client.describe_custom_key_stores(describe_request(name)).await;
    match described.ok().and_then(|mut reply| reply.value.custom_key_stores.pop()) {
        Some(store) if store.key_count > 0 => Err(CliError::NotDone(format!(
            "the key store {name} can be deleted after the destruction of its keys, of which it has {}. Nothing was changed",
            store.key_count
        ))),
        _ => Ok(()),
    }
}
