//! Says which accounts a listing leaves out, so that "hidden from you" never reads as "none".

use std::io::{self, Write};

use conclave_analysis::account::CallerAccount;
use conclave_proto::RefusalCause;
use serde_json::{Value, json};

use super::status::caller_account;
use crate::{app::App, error::CliError, output::printable};

/// Adds to a "does not exist" that it holds only within the caller's account, if there are others.
pub(crate) async fn limit_absence(app: &App, error: CliError) -> CliError {
    let CliError::Client(refusal) = &error else { return error };
    let hint = match refusal.cause() {
        Some(RefusalCause::UnknownKey) => {
            "This covers your account; see `conclave key list`, or `conclave key tombstone KEY_ID` \
             once a key is destroyed. If the key belongs to another account, you need its ARN and, \
             except in the audit log, a policy or a grant that shares it for this action."
        }
        Some(RefusalCause::UnknownPrincipal) => {
            "This covers only your account; see `conclave principal list`."
        }
        _ => return error,
    };
    match caller_account(app).await {
        Ok(CallerAccount::Only) | Err(_) => error,
        Ok(_) => CliError::Hinted(Box::new(error), hint),
    }
}

/// The account that an answer covers. An answer about the whole domain says nothing.
pub(super) struct Scope(CallerAccount);

impl Scope {
    pub(super) const WHOLE: Self = Self(CallerAccount::Only);

    /// For records, of which each account sees its own.
    pub(super) async fn of_records(app: &App) -> Result<Self, CliError> {
        caller_account(app).await.map(Self)
    }

    /// For the audit log, all of which the first account sees.
    pub(super) async fn of_log(app: &App) -> Result<Self, CliError> {
        let scope = Self::of_records(app).await?;
        Ok(if scope.0.is_further() { scope } else { Self::WHOLE })
    }

    /// Whether the answer covers a further account.
    pub(super) fn is_account(&self) -> bool {
        self.0.is_further()
    }

    /// Like [`App::show`].
    pub(super) fn show(
        &self,
        app: &App,
        json: Value,
        text: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        app.show(&self.state(app, json), text)
    }

    /// Adds the field `account` to an answer, and tells people on standard error.
    pub(super) fn state(&self, app: &App, mut json: Value) -> Value {
        if let Some((own, others)) = self.0.label().zip(self.0.others()) {
            app.print_warning(&printable(&format!("This covers {own}, and not {others}.")));
        }
        self.0.add_to(&mut json);
        json
    }

    /// The same for JSON that is printed in parts. Returns the field after a comma, or nothing.
    pub(super) fn state_in_parts(&self, app: &App) -> String {
        self.state(app, json!({}))
            .get("account")
            .map(|it| format!(r#","account":{it}"#))
            .unwrap_or_default()
    }
}
