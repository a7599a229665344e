//! `conclave role trust` and `conclave role distrust`: which subjects may take a role.

use std::collections::BTreeMap;

use clap::Args;
use conclave_kms::identity::{ClaimName, IdentityChange, check_trust};
use conclave_proto::v1::{AddTrustRequest, RemoveTrustRequest, RoleInfo, TrustInfo};
use conclave_proto::{Exception, Feature};
use serde_json::{Value, json};

use super::{
    issuer,
    widening::{ChangeArgs, in_own_account},
};
use crate::commands::status::require_feature;
use crate::{
    app::App,
    error::CliError,
    output::{escaped, pair_list, with_meta},
    time::{duration, parse_seconds},
    values::Pair,
};

pub(crate) const DURATION_DEFAULT: &str = "1h";
/// Twice the time before the expiry from which botocore renews credentials.
const SDK_SESSION_SECONDS_MIN: u32 = 30 * 60;

#[derive(Debug, Args)]
pub(crate) struct SubjectArgs {
    /// The name of the role.
    pub(crate) role: String,
    /// The name in `conclave issuer list`.
    #[arg(long, value_name = "NAME")]
    issuer: String,
    /// The claim sub, such as system:serviceaccount:NAMESPACE:NAME. A final * stands for any rest.
    #[arg(long)]
    subject: String,
    /// A further claim that must equal or list the value, such as groups=audit; repeat for several.
    ///
    /// Name a nested claim by a path that begins with /, such as /realm_access/roles=admin. Inside
    /// the names of a path, write ~1 for / and ~0 for ~.
    #[arg(long = "claim", value_name = "NAME=VALUE")]
    claims: Vec<Pair>,
}

#[derive(Debug, Args)]
pub(crate) struct TrustArgs {
    #[command(flatten)]
    pub(crate) subjects: SubjectArgs,
    /// The longest life of the credentials, from 15m to 12h. Allow AWS SDKs at least 30m.
    #[arg(long, value_name = "DURATION", default_value = DURATION_DEFAULT, value_parser = parse_seconds)]
    max_duration: u32,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(crate) async fn add(app: &App, role: &RoleInfo, args: TrustArgs) -> Result<(), CliError> {
    let SubjectArgs { issuer, subject, claims, .. } = args.subjects;
    let registered = issuer::find(app, &issuer).await?;
    if let Some(limit) = &registered.trust_terms
        && !subject.starts_with(&limit.subject_prefix)
        && !args.change.is_given()
    {
        app.print_warning(&escaped(&format!(
            "warning: the subject does not begin with {}, so the issuer's terms leave it to the share holders",
            limit.subject_prefix
        )));
    }
    let terms = issuer::terms_of(registered)?;
    let claims = distinct_claims(claims)?;
    let has_claim_paths = claims.keys().any(|name| name.starts_with('/'));
    let duration_seconds_max = args.max_duration;
    let trust = TrustInfo { issuer, subject, claims, duration_seconds_max, has_claim_paths };
    check_trust(&trust).map_err(|refusal| CliError::Usage(refusal.to_string()))?;
    if has_claim_paths {
        require_feature(app, Feature::NestedClaims).await?;
    }
    // Before the approvals, because a correction needs k operators again.
    let warnings = find_warnings(&trust);
    for warning in &warnings {
        app.print_warning(&format!("warning: {warning}"));
    }
    let change = in_own_account(app, IdentityChange::add_trust(terms, &trust, role)).await?;
    let Some(approvals) = args.change.collect_or_save(app, &change)? else { return Ok(()) };
    let request =
        AddTrustRequest { role: role.name.clone(), trust: Some(trust.clone()), approvals };
    let reply = app.wait("adding the trust", app.client()?.add_trust(request)).await?;
    let json = json!({ "name": role.name, "trust": to_json(&trust), "warnings": warnings });
    app.show(&with_meta(json, &reply), |out| {
        writeln!(out, "role {} trusts {}", role.name, describe(&trust))
    })
}

pub(crate) fn find_warnings(trust: &TrustInfo) -> Vec<String> {
    let names = trust.claims.keys().map(|name| ClaimName::new(name, trust.has_claim_paths));
    let mut warnings: Vec<String> = names.filter_map(ClaimName::find_warning).collect();
    if trust.duration_seconds_max < SDK_SESSION_SECONDS_MIN {
        warnings.push(
            "some AWS SDKs, such as boto3 1.40, renew credentials 15 minutes before they expire. \
             With a --max-duration below 30m they log in often, and with 15m before every call"
                .to_owned(),
        );
    }
    warnings
}

/// `read_role` runs after the removal, so that a missing right to list roles cannot keep a trust.
pub(crate) async fn remove(
    app: &App,
    args: SubjectArgs,
    read_role: impl Future<Output = Result<RoleInfo, CliError>>,
) -> Result<(), CliError> {
    let SubjectArgs { role, issuer, subject, claims } = args;
    let request = RemoveTrustRequest {
        role: role.clone(),
        issuer: issuer.clone(),
        subject: subject.clone(),
        claims: distinct_claims(claims)?,
    };
    let removed = match app.wait("removing the trust", app.client()?.remove_trust(request)).await {
        Err(error) if error.name() != Exception::NotFound.name() => return Err(error.into()),
        // "No such trust" must not read as "no access", so the warnings apply here too.
        removed => removed,
    };
    let overlapping = match read_role.await {
        Ok(RoleInfo { mut trusts, .. }) => {
            trusts.retain(|trust| trust.issuer == issuer);
            if trusts.is_empty() && removed.is_err() {
                app.print_warning(&escaped(&format!(
                    "warning: role {role} has no trust of an issuer named {issuer}"
                )));
            }
            trusts.retain(|trust| overlap(&trust.subject, &subject));
            for trust in &trusts {
                let trust = escaped(&describe(trust));
                app.print_warning(&format!("warning: role {role} still trusts {trust}"));
            }
            Some(trusts.iter().map(to_json).collect::<Value>())
        }
        Err(error) => {
            app.print_warning(&escaped(&format!(
                "warning: cannot check for other trusts: {error}"
            )));
            None
        }
    };
    let json = json!({ "name": role, "overlapping_trusts": overlapping });
    app.show(&with_meta(json, &removed?), |out| {
        writeln!(out, "removed the trust; its credentials have ended")
    })
}

/// Whether some subject matches both patterns. The only wildcard is a final `*`.
fn overlap(first: &str, second: &str) -> bool {
    let covers = |pattern: &str, other: &str| {
        pattern.strip_suffix('*').is_some_and(|start| other.starts_with(start))
    };
    first == second || covers(first, second) || covers(second, first)
}

pub(crate) fn describe(trust: &TrustInfo) -> String {
    let TrustInfo { issuer, subject, claims, duration_seconds_max, .. } = trust;
    let claims =
        if claims.is_empty() { String::new() } else { format!(" with {}", pair_list(claims)) };
    format!("{subject} of {issuer}{claims}, for {} at a time", duration(*duration_seconds_max))
}

pub(crate) fn to_json(trust: &TrustInfo) -> Value {
    json!({
        "issuer": trust.issuer,
        "subject": trust.subject,
        "claims": trust.claims,
        "has_claim_paths": trust.has_claim_paths,
        "max_duration_seconds": trust.duration_seconds_max,
    })
}

/// A dropped value would widen the trust.
fn distinct_claims(pairs: Vec<Pair>) -> Result<BTreeMap<String, String>, CliError> {
    let mut claims = BTreeMap::new();
    for Pair { name, value } in pairs {
        if claims.insert(name.clone(), value).is_some() {
            return Err(CliError::Usage(format!(
                "--claim has {name:?} twice; a trust takes one value for each claim"
            )));
        }
    }
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use super::{TrustInfo, find_warnings, overlap};

    #[test]
    fn a_session_that_an_sdk_renews_at_once_gets_a_warning() {
        for (minutes, warnings) in [(15, 1), (29, 1), (30, 0), (60, 0)] {
            let trust = TrustInfo { duration_seconds_max: minutes * 60, ..Default::default() };
            assert_eq!(find_warnings(&trust).len(), warnings, "{minutes}");
        }
    }

    #[test]
    fn patterns_overlap_if_a_subject_can_match_both() {
        for (first, second, expected) in [
            ("pod:a", "pod:a", true),
            ("pod:a", "pod:*", true),
            ("pod:a", "pod:a*", true),
            ("pod:a*", "pod:*", true),
            ("pod:a", "*", true),
            ("pod:a", "pod:ab", false),
            ("pod:a", "pod:ab*", false),
            ("pod:a*", "pod:b*", false),
        ] {
            let both_ways = (overlap(first, second), overlap(second, first));
            assert_eq!(both_ways, (expected, expected), "{first} and {second}");
        }
    }
}
