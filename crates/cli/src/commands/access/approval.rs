//! `conclave approval`: reviews, signs and rejects approval requests.
//!
//! An approver signs a *statement*, which describes one request. The command shows the request as
//! the signature covers it, so a node cannot show one request and get a signature for another.

use clap::Subcommand;
use conclave_client::Client;
use conclave_inspect::InspectError;
use conclave_inspect::approvals::{OpenRequest, fetch, fetch_checked};
use conclave_kms::MarkRefusal;
use conclave_kms::access::join_fingerprints;
use conclave_proto::v1::{ApproveRequest, DeleteApprovalRequest};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{escaped, table, with_meta},
    values::parse_fingerprint,
};

#[derive(Debug, Subcommand)]
pub(crate) enum ApprovalCommand {
    /// List open approval requests. You see your own, and those that you may approve.
    List,
    /// Show an approval request, with the policies that the request contains.
    Show {
        /// The id of the approval request.
        id: String,
    },
    /// Review a request, and sign the request with the key of your certificate.
    Approve {
        /// The id of the approval request.
        id: String,
        /// For the token of a person: the fingerprint of their key. Get it from that person, never from
        /// the requester or from the request. Repeat it for each operator of a new account.
        #[arg(long, value_parser = parse_fingerprint)]
        fingerprint: Vec<[u8; 32]>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Reject a request as an approver, or withdraw your own request.
    Reject {
        /// The id of the approval request.
        id: String,
    },
}

pub(crate) async fn run(app: &App, command: ApprovalCommand) -> Result<(), CliError> {
    let reader = app.client_without_request_id()?;
    match command {
        ApprovalCommand::List => {
            let requests = app.wait("listing", fetch(&reader, "")).await?;
            let listed: Value = requests.iter().map(OpenRequest::to_json).collect();
            app.print_warning("This covers your own requests, and those that you may approve.");
            app.show(&json!({ "requests": listed, "scope": "own-and-approvable" }), |out| {
                let header = ["ID", "REQUESTER", "ACTION", "RESOURCES", "APPROVALS", "EXPIRES"];
                writeln!(out, "{}", table(header, requests.iter().map(OpenRequest::to_row)))
            })
        }
        ApprovalCommand::Show { id } => {
            let request = fetch_one(app, &reader, &id).await?;
            app.show(&request.to_json(), |out| write!(out, "{}", request.to_text()))
        }
        ApprovalCommand::Approve { id, fingerprint, yes } => {
            let request = fetch_one(app, &reader, &id).await?;
            app.show_for_review(&request.to_text(), !yes)?;
            if request.person_key().unwrap_or_default() != join_fingerprints(&fingerprint) {
                let refusal = if !fingerprint.is_empty() {
                    MarkRefusal::OtherFingerprint
                } else {
                    MarkRefusal::FingerprintMissing
                };
                return Err(CliError::NotDone(refusal.to_string()));
            }
            if !yes {
                app.confirm("Approve this request?")?;
            }
            let signature = app.tls()?.sign(&request.message())?;
            let person_key_sha256 = fingerprint.concat();
            let approve = ApproveRequest { id: id.clone(), signature, person_key_sha256 };
            let reply = app.wait("approving", app.client()?.approve(approve)).await?;
            app.show(&with_meta(json!({ "id": id, "request": request.to_json() }), &reply), |out| {
                let requester = escaped(&request.statement.requester);
                writeln!(out, "Approved. After the last approval, {requester} repeats the request.")
            })
        }
        ApprovalCommand::Reject { id } => {
            let request = DeleteApprovalRequest { id: id.clone() };
            let reply = app.wait("rejecting", app.client()?.delete_approval(request)).await?;
            app.show(&with_meta(json!({ "id": id }), &reply), |out| {
                writeln!(out, "deleted the approval request {id}")
            })
        }
    }
}

async fn fetch_one(app: &App, client: &Client, id: &str) -> Result<OpenRequest, CliError> {
    match app.wait("waiting for the cluster", fetch_checked(client, app.domain(), id)).await {
        Err(InspectError::Unproven(reason)) => Err(CliError::InvalidApproval(reason)),
        fetched => Ok(fetched?),
    }
}
