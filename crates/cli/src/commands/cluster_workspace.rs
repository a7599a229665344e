//! The description of a cluster, and the files beside the description.

use std::error::Error;
use std::path::{Path, PathBuf};

use conclave_input::{Limit, read_pem, read_text};
use conclave_kms::identity::{
    IdentityChange, IssuerTerms, KEY_SET_BYTES_MAX, KeySet, KeySource, TrustTerms,
};
use conclave_proto::v1::{IssuerInfo, PutIssuerRequest};
use conclave_setup::{DESCRIPTION_BYTES_MAX, Description, InitialValues, Issuer, IssuerKeys, Node};

use crate::{error::CliError, files, output::printable, values::ShareScheme};

pub(crate) const DESCRIPTION_FILE: &str = "cluster.toml";
/// The file in the directory `setup` with the domain id and the audit key.
pub(crate) const DOMAIN_ENV_FILE: &str = "domain.env";
/// The file in the directory `setup` that exists while `operator init` is unfinished.
pub(crate) const UNFINISHED_INIT_FILE: &str = "unfinished-init";
/// The file in the directory `setup` with the values that `operator init` has used.
const INITIAL_FILE: &str = "initial.json";

/// The directory of an operator, with a parsed description.
pub(crate) struct Workspace {
    pub(crate) description: Description,
    pub(crate) shares: Option<ShareScheme>,
    /// The file of the description.
    pub(crate) path: PathBuf,
    pub(crate) text: String,
}

/// An issuer of the description, with the contents of its files.
pub(crate) struct LoadedIssuer {
    /// What the share holders sign.
    pub(crate) change: IdentityChange,
    /// Without their approvals.
    pub(crate) request: PutIssuerRequest,
    pub(crate) warnings: Vec<String>,
}

impl Workspace {
    /// Reads a description. A directory stands for its file `cluster.toml`.
    pub(crate) fn load(path: &Path) -> Result<Self, CliError> {
        let path = if path.is_dir() { path.join(DESCRIPTION_FILE) } else { path.to_owned() };
        let text = read_text(&path, Limit::new("a description", DESCRIPTION_BYTES_MAX))?;
        Self::parse(path, &text)
    }

    /// The workspace in which `path` has, or will have, the contents `text`.
    pub(crate) fn parse(path: PathBuf, text: &str) -> Result<Self, CliError> {
        let description =
            Description::parse(text.as_bytes()).map_err(|error| refuse(&path, error))?;
        let shares = description.shares.as_deref().map(str::parse::<ShareScheme>).transpose();
        let shares = shares.map_err(|error| refuse(&path, format!("shares: {error}")))?;
        Ok(Self { description, shares, path, text: text.to_owned() })
    }

    /// The path of a file beside the description.
    pub(crate) fn beside(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.with_file_name(name.as_ref())
    }

    /// The directory of the generated files.
    pub(crate) fn setup_dir(&self) -> PathBuf {
        self.beside("setup")
    }

    /// Notes the values that the cluster has got, so that a later edit gets a warning.
    pub(crate) fn save_initial_values(&self, values: &InitialValues) -> Result<(), CliError> {
        let text = format!("{:#}\n", serde_json::json!(values));
        files::write_output(
            Some(&self.setup_dir().join(INITIAL_FILE)),
            text.as_bytes(),
            files::PUBLIC,
        )
    }

    /// `None` before `operator init`.
    pub(crate) fn load_initial_values(&self) -> Result<Option<InitialValues>, CliError> {
        let path = self.setup_dir().join(INITIAL_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let text = read_text(&path, Limit::new("the initial values", DESCRIPTION_BYTES_MAX))?;
        serde_json::from_str(&text).map(Some).map_err(|error| refuse(&path, error))
    }

    pub(crate) fn read_issuers(&self) -> Result<Vec<LoadedIssuer>, CliError> {
        let read = |issuer: &Issuer| {
            self.read_issuer(issuer.clone())
                .map_err(|error| self.refuse(format!("issuers.{}: {error}", issuer.info.name)))
        };
        self.description.terms.issuers.iter().map(read).collect()
    }

    fn read_issuer(
        &self,
        Issuer { info, keys, trusts }: Issuer,
    ) -> Result<LoadedIssuer, Box<dyn Error>> {
        let IssuerInfo { name, url, audience, .. } = info;
        let issuer = IssuerTerms::parse(name.clone(), url.clone(), audience.clone())?;
        let trust_terms = trusts.as_ref().map(TrustTerms::to_message);
        let mut request =
            PutIssuerRequest { name, url, audience, trust_terms, ..Default::default() };
        let mut warnings = Vec::new();
        let change = match keys {
            IssuerKeys::Fixed(file) => {
                let set = KeySet::parse(&read_text(
                    &self.beside(&file),
                    Limit::new("a JSON Web Key Set", KEY_SET_BYTES_MAX),
                )?)?;
                warnings.extend(
                    set.skipped
                        .iter()
                        .map(|problem| format!("{}: {problem}, and is left out", file.display())),
                );
                request.jwks = set.to_json();
                IdentityChange::PutIssuer { issuer, keys: set.keys }
            }
            IssuerKeys::Followed(mut source, ca_file) => {
                read_pem(&self.beside(ca_file))?.as_str().clone_into(&mut source.ca_pem);
                let source = KeySource::parse(&source)?;
                request.key_source = Some(source.to_message());
                IdentityChange::FollowIssuer { issuer, source }
            }
        };
        Ok(LoadedIssuer { change: change.with_trust_terms(trusts), request, warnings })
    }

    /// The API addresses of all nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.description.nodes.iter().map(Node::endpoint).collect()
    }

    /// The error for a mistake in the description.
    pub(crate) fn refuse(&self, problem: impl std::fmt::Display) -> CliError {
        refuse(&self.path, problem)
    }
}

/// The error for a mistake in the file at `path`.
pub(crate) fn refuse(path: &Path, problem: impl std::fmt::Display) -> CliError {
    CliError::Usage(printable(&format!("{}: {problem}", path.display())))
}

/// The certificate of the client `name` in `pki`, for the calendar. Without it, the cluster learns the
/// end at the first use, so a missing or unfit file is no error.
pub(crate) fn find_client_certificate(pki: &Path, name: &str) -> Option<String> {
    let text = files::read_pem_text(&pki.join(format!("{name}.pem"))).ok()?;
    let identity = conclave_pki::inspect(&text).ok()?.into_iter().next()?.identity?;
    let is_fit = identity.principal().is_some() && identity.name() == name;
    // The file may also have the private key.
    let chain = conclave_pki::normalize_certificates(&text);
    (is_fit && chain.len() <= conclave_pki::issuing::CHAIN_BYTES_MAX).then_some(chain)
}
