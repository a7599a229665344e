//! `conclave key who-can` and `conclave key inventory`.

use clap::Args;
use conclave_analysis::access::{self, Model};
use conclave_analysis::inventory::Inventory;
use conclave_client::Client;
use conclave_inspect::access::{load_key, load_rights};
use conclave_inspect::read_inventory;
use conclave_proto::v1::StatusResponse;
use serde_json::json;

use super::print::CsvArg;
use crate::commands::scope::Scope;
use crate::{
    app::{App, progress::Progress},
    commands::status::current_status,
    error::CliError,
    key_arg::KeyArg,
    output::{Format, WithList},
};

#[derive(Debug, Args)]
pub(crate) struct WhoCanArgs {
    #[command(flatten)]
    key: KeyArg,
    #[command(flatten)]
    format: CsvArg,
}

pub(crate) async fn who_can(app: &App, args: WhoCanArgs) -> Result<(), CliError> {
    args.format.check(app)?;
    let client = app.client_without_request_id()?;
    let model = read_model(app, &client).await?;
    let name = args.key.name();
    if !model.owns(&name) {
        return Err(CliError::NotDone(format!(
            "{name} belongs to another account, so only that account's auditors can tell who can use it"
        )));
    }
    let key = app.wait("reading the key", load_key(&client, &name)).await?;
    let rights = access::who_can(&model, &key);
    let mut json = json!(rights);
    model.account.add_to(&mut json);
    args.format.show(app, json, &rights.to_table())
}

pub(crate) async fn inventory(app: &App, format: &CsvArg) -> Result<(), CliError> {
    format.check(app)?;
    let (inventory, _) = read_keys(app, &app.client_without_request_id()?, None).await?;
    let json = json!({
        "keys": [],
        "unreadable": inventory.unreadable,
        "regions": inventory.regions,
        "complete": inventory.unreadable.is_empty(),
    });
    let object = Scope::of_records(app).await?.state(app, json);
    let json = WithList { object, field: "keys", items: &inventory.keys };
    let rows_max = if app.output() == Format::Json { 0 } else { usize::MAX };
    format.show_list(app, json, &inventory.to_table(rows_max))
}

/// Reads the settings, the roles, the principals and the open enrolment tokens.
pub(crate) async fn read_model(app: &App, client: &Client) -> Result<Model, CliError> {
    Ok(app.wait("reading the cluster", load_rights(client)).await?)
}

/// Reads the inventory, and shows the progress.
pub(crate) async fn read_keys(
    app: &App,
    client: &Client,
    model: Option<&mut Model>,
) -> Result<(Inventory, StatusResponse), CliError> {
    let status = current_status(app, client).await?;
    let mut progress = Progress::start();
    let show = |done| progress.update(|| format!("{done} keys read"));
    Ok((read_inventory(client, &status, model, show).await?, status))
}
