//! The calls of the page; `page/calls.d.ts` describes their results.
//!
//! The list is closed: no call passes a request through, uses a key, or takes an operator share.
//! The calls here only read. Those that change something are the rows of `table`.

mod access;
mod action;
mod approvals;
mod audit;
mod call;
mod drill_report;
mod drills;
mod keys;
mod overview;
mod policies;
mod stored_keys;
mod table;

use std::sync::Arc;

use conclave_analysis::table::csv_field;
use conclave_kms::access::BuiltInRole;
use conclave_pki::PrincipalName;
use futures::FutureExt;
use serde::Deserialize;
use serde_json::json;

use self::access::{listings, principal, role, service, steps, usable_keys, workload};
use self::call::Call;
use self::table::Row;
use crate::error::CallError;
use crate::sign_in::Session;
use crate::web::body::parse;
use crate::web::response::{self, CallResult, Response};

pub(crate) async fn respond(
    session: Arc<Session>,
    domain: &str,
    name: &str,
    body: &[u8],
) -> Result<Response, CallError> {
    let (call, progress) = Call::new(&session, domain)?;
    let running = match name {
        // These calls write no audit entry, and an idle page sends no others.
        "session" => return Ok(response::outcome(describe_session(&session, &call))),
        "command" => return Ok(response::outcome(table::command(&call, parse(body)?))),
        "csv" => return Ok(response::outcome(to_csv(&parse(body)?))),
        "names/check" => return Ok(response::outcome(check_name(&parse(body)?))),
        "drills/progress" => return Ok(response::outcome(drills::progress(&call))),
        "policies/check" => return Ok(response::outcome(policies::check(&parse(body)?))),
        "services/trust" => return Ok(response::outcome(steps::trust(&call, &parse(body)?))),
        "nodes/commands" => {
            return Ok(response::outcome(overview::node_commands(&call, &parse(body)?)));
        }
        "health" => overview::health(call).boxed(),

        "links" => overview::links(call).boxed(),
        "team" => overview::team(call).boxed(),
        "keys/list" => keys::list::page(call, parse(body)?).boxed(),
        "keys/show" => keys::show::details(call, parse(body)?).boxed(),
        "keys/versions" => keys::show::versions(call, parse(body)?).boxed(),
        "keys/rights" => keys::show::rights(call, parse(body)?).boxed(),
        "keys/grants" => keys::grants::page(call, parse(body)?).boxed(),
        "keys/stored" => stored_keys::list(call, parse(body)?).boxed(),
        "keys/use" => audit::key_use(call, parse(body)?).boxed(),
        "principals" => listings::principals(call, parse(body)?).boxed(),
        "principals/show" => principal::show(call, parse(body)?).boxed(),
        "principals/keys" => usable_keys::list(call, parse(body)?).boxed(),
        "roles" => listings::roles(call, parse(body)?).boxed(),
        "roles/policies" => role::policies(call, parse(body)?).boxed(),
        "certificates" => listings::certificates(call, parse(body)?).boxed(),
        "accounts" => listings::accounts(call, parse(body)?).boxed(),
        "services/list" => service::list(call).boxed(),
        "services/keys" => service::find_keys(call, parse(body)?).boxed(),
        "services/preview" => service::preview(call, parse(body)?).boxed(),
        "services/show" => service::show(call, parse(body)?).boxed(),
        "services/workload" => workload::prepare(call, parse(body)?).boxed(),
        "policies/review" => overview::review_policies(call).boxed(),
        "policies/show" => policies::show(call, parse(body)?).boxed(),
        "policies/compare" => policies::compare(call, parse(body)?).boxed(),
        "policies/replay" => policies::replay(call, parse(body)?).boxed(),
        "approvals/open" => approvals::list_open(call).boxed(),
        "approvals/list" => approvals::list(call).boxed(),
        "audit/list" => audit::list(call, parse(body)?).boxed(),
        "audit/aliases" => audit::aliases(call, parse(body)?).boxed(),
        "audit/entry" => audit::entry(call, parse(body)?).boxed(),
        "audit/receipt" => audit::receipt(call, parse(body)?).boxed(),
        "drills/list" => drills::list(call).boxed(),
        "drills/report" => drill_report::show(call, parse(body)?).boxed(),
        "drills/check" => drills::check(call, parse(body)?).boxed(),
        "backups" => drills::backups(call).boxed(),
        _ => Row::find(name)?.perform(call, parse(body)?).boxed(),
    };
    Ok(response::with_progress(running, progress).await)
}

fn describe_session(session: &Session, call: &Call) -> CallResult {
    Ok(json!({
        "is_team": call.domain.certificate.is_none(),
        "principal": call.principal,
        "actions": table::list(call),
        "domains": session.domains.iter().map(|domain| &domain.name).collect::<Vec<_>>(),
        "built_in_roles": BuiltInRole::ALL.map(BuiltInRole::name),
        "version": env!("CARGO_PKG_VERSION"),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CsvRequest {
    rows: Vec<Vec<String>>,
}

/// Formats the page's rows with the command line's protection against formulas.
fn to_csv(request: &CsvRequest) -> CallResult {
    let mut text = String::new();
    for row in &request.rows {
        text += &row.iter().map(|cell| csv_field(cell)).collect::<Vec<_>>().join(",");
        text += "\r\n";
    }
    Ok(json!(text))
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum TypedName {
    Principal(String),
    Alias(String),
}

/// What is wrong with the form of a name, or an empty text.
fn check_name(name: &TypedName) -> CallResult {
    let problem = match name {
        TypedName::Principal(text) => text.parse::<PrincipalName>().err().map(|it| it.to_string()),
        TypedName::Alias(text) => keys::names::parse_alias(text).err().map(|it| it.to_string()),
    };
    Ok(json!(problem.unwrap_or_default()))
}
