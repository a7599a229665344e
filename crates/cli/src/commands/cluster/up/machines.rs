//! The machines of a description, each with its session.

use std::collections::BTreeMap;
use std::path::Path;

use conclave_setup::{Agent, Description, Host, Node, SshTarget, node_config, read_setting};
use serde::de::DeserializeOwned;

use super::connection::Connection;
use crate::commands::cluster::session::messages::{NodeState, Request, S3Access};
use crate::{error::CliError, files};

/// The variables that reach a bucket without a file or a program of this machine.
const S3_VARIABLES: [&str; 9] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_METADATA_ENDPOINT",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_ALLOW_HTTP",
    "AWS_CHECKSUM_ALGORITHM",
];

/// Opens each session at its first use, and keeps it until the command ends.
pub(super) struct Machines<'a> {
    pub(super) description: &'a Description,
    connections: BTreeMap<Host, Connection>,
}

impl<'a> Machines<'a> {
    pub(super) fn new(description: &'a Description) -> Self {
        Self { description, connections: BTreeMap::new() }
    }

    pub(super) async fn connect(
        &mut self,
        target: &SshTarget,
    ) -> Result<&mut Connection, CliError> {
        if !self.connections.contains_key(&target.host) {
            self.connections.insert(target.host.clone(), Connection::open(target).await?);
        }
        Ok(self.connections.get_mut(&target.host).expect("inserted above"))
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &mut self,
        target: &SshTarget,
        request: &Request,
    ) -> Result<T, CliError> {
        self.connect(target).await?.call(request).await
    }

    /// The nodes with a session, which excludes the removed ones.
    pub(super) fn connected_nodes(&self) -> Vec<&'a Node> {
        let nodes = self.description.nodes.iter();
        nodes.filter(|node| self.connections.contains_key(&node.ssh.host)).collect()
    }

    /// The node that a step names.
    pub(super) fn node(&self, name: &str) -> &'a Node {
        let found = self.description.nodes.iter().find(|node| node.name.as_ref() == name);
        found.expect("a step names only nodes of the description")
    }

    /// The agent of a client, with the login of the node on the same machine if there is one.
    pub(super) fn agent_target(&self, client: &str) -> Option<&'a SshTarget> {
        let Description { agents, nodes, .. } = self.description;
        let Agent { ssh, .. } = agents.iter().find(|agent| agent.client.as_ref() == client)?;
        Some(nodes.iter().find(|node| node.address == ssh.host).map_or(ssh, |node| &node.ssh))
    }

    /// A setting of the node according to the description.
    pub(super) fn setting(&self, node: &Node, name: &str) -> Option<String> {
        read_setting(&node_config(self.description, node), name)
    }

    pub(super) async fn read_node(&mut self, node: &Node) -> Result<NodeState, CliError> {
        let data_dir = self.setting(node, "data_dir").unwrap_or_default().into();
        self.call(&node.ssh, &Request::ReadNode { name: node.name.to_string(), data_dir }).await
    }

    /// This shell's access to the node's bucket. `None` if the node needs none, or keeps its own.
    pub(super) fn s3_access_for(
        &self,
        node: &Node,
        state: &NodeState,
    ) -> Result<Option<S3Access>, CliError> {
        let uses_bucket = |config: &str| {
            let locations =
                ["backup.to", "audit.archive_to"].map(|name| read_setting(config, name));
            locations.iter().flatten().any(|location| location.starts_with("s3://"))
        };
        let is_working = state.has_s3_access || state.config.as_deref().is_some_and(uses_bucket);
        if !uses_bucket(&node_config(self.description, node)) || (state.has_data && is_working) {
            return Ok(None);
        }
        match read_s3_access()? {
            None if !state.has_s3_access => Err(CliError::Usage(format!(
                "{} needs credentials for its bucket; export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and pass them through sudo with -E (reference/s3.md)",
                node.name
            ))),
            access => Ok(access),
        }
    }
}

/// `None` without credentials.
pub(super) fn read_s3_access() -> Result<Option<S3Access>, CliError> {
    let read = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if read("AWS_ACCESS_KEY_ID").or_else(|| read("AWS_METADATA_ENDPOINT")).is_none() {
        return Ok(None);
    }
    if read("AWS_SESSION_TOKEN").is_some() {
        return Err(CliError::Usage(
            "the nodes would keep your temporary AWS credentials, and make no backups once they expire; unset AWS_SESSION_TOKEN, and export an access key for the nodes (reference/s3.md)".to_owned(),
        ));
    }
    let mut variables = BTreeMap::new();
    for name in S3_VARIABLES {
        let Some(value) = read(name) else { continue };
        if value.contains(|it: char| it.is_control() || "\"'\\$`".contains(it)) {
            return Err(CliError::Usage(format!(
                "{name} has a quote, a backslash, a dollar sign or a line break; choose another value"
            )));
        }
        variables.insert(name.to_owned(), value);
    }
    let bundle = read("AWS_CA_BUNDLE").map(|path| files::read_pem_text(Path::new(&path)));
    Ok(Some(S3Access { variables, ca_bundle: bundle.transpose()?.map(|pem| pem.to_string()) }))
}
