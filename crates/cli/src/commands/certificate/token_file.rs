//! Asks for an enrolment token, and writes it to a file.

use std::path::Path;

use conclave_client::{Client, EnrolmentToken, Reply};
use conclave_pki::domain::DomainId;
use conclave_proto::v1::{CreateEnrolmentTokenRequest, CreateEnrolmentTokenResponse};
use zeroize::Zeroizing;

use crate::app::App;
use crate::error::CliError;
use crate::files::{self, AtomicFile};

/// A file that awaits its token. It is opened first, so that no approval is used up in vain.
pub(crate) struct TokenFile {
    file: AtomicFile,
    domain: DomainId,
    ca_pem: String,
}

impl TokenFile {
    pub(crate) fn create(app: &App, path: &Path) -> Result<Self, CliError> {
        let domain = app.domain().ok_or_else(|| {
            CliError::Usage(
            "no domain id, so the new client could not tell a node from an attacker with its TLS key; \
             set CONCLAVE_DOMAIN_ID or --domain-id to the id that `conclave operator init` printed"
                .to_owned(),
        )
        })?;
        let ca_pem = read_certificates(&app.tls_files()?.ca)?;
        files::require_absent(path)?;
        Ok(Self { file: AtomicFile::create(path, files::SECRET)?, domain, ca_pem })
    }

    /// Returns the reply without the token's key.
    pub(crate) async fn fill(
        self,
        app: &App,
        client: &Client,
        request: CreateEnrolmentTokenRequest,
    ) -> Result<Reply<CreateEnrolmentTokenResponse>, CliError> {
        let Self { mut file, domain, ca_pem } = self;
        let mut reply =
            app.wait("creating the token", client.create_enrolment_token(request)).await?;
        let key_pem = Zeroizing::new(std::mem::take(&mut reply.value.key_pem));
        let credential_pem = Zeroizing::new([reply.value.chain_pem.as_str(), &key_pem].concat());
        let endpoints = client.endpoints().cloned().collect();
        let token =
            EnrolmentToken { endpoints, domain, ca_pem: &ca_pem, credential_pem: &credential_pem };
        file.write(Zeroizing::new(token.to_text()).as_bytes())?;
        file.commit()?;
        Ok(reply)
    }
}

/// Only the certificates of the CA file, which may also have a key or private comments.
fn read_certificates(path: &Path) -> Result<String, CliError> {
    let unusable = |error| CliError::Usage(format!("{} is unusable: {error}", path.display()));
    let mut sections = pem::parse_many(&*files::read_pem_text(path)?).map_err(unusable)?;
    sections.retain(|section| section.tag() == "CERTIFICATE");
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let text: String = sections.iter().map(|it| pem::encode_config(it, config)).collect();
    if text.len() > EnrolmentToken::BYTES_MAX / 2 {
        return Err(CliError::Usage(format!(
            "{} is too large for a token; give a CA file with only the CAs of the cluster",
            path.display()
        )));
    }
    Ok(text)
}
