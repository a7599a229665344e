//! Clusters with regions, certificates of other regions, and a second init with these certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::{Cluster, conclave, json, run};

/// Starts a node for each item of `regions`, such as `a,a,b`, with the goal `survive`. Only these
/// regions are allowed. `flags` go to `conclave dev`.
pub fn start(regions: &str, survive: &str, flags: &[&str]) -> Cluster {
    let flags = [&["--regions", regions, "--survive", survive], flags].concat();
    Cluster::start_with(regions.split(',').count(), &flags)
}

impl Cluster {
    /// Replaces the certificate of a stopped node. An empty `region` stands for none.
    pub fn issue_in(&self, id: &str, region: &str) {
        let out = tempfile::tempdir_in(self.dir.path()).unwrap();
        let mut issue = conclave();
        issue.args(["pki", "issue", "node", id, "--host", "127.0.0.1", "--days", "1"]);
        issue.args((!region.is_empty()).then(|| format!("--region={region}")));
        run(issue.arg("--dir").arg(self.pki()).arg("--out").arg(out.path()));
        let config = &self.node(id).config;
        let is_spare = config.with_file_name(format!("{id}.pem")).exists();
        for suffix in ["pem", "key"] {
            let to = format!("{}.{suffix}", if is_spare { id } else { "node" });
            fs::rename(out.path().join(format!("{id}.{suffix}")), config.with_file_name(to))
                .unwrap();
        }
    }

    /// Restarts a node, sealed, with a certificate of `region`.
    pub fn restart_in(&mut self, id: &str, region: &str) {
        self.terminate(id);
        self.issue_in(id, region);
        self.restart(id);
    }

    /// Restarts the nodes with empty data directories, each in its item of `regions`.
    pub fn empty_in(&mut self, regions: &[&str]) {
        self.env.remove("CONCLAVE_DOMAIN");
        self.env.remove("CONCLAVE_AUDIT_KEY");
        for (node, region) in self.nodes.clone().iter().zip(regions) {
            self.kill(&node.id);
            fs::remove_dir_all(&node.data_dir).unwrap();
            let config = fs::read_to_string(&node.config).unwrap();
            let kept: Vec<&str> = config.lines().filter(|it| !it.starts_with("domain")).collect();
            fs::write(&node.config, kept.join("\n")).unwrap();
            self.issue_in(&node.id, region);
            self.restart(&node.id);
        }
    }

    /// Initializes empty nodes with more `flags`, and gives the client all roles again.
    pub fn init_again(&mut self, flags: &[&str]) -> Result<Value, String> {
        let shares = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let mut init = self.command("operator init --shares 3-of-5", &[]);
        init.args(self.nodes.iter().map(|node| format!("--member={}={}", node.id, node.peer)));
        let created = json(init.args(flags).arg("--shares-out").arg(&shares))?;
        self.operator_shares = shares;
        for (name, field) in
            [("CONCLAVE_DOMAIN", "domain_id"), ("CONCLAVE_AUDIT_KEY", "audit_verifier_key")]
        {
            self.env.insert(name.to_owned(), created[field].as_str().unwrap().to_owned());
        }
        // Nobody can change their own roles.
        run(&mut self.command("principal create operator --role operator", &[]));
        let roles = ["operator", "key-administrator", "key-user", "auditor"];
        let mut set_roles = self.cli_as("operator");
        set_roles.args(["principal", "set-roles", "dev"]);
        run(set_roles.args(roles.map(|role| format!("--role={role}"))));
        Ok(created)
    }

    /// Takes over the CA in the folder `pki`. [`Self::empty_in`] then issues the nodes' certificates.
    pub fn adopt_ca(&self, pki: &Path) {
        for file in ["ca.pem", "ca.key"] {
            fs::copy(pki.join(file), self.pki().join(file)).unwrap();
        }
        for node in &self.nodes {
            fs::copy(pki.join("ca.pem"), node.config.with_file_name("ca.pem")).unwrap();
        }
        for client in ["dev", "operator", "auditor"] {
            for suffix in ["pem", "key"] {
                fs::remove_file(self.pki().join(format!("{client}.{suffix}"))).unwrap();
            }
            let mut issue = conclave();
            issue.args(["pki", "issue", "client", client, "--days", "1", "--dir"]);
            run(issue.arg(self.pki()).arg("--out").arg(self.pki()));
        }
    }

    /// Replaces the operator shares. Returns the folder of the old shares, and the old domain id.
    pub fn deal_operator_shares(&mut self) -> (PathBuf, String) {
        let shares = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let mut deal = self.command("operator deal", &[1, 2, 3]);
        let dealt = json(deal.arg("--shares-out").arg(&shares)).unwrap();
        self.use_operator_shares((shares, dealt["domain_id"].as_str().unwrap().to_owned()))
    }

    /// Switches to the shares in a folder, and to their domain id. Returns the former pair.
    pub fn use_operator_shares(&mut self, (shares, id): (PathBuf, String)) -> (PathBuf, String) {
        let id = self.env.insert("CONCLAVE_DOMAIN".to_owned(), id).unwrap();
        (std::mem::replace(&mut self.operator_shares, shares), id)
    }

    /// The command `line` with JSON output, approved by the numbered operator shares.
    pub fn command(&self, line: &str, shares: &[usize]) -> Command {
        let mut command = self.cli();
        command.args(["--output", "json"]).args(line.split(' '));
        for share in shares {
            command.arg("--share-file").arg(self.share_file(*share));
        }
        command
    }
}
