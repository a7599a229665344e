//! The part of a command's output that tells what has outlived its author, or waits to be used.

use conclave_analysis::account::CallerAccount;
use conclave_analysis::enrolments::{Enrolment, Enrolments, OpenToken};
use conclave_inspect::enrolments;
use conclave_proto::CertificateState;
use conclave_proto::v1::CertificateInfo;
use serde_json::{Value, json};

use crate::app::App;
use crate::commands::status::caller_account;
use crate::error::CliError;
use crate::output::printable;

/// A list beside the result of a command that has succeeded. If the list cannot be read, the note
/// says so, and the command does not fail.
#[derive(Default)]
pub(crate) struct Note {
    /// An array, or null if the list is unknown.
    pub(crate) json: Value,
    /// Whole lines. Empty if there is nothing to tell.
    pub(crate) text: String,
    /// Whether other accounts, which the caller cannot read, may have further items.
    pub(crate) omits_accounts: bool,
}

impl Note {
    /// The principals that `principal` has let in. They outlive its certificate and its removal.
    pub(crate) async fn enrolled_with_consent_of(app: &App, principal: &str) -> Self {
        let subject = format!("the principals that {principal} has enrolled or approved");
        let account = caller_account(app).await;
        let mut note = Self::fetch(app, &subject, |found| {
            let heading = format!(
                "{principal} has enrolled or approved these principals, which still work. Unless you \
                 know who holds one, run `conclave principal remove NAME`:"
            );
            let mut note = Self::of_principals(&heading, found.with_consent_of(principal));
            if let count @ 1.. = found.count_without_creator() {
                note.text += &format!(
                    "The creators of {count} older enrolments are only in the audit log: \
                     `conclave audit list --action EnrolClient`.\n"
                );
            }
            note
        })
        .await;
        // The principal may be a team's, or may have approved a team's tokens.
        let others = match account {
            Ok(CallerAccount::Only | CallerAccount::Further { .. }) => return note,
            Ok(first) => first.others().unwrap_or_default(),
            Err(_) => "other accounts".to_owned(),
        };
        note.omits_accounts = true;
        note.text += &printable(&format!(
            "Not listed: {subject} in {others}. If there are any, they still work, and the auditors there find them with `conclave audit list --action EnrolClient`."
        ));
        note.text.push('\n');
        note
    }

    /// The principals whose credentials their creator may hold, unknown to anybody else.
    pub(crate) async fn enrolled_by_one_person(app: &App) -> Self {
        let mut note = Self::fetch(app, "the principals that one person has enrolled", |found| {
            let heading = "One person has enrolled these principals, and may hold their credentials. \
                           Unless you know who holds one, run `conclave principal remove NAME`:";
            let mut note = Self::of_principals(heading, found.by_one_person());
            if !found.of_unknown_origin.is_empty() {
                note.text += &format!(
                    "Only the audit log tells whether these principals with access keys have enrolled: {}\n",
                    printable(&found.of_unknown_origin.join(", "))
                );
            }
            note
        })
        .await;
        if let Ok(account @ CallerAccount::First { .. }) = caller_account(app).await {
            note.text += &format!(
                "Not listed: the enrolments in {}, whose operators see them in `conclave certificate ca status`.\n",
                printable(&account.others().unwrap_or_default())
            );
        }
        note
    }

    /// The open tokens, or only those for one name.
    pub(crate) async fn open_tokens(app: &App, is_wanted: impl Fn(&OpenToken) -> bool) -> Self {
        let inventory = match app.client_without_request_id() {
            Ok(client) => app.wait("listing", enrolments::fetch_inventory_if_any(&client)).await,
            Err(error) => return Self::unknown("the open enrolment tokens", error.name()),
        };
        match inventory {
            Ok(inventory) => {
                let open = inventory.iter().filter_map(OpenToken::new).filter(is_wanted);
                Self::of_tokens(&open.collect::<Vec<_>>())
            }
            Err(error) => Self::unknown("the open enrolment tokens", error.name()),
        }
    }

    /// The certificates of `principal` that still work, although `revoked` have ended.
    pub(super) fn of_other_certificates(
        principal: &str,
        inventory: Result<Vec<CertificateInfo>, CliError>,
        revoked: &[String],
    ) -> Self {
        let mut others = match inventory {
            Ok(inventory) => inventory,
            Err(error) => {
                let subject = format!("the other certificates of {principal}");
                return Self::unknown(&subject, error.name());
            }
        };
        others.retain(|it| it.kind == "client" && it.name == principal);
        others.retain(|it| it.is_in(CertificateState::Valid) && !revoked.contains(&it.serial));
        let heading = format!(
            "Other certificates of {principal} still work. To stop those that may have leaked too:"
        );
        let command = |serial| format!("conclave certificate revoke {}", printable(serial));
        Self::of_lines(&heading, others.iter().map(|it| (command(&it.serial), json!(it.serial))))
    }

    /// The tokens that can still enrol somebody as `principal`, although `revoked` have ended.
    pub(super) fn of_open_tokens(
        principal: &str,
        inventory: &[CertificateInfo],
        revoked: &[String],
    ) -> Self {
        let own =
            inventory.iter().filter(|it| it.name == principal && !revoked.contains(&it.serial));
        let heading = format!(
            "Whoever has one of these tokens can enrol as {principal} again. If it may have leaked \
             too, run `conclave certificate revoke SERIAL`:"
        );
        Self::of_lines(
            &heading,
            own.filter_map(OpenToken::new).map(|it| (it.to_text(), it.to_json())),
        )
    }

    pub(crate) fn of_tokens(tokens: &[OpenToken]) -> Self {
        let heading = "Open enrolment tokens; `conclave certificate revoke SERIAL` withdraws one:";
        Self::of_lines(heading, tokens.iter().map(|it| (it.to_text(), it.to_json())))
    }

    async fn fetch(app: &App, subject: &str, select: impl FnOnce(&Enrolments) -> Self) -> Self {
        let found = match app.client_without_request_id() {
            Ok(client) => app.wait("listing", enrolments::fetch(&client)).await,
            Err(error) => return Self::unknown(subject, error.name()),
        };
        found.map_or_else(|error| Self::unknown(subject, error.name()), |found| select(&found))
    }

    fn of_principals<'a>(heading: &str, found: impl Iterator<Item = &'a Enrolment>) -> Self {
        Self::of_lines(heading, found.map(|it| (it.to_text(), it.to_json())))
    }

    fn of_lines(heading: &str, items: impl Iterator<Item = (String, Value)>) -> Self {
        let (lines, json): (Vec<_>, Vec<_>) = items.unzip();
        let text = match lines.is_empty() {
            true => String::new(),
            false => format!("{}\n  {}\n", printable(heading), lines.join("\n  ")),
        };
        Self { json: json.into(), text, omits_accounts: false }
    }

    fn unknown(subject: &str, error_name: &str) -> Self {
        let text =
            printable(&format!("Not listed: {subject}, because a read ended in {error_name}."));
        Self { text: text + "\n", ..Self::default() }
    }
}
