//! The file for a certificate of the issuing CA. Approvals yield only one certificate, so the file is
//! opened before they are spent.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_pki::{CertificateRequest, create_request_for, verify_certificate};
use serde_json::json;

use super::args::IssueArgs;
use super::checked_order::CheckedOrder;
use crate::commands::pki::{describe, summary_json, summary_lines};
use crate::files::{self, AtomicFile};
use crate::{app::App, error::CliError};

const NO_RIGHTS: &str = "No principal has this name, so the certificate never gets rights. It can \
    read the status and the metrics, or carry a link.";

pub(super) struct CertificateFile {
    path: PathBuf,
    file: AtomicFile,
}

impl CertificateFile {
    /// Leaves an existing certificate as it is, until [`Self::save`].
    pub(super) fn open(args: &IssueArgs) -> Result<Self, CliError> {
        if args.out.is_some() {
            files::create_private_dir(args.out_dir())?;
        }
        let path = args.out_dir().join(format!("{}.pem", args.name));
        if path.is_dir() {
            let problem = format!("{} is a directory; choose another --out", path.display());
            return Err(CliError::Usage(problem));
        }
        Ok(Self { file: AtomicFile::create(&path, files::PUBLIC)?, path })
    }

    /// Checks `chain_pem` against `order` and the CA file `ca`, saves it, and shows the result.
    pub(super) fn save(
        self,
        app: &App,
        order: &CheckedOrder,
        ca: &[u8],
        chain_pem: &str,
        has_no_rights: bool,
    ) -> Result<(), CliError> {
        let certificate = verify_certificate(ca, chain_pem.as_bytes(), SystemTime::now())
            .map_err(CliError::UnusableCertificate)?;
        if !order.matches_certificate(&certificate) {
            return Err(CliError::Protocol("the certificate is not the one that was asked for"));
        }
        let path = self.path.clone();
        let previous = self.replace(chain_pem).map_err(|error| {
            CliError::NotDone(format!(
                "{error}\nThe certificate is issued, so save it yourself:\n{chain_pem}"
            ))
        })?;
        let key = path.with_extension("key");
        if read_key_sha256(&key).is_some_and(|found| found != order.request.key_sha256()) {
            app.report_warning(&format!(
                "{} does not belong to the new certificate; use the key that was created with the request",
                key.display()
            ));
        }
        let summaries = describe(chain_pem, &path)?;
        let json = json!({
            "cert": path,
            "key": null,
            "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>(),
            "has_no_rights": has_no_rights,
            "previous_cert": previous,
        });
        app.show(&json, |out| {
            writeln!(out, "{}", path.display())?;
            // The issuers follow in the file.
            summaries.iter().take(1).try_for_each(|it| write!(out, "{}", summary_lines(it)))?;
            if let Some(previous) = &previous {
                writeln!(out, "The earlier file is now {}.", previous.display())?;
            }
            if has_no_rights {
                writeln!(out, "{NO_RIGHTS}")?;
            }
            Ok(())
        })
    }

    /// Returns the new name of an earlier file.
    fn replace(self, chain_pem: &str) -> Result<Option<PathBuf>, CliError> {
        let Self { path, mut file } = self;
        file.write(chain_pem.as_bytes())?;
        let previous = path.is_file().then(|| find_free_name(&path));
        if let Some(previous) = &previous {
            let failed = |source| CliError::File { verb: "rename", path: path.clone(), source };
            fs::rename(&path, previous).map_err(failed)?;
        }
        file.commit()?;
        Ok(previous)
    }
}

/// The first of `NAME.pem.1`, `NAME.pem.2` and so on that does not exist.
fn find_free_name(path: &Path) -> PathBuf {
    let mut names = (1_u64..).map(|number| path.with_extension(format!("pem.{number}")));
    names.find(|name| name.symlink_metadata().is_err()).expect("the numbers never end")
}

/// `None` unless `path` is a readable key. Only a warning depends on it.
fn read_key_sha256(path: &Path) -> Option<String> {
    let key = path.is_file().then(|| files::read_pem_text(path))?.ok()?;
    let request = create_request_for(&key).ok()?;
    Some(CertificateRequest::from_pem(&request).ok()?.key_sha256())
}
