//! The messages between `conclave cluster up` and a machine. Each is one line of JSON.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The session's first line. The login scripts of a machine may print other lines before it.
pub(crate) const GREETING: &str = "conclave cluster session ";
/// Follows [`GREETING`], and changes with any of these messages.
pub(crate) const VERSION: &str = "2";
/// Where the packaged agent listens.
pub(crate) const AGENT_ADDRESS: &str = "127.0.0.1:7480";
/// The packaged agent writes the credentials of its callers there.
pub(crate) const AGENT_CREDENTIALS: &str = "/var/lib/conclave-agent/credentials";

/// The response is a `Result<T, String>`, with `T` as named here, or `()`. No `Debug`, because
/// some requests carry secrets.
#[derive(Deserialize, Serialize)]
pub(crate) enum Request {
    /// Returns the Unix time in milliseconds.
    ReadClock,
    /// Returns a [`NodeState`]. `data_dir` is the one in the description.
    ReadNode { name: String, data_dir: PathBuf },
    /// Returns an [`AgentState`].
    ReadAgent,
    /// Listens at an address until [`Request::EndChecks`].
    Listen(SocketAddr),
    /// Opens a connection to `HOST:PORT`.
    Dial(String),
    /// Tests the node's access to a location, and returns whether it has backups. Leaves a file named
    /// `marker` in or above a directory, until [`Request::EndChecks`].
    CheckLocation { location: String, marker: String, is_archive: bool, s3: Option<S3Access> },
    /// Returns whether the file of another machine's [`Request::CheckLocation`] is visible here.
    FindMarker { location: String, marker: String },
    /// Closes the listeners, and deletes the markers.
    EndChecks,
    /// Creates the node's key unless it exists, and returns a certificate request.
    ProvideNodeKey(String),
    /// The same for the agent.
    ProvideAgentKey,
    /// Installs a setup file, and lets the service reach its backups and its archive. `replace` is
    /// the flag of `cluster install`.
    Install { setup: String, replace: bool, s3: Option<S3Access> },
    /// As `cluster set-domain-id`.
    SetDomainId(String),
    /// As `server --check`.
    CheckNode,
    /// Enables the node's service, and starts or restarts it.
    RestartNode,
    /// Stops the node's service.
    StopNode,
    /// Returns false if the location has no backup yet.
    VerifyBackups { location: String, domain_id: String },
    /// Sets the endpoints of the agent, enables it, and starts or restarts it.
    RestartAgent { endpoints: String, first: Option<AgentIdentity> },
}

/// The `AWS_*` variables for a bucket.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct S3Access {
    /// No value has a quote, a backslash or a control character.
    pub(crate) variables: BTreeMap<String, String>,
    /// The contents of the file in `AWS_CA_BUNDLE`.
    pub(crate) ca_bundle: Option<String>,
}

/// What a new agent needs besides its key. The first two are PEM.
#[derive(Deserialize, Serialize)]
pub(crate) struct AgentIdentity {
    pub(crate) certificate: String,
    pub(crate) ca: String,
    pub(crate) domain_id: String,
}

/// The node's files, if they exist, and its service.
#[derive(Deserialize, Serialize)]
pub(crate) struct NodeState {
    pub(crate) config: Option<String>,
    pub(crate) certificate: Option<String>,
    pub(crate) ca: Option<String>,
    /// The line `NAME CODE` of the running process.
    pub(crate) start_code: Option<String>,
    pub(crate) has_data: bool,
    /// Whether the node could start with its certificate, or with one that it has renewed from it.
    pub(crate) can_load_certificate: bool,
    pub(crate) has_s3_access: bool,
    pub(crate) is_enabled: bool,
    pub(crate) is_running: bool,
    /// Whether the process needs a restart to follow its configuration.
    pub(crate) is_stale: bool,
}

/// The agent's files, if they exist, and its service.
#[derive(Deserialize, Serialize)]
pub(crate) struct AgentState {
    pub(crate) certificate: Option<String>,
    pub(crate) ca: Option<String>,
    /// A certificate request for the agent's key.
    pub(crate) request: Option<String>,
    pub(crate) endpoints: Option<String>,
    pub(crate) is_enabled: bool,
    pub(crate) is_running: bool,
}
