//! Runs the batch of a request.

use std::sync::Arc;

use conclave_input::time::now_ms;
use zeroize::Zeroizing;

use super::operations::{self, Context, RecentSearches};
use super::parent::Parent;
use super::wire::codes::Operation;
use super::wire::{Failure, Item, Reason, Request, Response, Version};
use crate::cluster::Cluster;

/// Answers KMIP requests with the stored keys of one parent.
pub struct Engine {
    parent: Parent,
    searches: RecentSearches,
    ignores_credentials: bool,
}

/// The outcome of a request.
pub struct Reply {
    /// The response in TTLV. It may hold keys.
    pub bytes: Zeroizing<Vec<u8>>,
    /// A line for the log about each failure, without values.
    pub failures: Vec<String>,
}

impl Engine {
    /// `parent` is the id, the ARN or an alias of a symmetric key.
    pub fn new(cluster: Arc<dyn Cluster>, parent: String) -> Self {
        Self {
            parent: Parent::new(cluster, parent),
            searches: RecentSearches::default(),
            ignores_credentials: false,
        }
    }

    /// Whether to serve requests with a password or a device's credential, which nobody checks.
    #[must_use]
    pub fn ignoring_credentials(self, ignores_credentials: bool) -> Self {
        Self { ignores_credentials, ..self }
    }

    /// Why the parent cannot be used now, if so. The first success also fixes the key of an alias.
    pub async fn check_parent(&self) -> Option<String> {
        self.parent.check().await
    }

    /// A warning, if an alias names the parent.
    pub fn alias_warning(&self) -> Option<String> {
        self.parent.alias_warning()
    }

    /// Answers any bytes with a response, in the version of the request if it has one.
    pub async fn execute(&self, request: &[u8]) -> Reply {
        // Every client can read the oldest version.
        let message = match Request::decode(request) {
            Ok(message) => message,
            Err(failure) => return refuse(Version::V1_0, &failure),
        };
        match Request::version(&message) {
            Ok(Some(version)) => self.run_batch(&message, version).await,
            Ok(None) => {
                let advice = "the agent speaks KMIP 1.0 to 1.4; set the client to one of these";
                refuse(Version::V1_4, &Reason::InvalidMessage.because(advice))
            }
            Err(failure) => refuse(Version::V1_0, &failure),
        }
    }

    async fn run_batch(&self, message: &Item, version: Version) -> Reply {
        let request = match Request::parse(message, self.ignores_credentials) {
            Ok(request) => request,
            Err(failure) => return refuse(version, &failure),
        };
        let now = now_secs();
        let mut response = Response::new(version, now, &request);
        let mut context = Context::new(&self.parent, &self.searches, version, now);
        for item in &request.items {
            context.payload_bytes_max = response.payload_bytes_max();
            let result = operations::run(&mut context, item).await;
            let must_stop = result.is_err() && !request.continues_after_failure;
            if let Err(failure) = &result {
                context.failures.push(match Operation::from_code(item.operation_code) {
                    Some(operation) => format!("{operation:?} failed with {failure}"),
                    None => format!("an operation failed with {failure}"),
                });
            }
            response.push(item, result);
            if must_stop {
                break;
            }
        }
        Reply { bytes: response.encode(), failures: context.failures }
    }
}

fn refuse(version: Version, failure: &Failure) -> Reply {
    let bytes = Response::refuse(version, now_secs(), failure).encode();
    Reply { bytes, failures: vec![format!("a request failed with {failure}")] }
}

pub(super) fn now_secs() -> i64 {
    (now_ms() / 1000).cast_signed()
}
