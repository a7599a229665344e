//! The file with a new node's join token, read once at startup.
//!
//! A join token lets a node join the cluster without a person at the machine. The node's keys
//! derive from the token, and the file carries the operators' signed approvals for these keys.

use std::fs::File;
use std::io;
use std::path::Path;

use conclave_input::{Input, Limit};
use conclave_proto::seal::SignedApproval;
use conclave_seal::JoinToken;
use conclave_seal::join_token::FILE_LEN_MAX;
use zeroize::Zeroizing;

use crate::node::start_error::StartError;

/// The types of tmpfs, ramfs and pipes, from statfs(2).
const MEMORY_FILE_SYSTEMS: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x5049_5045];

/// A join token with the approvals of its operators.
pub(crate) struct JoinTokenFile {
    pub(crate) token: JoinToken,
    pub(crate) approvals: Vec<SignedApproval>,
}

impl JoinTokenFile {
    /// Reads the file of a join token for the node `name`.
    pub(crate) fn read(path: &Path, name: &str) -> Result<Self, StartError> {
        let unusable = |reason: String| StartError::JoinToken { path: path.to_owned(), reason };
        let text = read_from_memory(path).map_err(|error| unusable(error.to_string()))?;
        let (token, approvals) =
            JoinToken::parse(&text).map_err(|error| unusable(error.to_string()))?;
        match token.name == name {
            true => Ok(Self { token, approvals }),
            false => Err(unusable(format!("it is for {}, and this node is {name}", token.name))),
        }
    }
}

/// Reads a file from a tmpfs, ramfs or pipe. A join token together with the node's TLS key yields
/// the root key, so the token must never be on a disk or in a backup.
fn read_from_memory(path: &Path) -> io::Result<Zeroizing<String>> {
    let file = File::open(path)?;
    if !MEMORY_FILE_SYSTEMS.contains(&(rustix::fs::fstatfs(&file)?.f_type as u32)) {
        return Err(io::Error::other(
            "the file is on a disk, where an attacker could find it; make a new token, and provide the token on a tmpfs such as /run, as a Kubernetes secret or through a pipe. The old token ends when the node joins",
        ));
    }
    let limit = Limit::new("a join token with its approvals", FILE_LEN_MAX);
    Input::from_reader(path, file).text(limit).map_err(io::Error::other)
}
