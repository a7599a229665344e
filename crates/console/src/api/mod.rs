//! The calls of the page. A test generates `page/calls.d.ts` from the types of their results.
//!
//! The list is closed: no call passes a request through, uses a key, or takes an operator share.
//! The calls here only read. Those that change something are the rows of `table`.

mod access;
mod action;
mod approvals;
mod audit;
mod calendar;
mod call;
#[cfg(test)]
mod declarations;
mod drill_report;
mod drills;
mod keys;
mod output;
mod overview;
mod policies;
mod read;
mod stored_keys;
mod table;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use conclave_analysis::table::csv_field;
use conclave_kms::access::BuiltInRole;
use conclave_pki::PrincipalName;
use conclave_platform::Shell;
use futures::FutureExt;
use serde::{Deserialize, Serialize};

use self::access::{listings, principal, role, service, steps, team, usable_keys, workload};
use self::call::Call;
use self::read::Read;
use self::table::Row;
use crate::error::CallError;
use crate::sign_in::Session;
use crate::web::body::parse;
use crate::web::response::{self, CallResult, Response};

static READS: LazyLock<Vec<Read>> = LazyLock::new(|| {
    vec![
        // These calls, up to `health`, write no audit entry.
        Read::local("session", |session, call, _| describe_session(session, call)),
        Read::local("command", |_, call, body| table::command(call, parse(body)?)),
        Read::local("csv", |_, _, body| to_csv(&parse(body)?)),
        Read::local("names/check", |_, _, body| check_name(&parse(body)?)),
        Read::local("drills/progress", |_, call, _| drills::progress(call)),
        Read::local("policies/check", |_, _, body| policies::check(&parse(body)?)),
        Read::local("services/trust", |_, call, body| steps::trust(call, &parse(body)?)),
        Read::local("nodes/commands", |_, call, body| overview::node_commands(call, &parse(body)?)),
        Read::without_parameters("health", overview::health),
        // An idle page sends none of the following calls.
        Read::without_parameters("links", overview::links),
        Read::without_parameters("calendar", calendar::read),
        Read::without_parameters("team", team::show),
        Read::new("keys/list", keys::list::page),
        Read::new("keys/show", keys::show::details),
        Read::new("keys/tombstone", keys::tombstone::show),
        Read::new("keys/versions", keys::show::versions),
        Read::new("keys/rights", keys::show::rights),
        Read::new("keys/grants", keys::grants::page),
        Read::new("keys/stored", stored_keys::list),
        Read::new("keys/use", audit::key_use),
        Read::new("principals", listings::principals),
        Read::new("principals/show", principal::show),
        Read::new("principals/keys", usable_keys::list),
        Read::new("roles", listings::roles),
        Read::new("roles/policies", role::policies),
        Read::new("certificates", listings::certificates),
        Read::new("accounts", listings::accounts),
        Read::without_parameters("services/list", team::services),
        Read::new("services/keys", service::find_keys),
        Read::new("services/preview", service::preview),
        Read::new("services/show", service::show),
        Read::new("services/workload", workload::prepare),
        Read::without_parameters("policies/review", overview::review_policies),
        Read::new("policies/show", policies::show),
        Read::new("policies/compare", policies::compare),
        Read::new("policies/replay", policies::replay),
        Read::without_parameters("approvals/open", approvals::list_open),
        Read::without_parameters("approvals/list", approvals::list),
        Read::new("audit/list", audit::list),
        Read::new("audit/aliases", audit::aliases),
        Read::new("audit/entry", audit::entry),
        Read::new("audit/receipt", audit::receipt),
        Read::without_parameters("drills/list", drills::list),
        Read::new("drills/report", drill_report::show),
        Read::new("drills/check", drills::check),
        Read::without_parameters("backups", drills::backups),
    ]
});

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Session"))]
struct SessionJson {
    is_team: bool,
    principal: String,
    /// For each action, whether this console can perform it.
    #[cfg_attr(test, ts(type = "{ [name in keyof Results]?: boolean }"))]
    actions: BTreeMap<&'static str, bool>,
    domains: Vec<String>,
    built_in_roles: Vec<&'static str>,
    version: &'static str,
}

pub(crate) async fn respond(
    session: Arc<Session>,
    domain: &str,
    shell: Shell,
    name: &str,
    body: &[u8],
) -> Result<Response, CallError> {
    let (call, progress) = Call::new(&session, domain, shell)?;
    let running = match READS.iter().find(|read| read.name == name) {
        Some(read) => read.start(&session, call, body)?,
        None => Row::find(name)?.perform(call, parse(body)?).boxed(),
    };
    Ok(response::with_progress(running, progress).await)
}

fn describe_session(session: &Session, call: &Call) -> CallResult<SessionJson> {
    Ok(SessionJson {
        is_team: call.domain.certificate.is_none(),
        principal: call.principal.clone(),
        actions: table::list(call),
        domains: session.domains.iter().map(|domain| domain.name.clone()).collect(),
        built_in_roles: BuiltInRole::ALL.map(BuiltInRole::name).to_vec(),
        version: env!("CARGO_PKG_VERSION"),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CsvRequest {
    rows: Vec<Vec<String>>,
}

/// Formats the page's rows with the command line's protection against formulas.
fn to_csv(request: &CsvRequest) -> CallResult<String> {
    let mut text = String::new();
    for row in &request.rows {
        text += &row.iter().map(|cell| csv_field(cell)).collect::<Vec<_>>().join(",");
        text += "\r\n";
    }
    Ok(text)
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum TypedName {
    Principal(String),
    Alias(String),
}

/// What is wrong with the form of a name, or an empty text.
fn check_name(name: &TypedName) -> CallResult<String> {
    let problem = match name {
        TypedName::Principal(text) => text.parse::<PrincipalName>().err().map(|it| it.to_string()),
        TypedName::Alias(text) => keys::names::parse_alias(text).err().map(|it| it.to_string()),
    };
    Ok(problem.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::declarations::Declarations;
    use super::*;

    #[test]
    fn the_page_has_the_types_of_the_results() {
        let mut declarations = Declarations::default();
        for read in READS.iter() {
            (read.declare)(&mut declarations, read.name);
        }
        table::declare(&mut declarations);
        declarations.add_type::<response::Progress>();
        // Results only embed the fields of this type, but the page also names it.
        declarations.add_type::<keys::show::Key>();
        let expected = declarations.to_text();
        if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/page/calls.d.ts");
            return fs::write(path, expected).unwrap();
        }
        let stored = include_str!("../../page/calls.d.ts");
        assert!(
            stored == expected,
            "calls.d.ts is out of date; run this test with CONCLAVE_UPDATE_DOCS=1"
        );
    }
}
