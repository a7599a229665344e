//! Gets the approvals of k operators for a change that gives subjects more rights.

use std::path::PathBuf;

use clap::Args;
use conclave_kms::identity::IdentityChange;
use conclave_proto::seal::SignedApproval;
use serde_json::json;

use crate::{
    app::App, commands::operator::approvals::ApprovalArgs, commands::status::caller_account,
    error::CliError, files, output::indented,
};

#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Change nothing, and write the change to this file, for
    /// `conclave operator approve --identity-change`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["share_files", "approvals"])]
    save_change: Option<PathBuf>,
    #[command(flatten)]
    operators: ApprovalArgs,
}

impl ChangeArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.save_change.is_some() || self.operators.is_given()
    }

    pub(crate) fn operators(&self) -> &ApprovalArgs {
        &self.operators
    }

    /// The approvals for the request. `None` if the command only saves the change.
    pub(crate) fn collect_or_save(
        &self,
        app: &App,
        change: &IdentityChange,
    ) -> Result<Option<Vec<SignedApproval>>, CliError> {
        let Some(path) = &self.save_change else {
            if self.operators.has_share_files() {
                // The change has parts from the cluster, which the signers have not typed.
                app.print_warning(&format!(
                    "The shares approve:\n{}",
                    indented(&change.to_string()).trim_end()
                ));
            }
            return self.operators.collect_for(&[change.to_action()]).map(Some);
        };
        files::write_output(
            Some(path),
            format!("{:#}\n", json!(change)).as_bytes(),
            files::PUBLIC,
        )?;
        let path = path.display().to_string();
        app.show(&json!({ "saved_change": path }), |out| {
            writeln!(out, "saved {path}; nothing was changed")?;
            writeln!(out, "Each of k share holders runs `conclave operator approve --identity-change {path} > FILE`.")?;
            writeln!(out, "Then repeat this command with an --approval FILE for each, instead of --save-change.")
        })?;
        Ok(None)
    }
}

/// Binds a change of a role to the caller's account, because accounts can have equal role names.
pub(crate) async fn in_own_account(
    app: &App,
    change: IdentityChange,
) -> Result<IdentityChange, CliError> {
    Ok(match caller_account(app).await?.further_id() {
        Some(id) => change.in_account(id),
        None => change,
    })
}
