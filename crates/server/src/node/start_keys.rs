//! The start keys of the process, and the file that shows their code to operators.

use std::sync::Arc;

use conclave_crypto::SystemEntropy;
use conclave_neighbour::Neighbour;
use tracing::{info, warn};

use crate::data_dir::error::DataDirError;
use crate::data_dir::files::put_start_code;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::{Node, StartKeys};

impl Node {
    /// The current start keys. `conclave operator seal` replaces the keys.
    pub(crate) fn start_keys(&self) -> Arc<StartKeys> {
        self.start_keys.read().clone()
    }

    /// Wipes all keys, and keeps the node sealed until an operator acts. New start keys prevent a
    /// replay of recorded operator shares; call [`Self::publish_start_code`] next.
    pub(crate) fn wipe_by_operator(&self, hosted: &HostedDomain) {
        // Replace the start keys first, so a running recovery notices the wipe.
        self.replace_start_keys();
        hosted.wipe_by_operator();
        *self.membership.pending_init.lock() = None;
        *self.membership.pending_operators.lock() = None;
    }

    /// Replaces the start keys, which invalidates all earlier messages to this process.
    pub(crate) async fn renew_start_keys(self: &Arc<Self>) {
        self.replace_start_keys();
        self.publish_start_code().await;
    }

    /// Writes the current code to its file, and reports a failure.
    pub(crate) async fn publish_start_code(self: &Arc<Self>) {
        let node = Arc::clone(self);
        let file = Neighbour::at("the start code file", &self.config.start_code_file);
        let written = file.call(move || node.write_start_code().map_err(|it| it.to_string())).await;
        let failure = written.unwrap_or_else(|hanging| Err(hanging.to_string())).err();
        if let Some(error) = &failure {
            warn!(%error, "cannot write the start code, so operators cannot unseal this node; repair the file, and restart the node");
        }
        self.findings.set(FindingKind::JobFailing, "start code file", failure);
    }

    pub(super) fn write_start_code(&self) -> Result<(), DataDirError> {
        let file = &self.config.start_code_file;
        let start_keys = self.start_keys();
        if start_keys.is_from_join_token {
            return put_start_code(file, &self.name, None);
        }
        // The log must not be a source of start codes, because the log also quotes other machines.
        info!(
            ?file,
            "to add or unseal this node, take the start code from this file, never from a log"
        );
        put_start_code(file, &self.name, Some(&start_keys.code))
    }

    fn replace_start_keys(&self) {
        let keys = Arc::new(StartKeys::generate(&self.enrolment.public(), &mut SystemEntropy));
        *self.start_keys.write() = keys;
    }
}
