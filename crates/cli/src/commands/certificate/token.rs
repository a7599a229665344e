//! `conclave certificate token`.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_client::EnrolmentToken;
use conclave_inspect::enrolments::fetch_principals;
use conclave_pki::PrincipalName;
use conclave_proto::Feature;
use conclave_proto::v1::CreateEnrolmentTokenRequest;
use serde_json::json;
use zeroize::Zeroizing;

use super::enrolments::Note;
use crate::app::App;
use crate::commands::status::require_feature;
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::output::{printable, with_meta};
use crate::time::{parse_seconds, utc};
use crate::values::parse_fingerprint;

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// The name of the new principal. No principal or node has or had this name, unless you pass
    /// --replace.
    name: PrincipalName,
    /// A role from `conclave role list`; repeat for several.
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Replace the credentials of the existing principal NAME, which is no operator, approver or
    /// marked person.
    ///
    /// Always needs a second person. The principal keeps its roles, its tags and its second factor.
    /// The use of the token revokes its other certificates, and deletes its access keys.
    #[arg(long, conflicts_with = "roles")]
    replace: bool,
    /// Enrol a marked person, who has got this fingerprint from `conclave certificate enrol --new-key`.
    ///
    /// The token then works only for that key. Always needs a second person, who confirms the fingerprint.
    #[arg(long, value_name = "FINGERPRINT", value_parser = parse_fingerprint, conflicts_with = "replace")]
    person: Option<[u8; 32]>,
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
    let domain = app.domain().ok_or_else(|| {
        CliError::Usage(
            "no domain id, so the new client could not tell a node from a thief of its TLS key; \
             set CONCLAVE_DOMAIN_ID or --domain-id to the id that `conclave operator init` printed"
                .to_owned(),
        )
    })?;
    if args.person.is_some() {
        require_feature(app, Feature::MarkedPeople).await?;
    }
    let ca_pem = read_certificates(&app.tls_files()?.ca)?;
    let path = args.out.unwrap_or_else(|| format!("{name}.token").into());
    files::require_absent(&path)?;
    let mut file = AtomicFile::create(&path, files::SECRET)?;

    let request = CreateEnrolmentTokenRequest {
        name: name.clone(),
        roles: if args.replace { fetch_roles(app, &name).await? } else { args.roles },
        lifetime_seconds: args.expires,
        replace: args.replace,
        person_key_sha256: args.person.map(Vec::from).unwrap_or_default(),
    };
    let mut reply = app.wait("creating the token", client.create_enrolment_token(request)).await?;
    let key_pem = Zeroizing::new(std::mem::take(&mut reply.value.key_pem));
    let credential_pem = Zeroizing::new([reply.value.chain_pem.as_str(), &key_pem].concat());
    let endpoints = client.endpoints().cloned().collect();
    let token =
        EnrolmentToken { endpoints, domain, ca_pem: &ca_pem, credential_pem: &credential_pem };
    file.write(Zeroizing::new(token.to_text()).as_bytes())?;
    file.commit()?;

    let serial = printable(&reply.value.serial);
    let end = utc(reply.value.not_after_ms);
    let others =
        Note::open_tokens(app, |it| it.enrolment.name == name && it.serial != reply.value.serial)
            .await;
    let json = json!({
        "token_file": path,
        "name": name,
        "replaces": args.replace,
        "serial": serial,
        "not_after": end,
        "other_open_tokens": others.json,
    });
    app.show(&with_meta(json, &reply), |out| {
        let path = path.display();
        let holder = if args.person.is_some() {
            "the holder of that key the marked"
        } else {
            "its first user the"
        };
        writeln!(out, "{path} makes {holder} principal {name}, until {end}.")?;
        if args.replace {
            writeln!(out, "Its use revokes all other certificates and access keys of {name}.")?;
        }
        writeln!(
            out,
            "Keep the file secret. To withdraw it: conclave certificate revoke {serial}"
        )?;
        writeln!(out, "Next, on the new machine: conclave certificate enrol --in {path} --dir DIR")
    })?;
    if others.json.as_array().is_some_and(|tokens| !tokens.is_empty()) {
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
            "there is no principal {name}; see `conclave principal list`. For a new name, omit \
             --replace. A removed name never works again"
        ))
    })
}

/// Only the certificates of the CA file, which may also have a key or private comments.
fn read_certificates(path: &Path) -> Result<String, CliError> {
    let unusable = |error| CliError::Usage(format!("{} is unusable: {error}", path.display()));
    let mut sections = pem::parse_many(&*files::read_pem_text(path)?).map_err(unusable)?;
    sections.retain(|section| section.tag() == "CERTIFICATE");
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let text: String = sections.iter().map(|it| pem::encode_config(it, config)).collect();
    if text.len() > EnrolmentToken::BYTES_MAX / 2 {
        return Err(CliError::Usage(format!(
            "{} is too large for a token; give a CA file with only the CAs of the cluster",
            path.display()
        )));
    }
    Ok(text)
}

fn lifetime(text: &str) -> Result<u32, String> {
    let seconds = parse_seconds(text)?;
    (1..=7 * 86_400).contains(&seconds).then_some(seconds).ok_or("write 1s to 7d".to_owned())
}
