//! The access key between the agent and the clients of its port.
//!
//! Every local user, and every page in a local browser, can reach a loopback port. AWS clients sign
//! their requests anyway, so the agent verifies the signatures with a key from a private file. The
//! cluster does not know this key.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use conclave_aws::AwsError;
use conclave_aws::sigv4::Signature;
use conclave_crypto::{Key, Secret, SystemEntropy};
use conclave_proto::v1::AwsRequest;
use hyper::StatusCode;
use hyper::http::request::Parts;
use zeroize::Zeroizing;

use crate::error::CliError;
use crate::files::{self, credentials_file};

/// The id of the agent's key. The agent refuses files with other ids, so that it never takes over
/// a file with credentials for AWS or for the cluster.
pub(crate) const ID: &str = "CONCLAVEAGENTLOCAL00";
const SECRET_CHARS_MIN: usize = 32;
const FILE_BYTES_MAX: u64 = 4096;

pub(crate) struct LocalAccessKey {
    secret: Secret,
    /// The Unix time of the oldest valid signature.
    valid_from_ms: u64,
}

impl LocalAccessKey {
    /// Reads the key, or generates the key on the first start. Clients therefore keep working
    /// across restarts of the agent.
    ///
    /// Call this function after binding the port. Another user may have had the port, and may have
    /// recorded signed requests. So the function waits for the next second, and only signatures
    /// from that second on are valid.
    pub(crate) async fn activate(path: &Path) -> Result<Self, CliError> {
        if !path.exists() {
            let secret = hex::encode(Key::generate(&mut SystemEntropy).expose());
            files::write_output(
                Some(path),
                credentials_file(ID, &secret).as_bytes(),
                files::SECRET,
            )?;
        }
        let secret = read_secret(path)?;
        let now_ms = unix_ms();
        let valid_from_ms = (now_ms + 1).next_multiple_of(1000);
        tokio::time::sleep(Duration::from_millis(valid_from_ms - now_ms)).await;
        Ok(Self { secret, valid_from_ms })
    }

    /// The secret access key, for the environment of `conclave dev`.
    pub(crate) fn expose_secret(&self) -> String {
        String::from_utf8_lossy(self.secret.expose()).into_owned()
    }

    /// Checks that the request is signed with this key, within 15 minutes of the local clock.
    pub(super) fn verify(&self, head: &Parts, request: &AwsRequest) -> Result<(), AwsError> {
        let signature = Signature::parse(head, &request.body)?;
        if !signature.is_valid((signature.access_key_id == ID).then_some(&self.secret)) {
            return Err(AwsError::unrecognized_client());
        }
        signature.check_scope(request, unix_ms())?;
        if signature.date_ms < self.valid_from_ms {
            // After this status, an SDK retries with a new signature.
            let message = "the request was signed before the agent started; retry";
            let error = AwsError::refusal("KMSInternalException", message);
            return Err(AwsError { status: StatusCode::SERVICE_UNAVAILABLE, ..error });
        }
        Ok(())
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
    let text = Zeroizing::new(io::read_to_string(file.take(FILE_BYTES_MAX)).map_err(failed)?);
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

fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or_default()
}
