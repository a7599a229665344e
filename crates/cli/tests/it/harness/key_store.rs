//! The SoftHSM token that all nodes of `conclave dev --key-store` share.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_hsm_faults::CONTROL_VARIABLE;
use conclave_hsm_faults::control::Control;
use conclave_hsm_faults::softhsm::{self, SoftHsm};

use super::{Cluster, conclave, run};

const CONFIGURATION: &str = "SOFTHSM2_CONF";

/// The token of the store `main`.
pub struct DevStore {
    dir: PathBuf,
}

impl DevStore {
    pub fn of(cluster: &Cluster) -> Self {
        Self { dir: cluster.dir.path().join("key-store") }
    }

    pub fn exists(&self) -> bool {
        self.dir.exists()
    }

    pub fn tokens(&self) -> SoftHsm {
        SoftHsm::open(&self.dir)
    }

    pub fn create_secret(&self, label: &str) {
        let mut create = conclave();
        create.args(["hsm", "create-key", "--token-label", "key-store", "--label", label]);
        create.arg("--module").arg(softhsm::module()).arg("--pin-file").arg(self.dir.join("pin"));
        run(create.env(CONFIGURATION, self.tokens().configuration()));
    }

    /// Gives a node a clone of the token from its next start on, and destroys the original.
    pub fn replace_with_clone(&self, cluster: &mut Cluster, id: &str) {
        let dir = self.dir.with_file_name("cloned-key-store");
        fs::create_dir(&dir).unwrap();
        let clone = SoftHsm::create(&dir).configuration().display().to_string();
        run(Command::new("cp").arg("-a").arg(self.dir.join("tokens")).arg(&dir));
        fs::remove_dir_all(self.dir.join("tokens")).unwrap();
        cluster.node_mut(id).env.insert(CONFIGURATION.to_owned(), clone);
    }

    /// Puts the fault-injecting module in front of the token, from each node's next start on.
    pub fn make_faulty(&self, cluster: &mut Cluster) -> Control {
        let control = Control::new(&self.dir.join("faults"));
        let real = softhsm::module().display().to_string();
        let faulty = conclave_hsm_faults::module_path().display().to_string();
        for node in &mut cluster.nodes {
            node.env.insert(CONTROL_VARIABLE.to_owned(), control.path().display().to_string());
            let text = fs::read_to_string(&node.config).unwrap();
            assert!(text.contains(&real), "{} has no token: {text}", node.id);
            fs::write(&node.config, text.replace(&real, &faulty)).unwrap();
        }
        control
    }
}
