//! Lets k share holders stand in for the offline CA: they approve a certificate, and the issuing CA of
//! the running domain signs and records it.

use conclave_client::{Client, ClientError};
use conclave_input::time::now_ms;
use conclave_kms::identity::{CertificateChange, IdentityChange};
use conclave_pki::check_ca_chain;
use conclave_proto::seal::{Approval, SignedApproval};
use conclave_proto::v1::{GetIssuingCaRequest, IssueCertificateRequest, PrepareCertificateRequest};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::operator_share::OperatorShare;
use prost::Message;

use super::args::IssueArgs;
use super::certificate_file::CertificateFile;
use super::checked_order::CheckedOrder;
use crate::commands::operator::shares::parse_share;
use crate::commands::pki::CA_CERT;
use crate::{app::App, error::CliError, files, output::indented};

const OLD_NODES: &str = "Share holders can stand in for the CA from version 0.6 on. Upgrade all \
    nodes and run `conclave upgrade finalize`, or sign the request with the offline CA.";

/// A certificate that share holders have approved.
pub(crate) struct ApprovedCertificate {
    /// The certificate, followed by its issuers. Not verified yet.
    pub(crate) chain_pem: String,
    pub(crate) has_no_rights: bool,
    /// What the shares have signed.
    pub(crate) change: CertificateChange,
}

pub(super) async fn run(app: &App, args: &IssueArgs) -> Result<(), CliError> {
    let order = CheckedOrder::read(args)?;
    let ca_path = args.dir.join(CA_CERT);
    let ca = files::read_pem(&ca_path)?;
    let operators = args.change.operators();
    let approvals = operators.read_approvals()?;
    let shares = operators.share_files().iter().map(|file| parse_share(file));
    let shares: Vec<_> = shares.collect::<Result<_, _>>()?;
    let file = operators.is_given().then(|| CertificateFile::open(args)).transpose()?;

    let reader = app.client_without_request_id()?;
    let issuer = app.wait("reading", reader.get_issuing_ca(GetIssuingCaRequest {})).await?.value;
    // Without an issuing CA, the next call is refused with the reason.
    if !issuer.chain_pem.is_empty() {
        check_ca_chain(&ca, &issuer.chain_pem, false).map_err(|error| {
            CliError::Usage(format!(
                "{} does not fit the cluster's issuing CA: {error}",
                ca_path.display()
            ))
        })?;
    }
    let Some(file) = file else {
        let change = app.wait("preparing", prepare_change(&reader, &order)).await?;
        return args
            .change
            .collect_or_save(app, &IdentityChange::IssueCertificate(change))
            .map(drop);
    };
    let client = app.client()?;
    let issued = app.wait("issuing", issue_approved(&client, &order, &shares, approvals)).await?;
    if !shares.is_empty() {
        // The change has parts from the cluster, which the signers have not typed.
        let change = indented(&issued.change.to_string());
        app.print_warning(&format!("The shares have approved:\n{}", change.trim_end()));
    }
    file.save(app, &order, &ca, &issued.chain_pem, issued.has_no_rights)
}

/// Gets the certificate for `order`. The operator `shares` and the `approvals` of absent holders must be
/// k together. The shares stay on this machine.
pub(crate) async fn issue_approved(
    client: &Client,
    order: &CheckedOrder,
    shares: &[OperatorShare],
    mut approvals: Vec<SignedApproval>,
) -> Result<ApprovedCertificate, CliError> {
    let change = with_approved_end(prepare_change(client, order).await?, &approvals);
    let action = to_action(&change);
    approvals
        .extend(shares.iter().map(|it| approval::sign(&action, it, now_ms(), VALID_MS_DEFAULT)));
    let request = IssueCertificateRequest { order: Some(order.to_proto()), approvals };
    let issued = client.issue_certificate(request).await?.value;
    Ok(ApprovedCertificate {
        chain_pem: issued.chain_pem,
        has_no_rights: issued.has_no_rights,
        change,
    })
}

/// Asks a node what the holders must approve. A false answer would get their signatures for another
/// certificate, so it must match the order.
async fn prepare_change(
    client: &Client,
    order: &CheckedOrder,
) -> Result<CertificateChange, CliError> {
    let request = PrepareCertificateRequest { order: Some(order.to_proto()) };
    let prepared = client.prepare_certificate(request).await.map_err(explain_old_nodes)?.value;
    match serde_json::from_str(&prepared.change) {
        Ok(IdentityChange::IssueCertificate(change)) if order.matches_change(&change) => Ok(change),
        _ => Err(CliError::Protocol("the change is not for the certificate that was asked for")),
    }
}

fn explain_old_nodes(error: ClientError) -> CliError {
    match error.is_unimplemented() {
        true => CliError::Hinted(Box::new(error.into()), OLD_NODES),
        false => error.into(),
    }
}

/// `change` with the end that the `approvals` name. Each preparation has a later end, and all holders
/// must sign the same one.
fn with_approved_end(change: CertificateChange, approvals: &[SignedApproval]) -> CertificateChange {
    for signed in approvals {
        let action = Approval::decode(&*signed.approval).ok().and_then(|it| it.action);
        if let Some(Action::ChangeIdentity(signed)) = &action {
            let earlier = CertificateChange { not_after_ms: signed.not_after_ms, ..change.clone() };
            if action == Some(to_action(&earlier)) {
                return earlier;
            }
        }
    }
    change
}

fn to_action(change: &CertificateChange) -> Action {
    IdentityChange::IssueCertificate(change.clone()).to_action()
}
