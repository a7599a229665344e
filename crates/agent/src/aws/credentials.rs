//! The access key between the agent and the clients of its port.
//!
//! Every local user, and every page in a local browser, can reach a loopback port. AWS clients sign
//! their requests anyway, so the agent verifies the signatures with a key from a private file. The
//! cluster does not know this key.

#![expect(
    clippy::disallowed_methods,
    reason = "hands the agent's local access key to `conclave dev`"
)]

use std::path::{Path, PathBuf};

use conclave_aws::AwsError;
use conclave_aws::sigv4::{ScopedKey, Signature};
use conclave_crypto::Secret;
use conclave_input::Limit;
use conclave_input::time::now_ms;
use conclave_proto::Exception;
use conclave_proto::v1::AwsRequest;
use hyper::StatusCode;
use hyper::http::request::Parts;
use parking_lot::RwLock;

use crate::error::SetupError;
use crate::followed_file::FileRole;
use crate::private_file::{self, PrivateFile};

/// The id of the agent's key. The agent refuses files with other ids, so that it never takes over
/// a file with credentials for AWS or for the cluster.
pub const ID: &str = "CONCLAVEAGENTLOCAL00";
const SECRET_CHARS_MIN: usize = 32;
/// Enough for KMS and STS in several regions.
const SCOPED_KEYS_MAX: usize = 16;
const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a file with credentials", FILE_BYTES_MAX);

/// The key outlives its file, which an operator may have moved to the application.
pub(super) const CREDENTIALS: PrivateFile<LocalAccessKey> = PrivateFile {
    role: FileRole {
        protocol: "aws",
        without: "refusing all requests",
        kept_as: Some("access key"),
        inspect: |_| None,
    },
    render: |secret| credentials_file(ID, secret),
    load: LocalAccessKey::load,
};

/// The key that signs the requests to the port.
pub struct LocalAccessKey {
    secret: Secret,
    /// The keys of the latest valid signatures, oldest first.
    scoped_keys: RwLock<Vec<ScopedKey>>,
}

impl LocalAccessKey {
    /// Reads the key, or generates the key on the first start. Clients therefore keep working
    /// across restarts of the agent.
    pub fn load_or_create(path: &Path) -> Result<Self, SetupError> {
        private_file::create_if_missing(path, CREDENTIALS.render)?;
        Self::load(path)
    }

    /// The problems that a start would warn of.
    pub async fn check(path: PathBuf) -> Vec<String> {
        CREDENTIALS.check(path).await
    }

    fn load(path: &Path) -> Result<Self, SetupError> {
        Ok(Self { secret: read_secret(path)?, scoped_keys: RwLock::default() })
    }

    /// The secret access key, for the environment of `conclave dev`.
    pub fn expose_secret(&self) -> String {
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
        // The id is the same for every agent, so this refusal reveals nothing.
        if signature.access_key_id != ID {
            let message = "The access key is not the agent's. Use the agent's credentials file, and unset AWS_ACCESS_KEY_ID and AWS_PROFILE, which override it";
            return Err(AwsError {
                message: message.to_owned(),
                ..AwsError::unrecognized_client()
            });
        }
        if !self.has_signed(&signature) {
            return Err(AwsError::unrecognized_client());
        }
        signature.check_scope(request, now_ms())?;
        if signature.date_ms < valid_from_ms {
            // After this status, an SDK retries with a new signature.
            let message = "the request was signed before the agent started; retry";
            let error = AwsError::refusal(Exception::Unspecified.name(), message);
            return Err(AwsError { status: StatusCode::SERVICE_UNAVAILABLE, ..error });
        }
        Ok(())
    }

    /// Only a valid signature adds a key, so a caller without the secret evicts none.
    fn has_signed(&self, signature: &Signature<'_>) -> bool {
        if let Some(key) = self.scoped_keys.read().iter().find(|key| key.covers(signature)) {
            return key.has_signed(signature);
        }
        let key = ScopedKey::derive(&self.secret, signature);
        if !key.has_signed(signature) {
            return false;
        }
        let mut keys = self.scoped_keys.write();
        if keys.len() == SCOPED_KEYS_MAX {
            keys.remove(0);
        }
        keys.push(key);
        true
    }
}

/// The text of an AWS credentials file with one profile.
pub fn credentials_file(id: &str, secret: &str) -> String {
    format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n")
}

fn read_secret(path: &Path) -> Result<Secret, SetupError> {
    let refused = |reason| Err(SetupError::Invalid(format!("{} {reason}", path.display())));
    let text = private_file::read(path, FILE)?;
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

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use conclave_aws::sigv4::Signer;

    use super::*;

    #[test]
    fn a_kept_key_admits_only_the_holders_of_the_secret() {
        let secret = Secret::copy_from(b"right");
        let key = LocalAccessKey { secret, scoped_keys: RwLock::default() };
        let admits = |secret: &[u8], region: &str| {
            let request = hyper::Request::post("/").header("host", "agent").body(()).unwrap();
            let (mut head, ()) = request.into_parts();
            let secret = Secret::copy_from(secret);
            let signer = Signer { access_key_id: ID, secret: &secret, region, service: "kms" };
            signer.sign(&mut head, b"", SystemTime::now()).unwrap();
            key.verify(&head, &AwsRequest::default(), 0).is_ok()
        };
        for number in 0..2 * SCOPED_KEYS_MAX {
            let region = format!("r{number}");
            let admitted = [b"wrong", b"right", b"wrong", b"right"].map(|it| admits(it, &region));
            assert_eq!(admitted, [false, true, false, true]);
        }
        assert_eq!(key.scoped_keys.read().len(), SCOPED_KEYS_MAX);
    }
}
