//! SoftHSM tokens for nodes, and a PKCS#11 module with injectable faults.
//!
//! `conclave dev --seal pkcs11` keeps a node's HSM token in `DIR/<node>/hsm`. The path is in
//! [`NodeInfo::env`], so the token survives [`Cluster::restart`].

use std::path::PathBuf;
use std::process::Command;

use conclave_crypto::SystemEntropy;
use conclave_hsm_faults::CONTROL_VARIABLE;
use conclave_hsm_faults::control::Control;
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use conclave_seal::FileKey;

use super::{Cluster, NodeInfo};

impl Cluster {
    /// Starts a cluster with an HSM token per node.
    pub fn start_with_hsms(nodes: usize) -> Self {
        Self::start_with(nodes, &["--seal", "pkcs11"])
    }

    pub fn has_hsms(&self) -> bool {
        self.hsm_dir("n1").exists()
    }

    /// Waits until these nodes are open. Nodes with HSMs or key files get no operator shares.
    pub fn open_all(&self, ids: &[&str]) {
        match self.has_hsms() || self.key_file("n1").symlink_metadata().is_ok() {
            true => ids.iter().for_each(|id| self.wait_state(id, "open")),
            false => self.unseal_all(ids),
        }
    }

    /// Starts an empty node with the same kind of seal as the members.
    pub fn add_similar_node(&mut self, id: &str) {
        match self.has_hsms() {
            true => self.add_spare_node_with_hsm(id),
            false => self.add_spare_node(id),
        }
    }

    /// The SoftHSM of a node, for removing and reinserting the token.
    pub fn tokens(&self, id: &str) -> SoftHsm {
        SoftHsm::open(&self.hsm_dir(id))
    }

    /// Puts the fault-injecting module in front of the node's HSM, from the next start on. No fault
    /// is active before [`Control::set`].
    pub fn make_hsm_faulty(&mut self, id: &str) -> Control {
        let control = Control::new(&self.hsm_dir(id).join("faults"));
        let node = self.node_mut(id);
        node.env.insert(CONTROL_VARIABLE.to_owned(), control.path().display().to_string());
        let text = std::fs::read_to_string(&node.config).unwrap();
        let real = format!("module = {:?}", softhsm::module());
        assert!(text.contains(&real), "{id} has no token: {text}");
        let faulty = format!("module = {:?}", conclave_hsm_faults::module_path());
        std::fs::write(&node.config, text.replace(&real, &faulty)).unwrap();
        control
    }

    /// Creates an HSM token and makes the token the node's seal, from the next start on.
    pub fn attach_hsm(&mut self, id: &str) {
        let dir = self.hsm_dir(id);
        attach_hsm(self.node_mut(id), dir);
    }

    /// Like [`Cluster::add_spare_node`], with an HSM.
    pub fn add_spare_node_with_hsm(&mut self, id: &str) {
        let node = super::spare_node(&self.pki(), &self.dir.path().join(id), id);
        self.nodes.push(node);
        self.attach_hsm(id);
        self.restart(id);
    }

    /// The default place of a node's key for the seal `file`.
    pub fn key_file(&self, id: &str) -> PathBuf {
        self.node(id).config.with_file_name("seal.key")
    }

    /// Writes a new key to [`Cluster::key_file`].
    pub fn write_key_file(&self, id: &str) {
        let path = self.key_file(id);
        let _ = std::fs::remove_file(&path);
        let key = FileKey::generate(&mut SystemEntropy).to_text();
        conclave_pki::write_private(&path, key.as_bytes()).unwrap();
    }

    /// Changes `[seal] type` for the node's next start.
    pub fn set_seal(&self, id: &str, from: &str, to: &str) {
        let config = &self.node(id).config;
        let text = std::fs::read_to_string(config).unwrap();
        let (from, to) = (format!("type = {from:?}"), format!("type = {to:?}"));
        assert!(text.contains(&from), "{text}");
        std::fs::write(config, text.replace(&from, &to)).unwrap();
    }

    /// `operator change-seal`, approved by the numbered operators.
    pub fn change_seal_command(&self, id: &str, seal: &str, operators: &[usize]) -> Command {
        let shares: Vec<_> = operators.iter().map(|number| self.share_file(*number)).collect();
        self.approved(&["operator", "change-seal", id, "--to", seal], &shares)
    }

    fn hsm_dir(&self, id: &str) -> PathBuf {
        self.dir.path().join(id).join("hsm")
    }
}

/// Creates an HSM token in `dir` and adds the token to the node's configuration.
pub fn attach_hsm(node: &mut NodeInfo, dir: PathBuf) {
    use std::os::unix::fs::PermissionsExt;

    let pin = "8765-4321";
    std::fs::create_dir_all(&dir).unwrap();
    let tokens = SoftHsm::create(&dir);
    tokens.add_token(&node.id, pin);
    let pin_file = dir.join("pin");
    std::fs::write(&pin_file, pin).unwrap();
    std::fs::set_permissions(&pin_file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let configuration = tokens.configuration().display().to_string();
    node.env.insert("SOFTHSM2_CONF".to_owned(), configuration);
    let mut text = std::fs::read_to_string(&node.config).unwrap();
    assert!(!text.contains("[seal"), "{} has a seal already: {text}", node.id);
    text.push_str(&format!(
        "\n[seal]\ntype = \"pkcs11\"\n\n[seal.pkcs11]\nmodule = {:?}\ntoken_label = {:?}\npin_file = {pin_file:?}\n",
        softhsm::module(),
        node.id,
    ));
    std::fs::write(&node.config, text).unwrap();
}
