//! The warning of a restore or a recovery whose old group is alive.

use std::io::{self, IsTerminal};
use std::path::Path;

use conclave_server::recovery::{RecoveryOptions, SourceSummary, find_serving_members};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::app::App;
use crate::error::CliError;
use crate::output::printable;

/// The names of the old members that still have a quorum.
pub(crate) struct ServingMembers(Vec<String>);

impl ServingMembers {
    pub(crate) async fn find(
        app: &App,
        config: &Path,
        source: &SourceSummary,
        shares: &[Zeroizing<String>],
        options: &RecoveryOptions,
    ) -> Result<Self, CliError> {
        let asking = find_serving_members(config, source, shares, options);
        Ok(Self(app.wait("asking the old members", asking).await?))
    }

    /// A person who has given `--yes` did not know of them. A script goes ahead.
    pub(crate) fn needs_prompt(&self, has_yes: bool) -> bool {
        !has_yes || !self.0.is_empty() && io::stdin().is_terminal()
    }

    pub(crate) fn to_text(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| {
            format!(
                "WARNING: The old cluster still serves, at {}. This node would become a second history. \
                 Its backups would supersede the cluster's in any repository that both write to, and \
                 the old nodes wipe their keys if they reach it at a member's address. To rehearse, use \
                 `conclave drill restore`. To get one key back, use `conclave backup import-keys --key`.",
                printable(&self.0.join(", "))
            )
        })
    }

    pub(crate) fn to_json(&self) -> Value {
        json!(self.0)
    }
}
