//! Applies the rest of a description to a new cluster. Each step skips what an earlier run has done.

use std::path::Path;

use conclave_client::Client;
use conclave_inspect::all_pages;
use conclave_inspect::enrolments::fetch_principals;
use conclave_kms::access::enable_ca_action;
use conclave_kms::journal::JournalMode;
use conclave_proto::seal::{EnableIssuingCa, SignedApproval};
use conclave_proto::{CaState, v1};
use conclave_seal::approval::Action;
use conclave_seal::operator_share::OperatorShare;
use conclave_setup::{BackupLayout, backup_layout};

use super::unfinished::ISSUING_CA_FILE;
use crate::commands::cluster_workspace::{LoadedIssuer, Workspace, find_client_certificate};
use crate::commands::operator::approvals::{Hours, sign};
use crate::commands::pki::ca_terms::{
    describe_enrolment, describe_lifetimes, read_chain, to_request,
};
use crate::commands::pki::sign_issuing_ca;
use crate::{app::App, error::CliError, files};

/// A cluster whose shares are still in one place.
pub(super) struct NewCluster<'a> {
    pub(super) app: &'a App,
    pub(super) workspace: &'a Workspace,
    pub(super) client: Client,
    pub(super) shares: Vec<OperatorShare>,
}

impl NewCluster<'_> {
    /// The accounts come before the marks, under which they would need a second person. `pki` is the
    /// directory of the root CA.
    pub(super) async fn finish(
        &self,
        pki: &Path,
        issuers: Vec<LoadedIssuer>,
    ) -> Result<(), CliError> {
        let description = &self.workspace.description;
        self.create_principals(pki).await?;
        if backup_layout(description) == BackupLayout::SharedBucket {
            self.start_journal().await;
        }
        if !description.terms.accounts.is_empty() {
            self.create_accounts(pki).await?;
        }
        if let Some(terms) = &description.terms.issuing_ca {
            self.enable_ca(pki, terms.clone()).await?;
        }
        for LoadedIssuer { change, mut request, .. } in issuers {
            let present = self.client.list_issuers(v1::ListIssuersRequest {}).await?.value.issuers;
            if present.iter().all(|issuer| issuer.name != request.name) {
                request.approvals = self.approve(&change.to_action());
                self.client.put_issuer(request).await?;
                self.tell(change.to_string().trim_end());
            }
        }
        Ok(())
    }

    async fn create_principals(&self, pki: &Path) -> Result<(), CliError> {
        let present = fetch_principals(&self.client).await?;
        for described in &self.workspace.description.clients {
            let name = described.name.to_string();
            if present.iter().any(|principal| principal.name == name) {
                continue;
            }
            let roles: Vec<_> = described.roles.iter().map(|role| role.name().to_owned()).collect();
            let note = match roles.is_empty() {
                true => format!("Created the principal {name} without roles"),
                false => format!("Created the principal {name}: {}", roles.join(", ")),
            };
            let certificate_pem = find_client_certificate(pki, &name).unwrap_or_default();
            let request =
                v1::CreatePrincipalRequest { name, roles, certificate_pem, ..Default::default() };
            self.client.create_principal(request).await?;
            self.tell(&note);
        }
        Ok(())
    }

    /// A failure is only a warning, because nodes of an older version have no journal.
    async fn start_journal(&self) {
        let request = v1::SetBackupJournalRequest {
            mode: JournalMode::Follow.name().to_owned(),
            adopt: false,
        };
        match self.client.set_backup_journal(request).await {
            Ok(_) => self.tell("The key journal copies each change into the bucket."),
            Err(error) => self.app.print_warning(&format!(
                "warning: the key journal may be off: {error}. Run `conclave backup journal set follow`"
            )),
        }
    }

    async fn create_accounts(&self, pki: &Path) -> Result<(), CliError> {
        let present = all_pages(&self.client, v1::ListAccountsRequest::default()).await?.items;
        for request in &self.workspace.description.terms.accounts {
            if present.iter().all(|account| account.name != request.name) {
                let mut with_certificates = request.clone();
                let found =
                    request.operators.iter().filter_map(|it| find_client_certificate(pki, it));
                with_certificates.operator_certificates_pem = found.collect();
                let reply = self.client.create_account(with_certificates).await;
                let created = reply
                    .map_err(|error| {
                        self.workspace.refuse(format!("accounts.{}: {error}", request.name))
                    })?
                    .value
                    .account;
                let id = created.unwrap_or_default().id;
                self.tell(&format!(
                    "Created the account {} ({id}): {}",
                    request.name,
                    request.operators.join(", ")
                ));
            }
        }
        Ok(())
    }

    async fn enable_ca(&self, pki: &Path, mut terms: EnableIssuingCa) -> Result<(), CliError> {
        if !self
            .client
            .get_issuing_ca(v1::GetIssuingCaRequest {})
            .await?
            .value
            .is_in(CaState::Absent)
        {
            return Ok(());
        }
        let request_pem =
            self.client.create_issuing_ca(v1::CreateIssuingCaRequest {}).await?.value.request_pem;
        let path = self.workspace.setup_dir().join(ISSUING_CA_FILE);
        let request_path = path.with_extension("csr");
        files::write_output(Some(&request_path), request_pem.as_bytes(), files::PUBLIC)?;
        let for_nodes = terms.node_lifetime_seconds != 0;
        let days = self.workspace.description.terms.defaults().issuing_ca_days;
        if pki.join("ca.key").exists() {
            let certificate = sign_issuing_ca(pki, &request_pem, for_nodes, days)?;
            files::write_output(Some(&path), certificate.as_bytes(), files::PUBLIC)?;
        } else if !path.exists() {
            return Err(CliError::NotDone(format!(
                "{} has no ca.key. Let your root CA sign {}, as `conclave pki sign-ca{} --days {days}` does, and save the certificate as {}",
                pki.display(),
                request_path.display(),
                if for_nodes { " --nodes" } else { "" },
                path.display()
            )));
        }
        let chain = read_chain(&path)?;
        terms.certificate_sha256 = chain.fingerprint().to_vec();
        let mut request = to_request(self.app, &path, &chain, &terms)?;
        request.approvals = self.approve(&enable_ca_action(terms.clone()));
        self.client.enable_issuing_ca(request).await?;
        self.tell(&format!(
            "The issuing CA is active. It renews {}.\n{}",
            describe_lifetimes(&terms),
            describe_enrolment(&terms)
        ));
        Ok(())
    }

    fn approve(&self, action: &Action) -> Vec<SignedApproval> {
        self.shares.iter().map(|share| sign(action, share, Hours::DEFAULT)).collect()
    }

    fn tell(&self, text: &str) {
        self.app.print_progress(text);
    }
}
