//! `conclave principal suspend` and `resume`.

use conclave_inspect::calls::{ACCESS_DENIED, except};
use conclave_inspect::enrolments::fetch_inventory_if_any;
use conclave_pki::PrincipalName;
use conclave_proto::Feature;
use conclave_proto::v1::{CertificateInfo, ResumePrincipalRequest, SuspendPrincipalRequest};
use serde_json::json;

use crate::app::App;
use crate::commands::certificate::list::BACKDATED_MS;
use crate::commands::status::require_feature;
use crate::error::CliError;
use crate::output::{printable, with_meta};
use crate::time::utc;

pub(super) async fn suspend(
    app: &App,
    name: &PrincipalName,
    reason: Option<String>,
) -> Result<(), CliError> {
    require_feature(app, Feature::SuspendedPrincipals).await?;
    let request =
        SuspendPrincipalRequest { name: name.to_string(), reason: reason.unwrap_or_default() };
    let reply = app.wait("suspending", app.client()?.suspend_principal(request)).await?;
    app.show(&with_meta(json!({ "name": name.as_ref() }), &reply), |out| {
        writeln!(out, "{name} is suspended. To undo that: conclave principal resume {name}")
    })
}

pub(super) async fn resume(app: &App, name: &PrincipalName) -> Result<(), CliError> {
    require_feature(app, Feature::SuspendedPrincipals).await?;
    let request = ResumePrincipalRequest { name: name.to_string() };
    let reply = app.wait("resuming", app.client()?.resume_principal(request)).await?;
    let suspended_ms = Some(reply.value.suspended_ms).filter(|ms| *ms != 0);
    let issued = match suspended_ms {
        Some(since_ms) => fetch_issued_since(app, name, since_ms).await,
        None => Ok(Vec::new()),
    };
    let serials = issued.as_ref().ok().map(|all| Vec::from_iter(all.iter().map(|it| &it.serial)));
    let json =
        json!({ "name": name.as_ref(), "suspended_ms": suspended_ms, "renewed_serials": serials });
    app.show(&with_meta(json, &reply), |out| {
        match suspended_ms {
            Some(_) => writeln!(out, "{name} is active again.")?,
            None => writeln!(out, "{name} was not suspended.")?,
        }
        let issued = issued.as_deref().unwrap_or_default();
        if !issued.is_empty() {
            writeln!(out, "These certificates were issued during the suspension. Revoke any that its owner does not have:")?;
        }
        issued.iter().try_for_each(|it| {
            let issued_ms = it.not_before_ms + BACKDATED_MS;
            writeln!(out, "  {}  {}", printable(&it.serial), utc(issued_ms))
        })
    })?;
    if let Err(cause) = issued {
        app.print_warning(&printable(&format!(
            "warning: the certificates that {name} has renewed meanwhile are not listed: {cause}"
        )));
    }
    Ok(())
}

/// The valid certificates of the principal from this time on, or why they are unknown.
async fn fetch_issued_since(
    app: &App,
    name: &PrincipalName,
    since_ms: u64,
) -> Result<Vec<CertificateInfo>, String> {
    let client = app.client_without_request_id().map_err(|error| error.to_string())?;
    let listed = except(ACCESS_DENIED, fetch_inventory_if_any(&client).await);
    let listed = listed.map_err(|error| error.to_string())?;
    let mut all = listed.ok_or("you lack conclave:ListCertificates")?;
    // A certificate has whole seconds.
    let since_ms = since_ms / 1000 * 1000;
    all.retain(|it| {
        it.kind == "client"
            && it.name == name.as_ref()
            && it.state == "valid"
            && it.issued_by_domain
            && it.not_before_ms + BACKDATED_MS >= since_ms
    });
    all.sort_by_key(|it| it.not_before_ms);
    Ok(all)
}
