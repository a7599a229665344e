//! The root key of the CA in a safe. The key is on a disk only while it signs, so each signature goes through this file.

use std::fs;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::cluster::topology::{HOME, REGIONS};
use crate::system::output;

pub(super) struct RootKey {
    pem: String,
    /// The names in the certificates that the key has signed since it went into the safe.
    pub(super) signed: Vec<String>,
}

impl RootKey {
    /// Lets the root sign an issuing CA for clients and nodes, and then takes the key away.
    pub(super) fn delegate(cluster: &mut Cluster) -> Result<Self> {
        output(&mut cluster.command("certificate ca request"))?;
        output(&mut cluster.command("pki sign-ca --request issuing-ca.csr --dir . --nodes"))?;
        let terms = "--client-lifetime 7d --node-lifetime 7d --enrolment two-person";
        let enable = format!("certificate ca enable --in issuing-ca.pem {terms}");
        output(&mut cluster.approved_command(&enable))?;
        Ok(Self { pem: cluster.take_ca_key()?, signed: Vec::new() })
    }

    /// Gives a node of the home region a new key and a new certificate.
    pub(super) fn certify(&mut self, cluster: &Cluster, node: usize) -> Result<()> {
        let dir = cluster.dir();
        let node = &cluster.nodes[node];
        let name = &node.name;
        output(&mut cluster.command(&format!("pki request {name} --dir new")))?;

        let safe = tempfile::tempdir()?;
        fs::copy(dir.join("ca.pem"), safe.path().join("ca.pem"))?;
        conclave_pki::write_private(&safe.path().join("ca.key"), self.pem.as_bytes())?;
        let mut issue = cluster.command(&format!(
            "pki issue node {name} --request new/{name}.csr --region {} --days 20 --out new",
            REGIONS[HOME]
        ));
        issue.args(node.hosts.iter().map(|host| format!("--host={host}")));
        output(issue.arg("--dir").arg(safe.path()))?;
        self.signed.push(name.clone());

        for file in ["key", "pem"].map(|kind| format!("{name}.{kind}")) {
            fs::rename(dir.join("new").join(&file), dir.join(&file))?;
        }
        Ok(fs::remove_dir_all(dir.join("new"))?)
    }
}
