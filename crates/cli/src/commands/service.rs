//! `conclave service`: registers the services that get a managed key.

use clap::Subcommand;
use conclave_proto::v1::{ListServicesRequest, RegisterServiceRequest, RemoveServiceRequest};
use serde_json::json;

use crate::{
    app::App,
    error::CliError,
    output::{or_dash, table, with_meta},
    time::utc,
};

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Register a service. Its first use of alias/aws/NAME creates the key.
    ///
    /// The key rotates yearly, and its fixed policy lets only the service use it. The service also
    /// needs a role that allows the use.
    Register {
        /// The name in the alias, such as s3.
        name: String,
        /// Who is the service: a principal, or role/NAME for all holders of a role.
        #[arg(long, value_name = "WHO")]
        principal: String,
    },
    /// List the services and their keys.
    List,
    /// Remove a registration. The key keeps working, and can then be deleted.
    Remove {
        /// The name of the service.
        name: String,
    },
}

pub(crate) async fn run(app: &App, command: ServiceCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        ServiceCommand::Register { name, principal } => {
            let alias = format!("alias/aws/{name}");
            let json = json!({ "service": name, "principal": principal, "alias": alias });
            let text = format!(
                "{name} is registered. The first use of {alias} by {principal} creates the key, unless it exists."
            );
            let call = client.register_service(RegisterServiceRequest { name, principal });
            let reply = app.wait("registering the service", call).await?;
            app.show(&with_meta(json, &reply), |out| writeln!(out, "{text}"))
        }
        ServiceCommand::Remove { name } => {
            let call = client.remove_service(RemoveServiceRequest { name: name.clone() });
            let reply = app.wait("removing the service", call).await?;
            app.show(&with_meta(json!({ "service": name }), &reply), |out| {
                writeln!(out, "{name} is removed. An existing key works until `conclave key disable alias/aws/{name}`.")
            })
        }
        ServiceCommand::List => {
            let reply = app.wait("listing", client.list_services(ListServicesRequest {})).await?;
            let (mut listed, mut rows) = (Vec::new(), Vec::new());
            for service in reply.value.services {
                listed.push(json!({
                    "service": service.name,
                    "principal": service.principal,
                    "registered_ms": service.registered_ms,
                    "key_id": Some(&service.key_id).filter(|id| !id.is_empty()),
                }));
                let (key, registered) = (or_dash(&service.key_id), utc(service.registered_ms));
                rows.push([service.name, service.principal, key, registered]);
            }
            app.show(&json!({ "services": listed }), |out| {
                writeln!(out, "{}", table(["SERVICE", "PRINCIPAL", "KEY ID", "REGISTERED"], rows))
            })
        }
    }
}
