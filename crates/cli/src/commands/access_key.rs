//! `conclave access-key`: manages the credentials for the SigV4 listener.

use clap::Subcommand;
use conclave_kms::AccessKeyId;
use conclave_proto::v1::{
    CreateAccessKeyRequest, DeleteAccessKeyRequest, GetCallerIdentityRequest,
};
use serde_json::json;
use uuid::Uuid;

use crate::commands::scope::Scope;
use crate::{
    app::App,
    commands::principal::all_principals,
    error::CliError,
    files::credentials_file,
    output::{table, with_meta},
    time::{now_ms, utc},
};

#[derive(Debug, Subcommand)]
pub(crate) enum AccessKeyCommand {
    /// Create an access key for the principal of the client certificate.
    ///
    /// The output is an AWS credentials file. The secret is shown only once.
    Create {
        /// Create the credential for AWS's external key store. Only the XKS listener accepts it.
        /// The output is then the proxy configuration file for AWS's console.
        #[arg(long)]
        xks: bool,
    },
    /// List your access keys.
    List {
        /// List the access keys of all principals, as an operator or auditor.
        #[arg(long)]
        all: bool,
    },
    /// Delete an access key. Takes effect on all nodes at once.
    Delete {
        /// The access key id. Only operators can delete the keys of other principals.
        id: String,
    },
}

pub(crate) async fn run(app: &App, command: AccessKeyCommand) -> Result<(), CliError> {
    match command {
        AccessKeyCommand::Create { xks } => create(app, xks).await,
        AccessKeyCommand::List { all } => list(app, all).await,
        AccessKeyCommand::Delete { id } => delete(app, id).await,
    }
}

async fn create(app: &App, for_xks: bool) -> Result<(), CliError> {
    let client = app.client()?;
    let nonce = Uuid::new_v4().as_bytes().to_vec();
    let call = client.create_access_key(CreateAccessKeyRequest { nonce, for_xks });
    let reply = app.wait("creating the access key", call).await?;
    let (id, secret) = (&reply.value.access_key_id, &reply.value.secret_access_key);
    // An older node ignores the wish.
    if for_xks && !AccessKeyId::parse(id).is_some_and(AccessKeyId::is_for_xks) {
        return Err(CliError::NotDone(format!(
            "the node is too old for XKS, and has made an ordinary key; run `conclave access-key delete {id}`, and upgrade the cluster"
        )));
    }
    let expires_ms = reply.value.expires_ms;
    if expires_ms != 0 {
        app.print_note(&format!("The access key expires at {}.", utc(expires_ms)));
    }
    let json =
        json!({ "access_key_id": id, "secret_access_key": secret, "expires_ms": expires_ms });
    let file = if for_xks { xks_file(id, secret) } else { credentials_file(id, secret) };
    app.show(&with_meta(json, &reply), |out| write!(out, "{file}"))
}

/// The proxy configuration file that AWS's console uploads.
fn xks_file(id: &str, secret: &str) -> String {
    let credential = json!({ "AccessKeyId": id, "RawSecretAccessKey": secret });
    let file =
        json!({ "XksProxyUriPath": "/kms/xks/v1", "XksProxyAuthenticationCredential": credential });
    format!("{file:#}\n")
}

async fn list(app: &App, all: bool) -> Result<(), CliError> {
    let principals = if all {
        all_principals(app).await?.0
    } else {
        let client = app.client()?;
        let reply = app.wait("listing", client.get_caller_identity(GetCallerIdentityRequest {}));
        reply.await?.value.principal.into_iter().collect()
    };
    let (mut listed, mut rows) = (Vec::new(), Vec::new());
    for principal in principals {
        for key in principal.access_keys {
            let (id, name) = (key.access_key_id, principal.name.clone());
            listed.push(json!({
                "access_key_id": id,
                "principal": name,
                "created_ms": key.created_ms,
                "expires_ms": key.expires_ms,
            }));
            let expiry = match key.expires_ms {
                0 => "never".to_owned(),
                past if past <= now_ms() => format!("{} (expired)", utc(past)),
                coming => utc(coming),
            };
            rows.push([id, name, utc(key.created_ms), expiry]);
        }
    }
    let scope = if all { Scope::of_records(app).await? } else { Scope::WHOLE };
    scope.show(app, json!({ "access_keys": listed }), |out| {
        writeln!(out, "{}", table(["ID", "PRINCIPAL", "CREATED", "EXPIRES"], rows))
    })
}

async fn delete(app: &App, id: String) -> Result<(), CliError> {
    let request = DeleteAccessKeyRequest { access_key_id: id.clone() };
    let reply =
        app.wait("deleting the access key", app.client()?.delete_access_key(request)).await?;
    app.show(&with_meta(json!({ "access_key_id": id }), &reply), |out| {
        writeln!(out, "{id} is deleted")
    })
}
