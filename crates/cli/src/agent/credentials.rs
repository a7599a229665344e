//! The access key between the agent and the clients of its port.
//!
//! Every local user, and every page in a local browser, can reach a loopback port. AWS clients sign
//! their requests anyway, so the agent verifies the signatures with a key from a private file. The
//! cluster does not know this key.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use conclave_aws::AwsError;
use conclave_aws::sigv4::Signature;
use conclave_crypto::{Key, Secret, SystemEntropy};
use conclave_input::{Input, Limit};
use conclave_proto::v1::AwsRequest;
use hyper::StatusCode;
use hyper::http::request::Parts;
use zeroize::Zeroizing;

use super::port::unix_ms;
use crate::error::CliError;
use crate::files::credentials_file;

/// The id of the agent's key. The agent refuses files with other ids, so that it never takes over
/// a file with credentials for AWS or for the cluster.
pub(crate) const ID: &str = "CONCLAVEAGENTLOCAL00";
const SECRET_CHARS_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a file with credentials", FILE_BYTES_MAX);

pub(crate) struct LocalAccessKey {
    secret: Secret,
}

impl LocalAccessKey {
    /// Reads the key, or generates the key on the first start. Clients therefore keep working
    /// across restarts of the agent.
    pub(crate) fn load_or_create(path: &Path) -> Result<Self, CliError> {
        if !path.exists() {
            let failed = |source| CliError::File { verb: "write", path: path.to_owned(), source };
            create_file(path).map_err(failed)?;
        }
        Ok(Self { secret: read_secret(path)? })
    }

    /// The secret access key, for the environment of `conclave dev`.
    pub(crate) fn expose_secret(&self) -> String {
        String::from_utf8_lossy(self.secret.expose()).into_owned()
    }

    /// Checks that the request is signed with this key, within 15 minutes of the local clock, and
    /// not before the Unix time `valid_from_ms`.
    pub(super) fn verify(
        &self,
        head: &Parts,
        request: &AwsRequest,
        valid_from_ms: u64,
    ) -> Result<(), AwsError> {
        let signature = Signature::parse(head, &request.body)?;
        if !signature.is_valid((signature.access_key_id == ID).then_some(&self.secret)) {
            return Err(AwsError::unrecognized_client());
        }
        signature.check_scope(request, unix_ms())?;
        if signature.date_ms < valid_from_ms {
            // After this status, an SDK retries with a new signature.
            let message = "the request was signed before the agent started; retry";
            let error = AwsError::refusal("KMSInternalException", message);
            return Err(AwsError { status: StatusCode::SERVICE_UNAVAILABLE, ..error });
        }
        Ok(())
    }
}

/// Creates a complete file with a new key and mode 600. If another agent creates the file at the
/// same moment, the first file stays, and both agents use its key.
fn create_file(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let secret = Zeroizing::new(hex::encode(Key::generate(&mut SystemEntropy).expose()));
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(Zeroizing::new(credentials_file(ID, &secret)).as_bytes())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => Err(failed.error),
        _ => File::open(dir)?.sync_all(),
    }
}

/// Checks the opened file and not the path, because another user may swap the file at any time.
fn read_secret(path: &Path) -> Result<Secret, CliError> {
    let failed = |source| CliError::File { verb: "read", path: path.to_owned(), source };
    let refused = |reason| Err(CliError::Usage(format!("{} {reason}", path.display())));
    let file = File::open(path).map_err(failed)?;
    let found = file.metadata().map_err(failed)?;
    if ![0, rustix::process::geteuid().as_raw()].contains(&found.uid()) {
        return refused(
            "belongs to another user, who could use the agent; give the name of a new file",
        );
    }
    if found.mode() & 0o027 != 0 {
        return refused("is open to other users; delete the file, and the agent creates a new key");
    }
    let text = Input::from_reader(path, file).text(FILE)?;
    let value = |name: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    };
    match (value("aws_access_key_id"), value("aws_secret_access_key")) {
        (Some(ID), Some(secret)) if secret.len() >= SECRET_CHARS_MIN => {
            Ok(Secret::copy_from(secret.as_bytes()))
        }
        _ => refused("is not a file of the agent; give the name of a new file"),
    }
}
