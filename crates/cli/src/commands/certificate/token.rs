//! `conclave certificate token`.

use std::path::PathBuf;

use clap::Args;
use conclave_inspect::enrolments::fetch_principals;
use conclave_kms::certificates::MACHINES_MAX;
use conclave_pki::PrincipalName;
use conclave_proto::Feature;
use conclave_proto::v1::CreateEnrolmentTokenRequest;
use serde_json::json;

use super::enrolments::Note;
use super::token_file::TokenFile;
use crate::app::App;
use crate::commands::status::require_feature;
use crate::error::CliError;
use crate::output::{printable, with_meta};
use crate::time::{parse_seconds, utc};
use crate::values::parse_fingerprint;

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// The name of the new principal. No principal, approver or node has this name, and no principal
    /// had it, unless you pass --replace, or --machines without --role.
    ///
    /// To fetch the unused token of a new account's first operator again, give that operator's name,
    /// with `--role operator` and --person.
    name: PrincipalName,
    /// A role from `conclave role list`; repeat for several.
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Replace the credentials of the existing principal NAME, which is no approver. A marked
    /// person needs --person too, and an operator must be a marked person.
    ///
    /// Always needs a second person. The principal keeps its roles, tags, grants, mark and second factor.
    /// The use of the token revokes its other certificates, deletes its access keys and approval
    /// requests, and ends its temporary roles.
    #[arg(long, conflicts_with = "roles")]
    replace: bool,
    /// Enrol a marked person, who has got this fingerprint from `conclave certificate enrol --new-key`.
    ///
    /// The token then works only for that key. Always needs a second person, who confirms the fingerprint.
    /// The terms of the issuing CA must name people. With --replace, a colleague comes back under their
    /// own name, and the terms must allow `replacements`.
    #[arg(long, value_name = "FINGERPRINT", value_parser = parse_fingerprint)]
    person: Option<[u8; 32]>,
    /// Let up to this many machines enrol as NAME, which is no operator, approver or marked person.
    ///
    /// With --role, NAME is new. Otherwise it exists, and keeps its credentials unless you pass
    /// --replace. Always needs a second person. The terms of the issuing CA must allow `machines`.
    #[arg(long, value_name = "COUNT", conflicts_with = "person", value_parser = clap::value_parser!(u32).range(1..=i64::from(MACHINES_MAX)))]
    machines: Option<u32>,
    /// You are the last marked person of your team, so a marked operator of the first account approves.
    ///
    /// Needs --person, and the terms of the issuing CA must allow `successors`. With --replace, first
    /// revoke the certificates of NAME that are still valid.
    #[arg(long, requires = "person")]
    successor: bool,
    /// The lifetime of the token, at most 7d.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = lifetime)]
    expires: u32,
    /// The file to create, with mode 600; NAME.token by default.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: TokenArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let name = args.name.to_string();
    let path = args.out.unwrap_or_else(|| format!("{name}.token").into());
    let file = TokenFile::create(app, &path)?;
    if args.replace && args.person.is_some() {
        require_feature(app, Feature::ReplacedPeople).await?;
    } else if args.machines.is_some() || args.successor {
        require_feature(app, Feature::TokenKinds).await?;
    } else if args.person.is_some() {
        require_feature(app, Feature::MarkedPeople).await?;
    }
    let extend = args.machines.is_some() && args.roles.is_empty() && !args.replace;
    let request = CreateEnrolmentTokenRequest {
        name: name.clone(),
        roles: if args.replace || extend { fetch_roles(app, &name).await? } else { args.roles },
        lifetime_seconds: args.expires,
        replace: args.replace,
        person_key_sha256: args.person.map(Vec::from).unwrap_or_default(),
        machines: args.machines.unwrap_or(0),
        extend,
        successor: args.successor,
    };
    let reply = file.fill(app, &client, request).await;
    if reply.is_err() && args.person.is_some() && !args.successor && name.contains('.') {
        app.print_warning("If your team has no other marked person left, add --successor.");
    }
    let reply = reply?;

    let serial = printable(&reply.value.serial);
    let end = utc(reply.value.not_after_ms);
    let others =
        Note::open_tokens(app, |it| it.enrolment.name == name && it.serial != reply.value.serial)
            .await;
    let json = json!({
        "token_file": path,
        "name": name,
        "replaces": args.replace,
        "machines": args.machines,
        "serial": serial,
        "not_after": end,
        "other_open_tokens": others.json,
    });
    app.show(&with_meta(json, &reply), |out| {
        let path = path.display();
        let holder = match args.machines {
            Some(count @ 2..) => format!("its first {count} users the"),
            _ if args.person.is_some() => "the holder of that key the marked".to_owned(),
            _ => "its first user the".to_owned(),
        };
        writeln!(out, "{path} makes {holder} principal {name}, until {end}.")?;
        if args.replace {
            writeln!(out, "Its use revokes all other certificates and access keys of {name}.")?;
        }
        writeln!(
            out,
            "Keep the file secret. To withdraw it: conclave certificate revoke {serial}"
        )?;
        let place = match args.person {
            Some(_) => "on the machine that has that key in DIR",
            None if args.replace => "on the client's machine",
            None => "on the new machine",
        };
        writeln!(out, "Next, {place}: conclave certificate enrol --in {path} --dir DIR")
    })?;
    if !extend && others.json.as_array().is_some_and(|tokens| !tokens.is_empty()) {
        app.print_warning(&format!(
            "warning: {name} has further tokens, and the first use of any takes the name."
        ));
    }
    if !others.text.is_empty() {
        app.print_warning(others.text.trim_end());
    }
    Ok(())
}

/// The request has the principal's roles, so that the second person sees them. Older nodes would
/// ignore `replace`, and make a token for a name that does not exist.
async fn fetch_roles(app: &App, name: &str) -> Result<Vec<String>, CliError> {
    let client = app.client_without_request_id()?;
    let principals = app.wait("listing", fetch_principals(&client)).await?;
    let found = principals.into_iter().find(|principal| principal.name == name);
    found.map(|principal| principal.roles).ok_or_else(|| {
        CliError::NotDone(format!(
            "there is no principal {name}; see `conclave principal list`. A new name takes \
             --role, and no --replace. A removed name never works again"
        ))
    })
}

fn lifetime(text: &str) -> Result<u32, String> {
    let seconds = parse_seconds(text)?;
    (1..=7 * 86_400).contains(&seconds).then_some(seconds).ok_or("write 1s to 7d".to_owned())
}
