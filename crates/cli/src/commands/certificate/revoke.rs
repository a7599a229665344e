//! `conclave certificate revoke`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use conclave_pki::lineage::parse_serial;
use conclave_pki::{Identity, NodeName, PrincipalName, inspect};
use conclave_proto::v1::{RevokeCertificateRequest, RevokeCertificateResponse};
use serde_json::json;

use super::enrolments::Note;
use super::list::{fetch_inventory, owner};
use crate::app::App;
use crate::error::CliError;
use crate::files;
use crate::output::{printable, with_meta};
use crate::time::now_secs;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("certificate").required(true)), group(ArgGroup::new("owner")))]
pub(crate) struct RevokeArgs {
    /// The serial, from `conclave certificate list` or from an audit entry.
    #[arg(group = "certificate", value_parser = serial)]
    serial: Option<String>,
    /// A file with the certificate, in place of the serial. The domain need not have seen it.
    #[arg(long, value_name = "FILE", group = "certificate", conflicts_with_all = ["owner", "unseen"])]
    file: Option<PathBuf>,
    /// The principal in the certificate. By default, the inventory tells the name.
    #[arg(long, value_name = "NAME", group = "owner")]
    principal: Option<PrincipalName>,
    /// The node in the certificate.
    #[arg(long, value_name = "NAME", group = "owner")]
    node: Option<NodeName>,
    /// Revoke a serial that is not in the inventory. Needs --principal or --node.
    #[arg(long, requires = "owner")]
    unseen: bool,
    /// A text for the audit log, of at most 256 bytes.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

pub(super) async fn run(app: &App, args: RevokeArgs) -> Result<(), CliError> {
    let client = app.client()?;
    let tls = app.tls()?;
    let own = tls.identity();
    let mut warnings = Vec::new();
    let (kind, name, serial) = match (&args.file, args.serial) {
        (Some(file), _) => {
            let pem = files::read_pem_text(file)?;
            let found = find_certificate(file, &pem, own)?;
            let is_foreign = tls.is_foreign(&found, pem.as_bytes(), now_secs());
            warnings.extend(doubt_issuer(app, &found, is_foreign).await);
            (found.kind().to_string(), found.name().to_owned(), found.serial().to_owned())
        }
        (None, serial) => {
            let serial = serial.expect("clap requires a serial or a file");
            let (kind, name) = match (&args.principal, &args.node) {
                (Some(name), _) => ("client".to_owned(), name.to_string()),
                (None, Some(name)) => ("node".to_owned(), name.to_string()),
                (None, None) => find_owner(app, &serial).await?,
            };
            (kind, name, serial)
        }
    };
    let owner = owner(&kind, &name);
    if args.unseen {
        warnings.extend(find_doubt(app, &serial, &owner).await);
    }
    // A caller who revokes their own certificate can list nothing afterwards.
    let is_own = kind == "client" && name == own.name();
    let mut enrolled = Note::default();
    let mut inventory = Ok(Vec::new());
    if is_own {
        enrolled = Note::enrolled_with_consent_of(app, &name).await;
        inventory = fetch_inventory(app).await;
    }
    let request = RevokeCertificateRequest {
        kind: kind.clone(),
        name: name.clone(),
        serial,
        reason: args.reason.unwrap_or_default(),
        allow_unseen: args.unseen || args.file.is_some(),
    };
    let reply = app.wait("revoking", client.revoke_certificate(request)).await?;
    let revoked = &reply.value;
    if owner == own.name() && revoked.revoked_serials.iter().any(|serial| serial == own.serial()) {
        let text = "your own certificate is revoked; ask a colleague for `conclave certificate token \
            NAME --replace`, or else the share holders or the offline CA for `conclave pki issue client`";
        warnings.push(text.to_owned());
    }
    if kind == "client" && !is_own {
        enrolled = Note::enrolled_with_consent_of(app, &name).await;
        inventory = fetch_inventory(app).await;
    }
    // Each machine of a service has had the token's file, and could enrol again with it.
    let tokens = Note::of_open_tokens(
        &name,
        inventory.as_deref().unwrap_or_default(),
        &revoked.revoked_serials,
    );
    let others = match kind.as_str() {
        "client" => Note::of_other_certificates(&name, inventory, &revoked.revoked_serials),
        _ => Note::default(),
    };
    let json = json!({
        "enrolled_principals": enrolled.json,
        "omits_other_accounts": enrolled.omits_accounts,
        "kind": kind,
        "name": name,
        "revoked_serials": revoked.revoked_serials,
        "other_serials": others.json,
        "open_tokens": (!others.json.is_null()).then_some(&tokens.json),
        "deleted_access_keys": revoked.deleted_access_keys,
        "older_access_keys": revoked.older_access_keys,
        "machine_serials": revoked.machine_serials,
        "unconfirmed_nodes": revoked.unconfirmed_nodes,
        "warnings": warnings,
    });
    app.show(&with_meta(json, &reply), |out| {
        write_result(out, &owner, revoked)?;
        write!(out, "{}{}{}", others.text, tokens.text, enrolled.text)
    })?;
    for warning in warnings {
        app.print_warning(&format!("warning: {}", printable(&warning)));
    }
    Ok(())
}

/// A warning if nothing confirms the pair of serial and owner: a typing error revokes nothing real.
async fn find_doubt(app: &App, serial: &str, expected: &str) -> Option<String> {
    // A caller without the right to list may still revoke.
    let inventory = fetch_inventory(app).await.unwrap_or_default();
    // An unseen revocation has an entry without dates.
    let seen = inventory.iter().filter(|it| it.serial == serial && it.not_after_ms != 0);
    let owners: Vec<_> = seen.map(|it| owner(&it.kind, &it.name)).collect();
    match owners.first() {
        _ if owners.iter().any(|it| it == expected) => None,
        Some(other) => Some(format!(
            "the domain knows the serial {serial} as a certificate of {other}, which still works; \
             to stop that certificate, run `conclave certificate revoke` with that name"
        )),
        None => Some(format!(
            "nothing confirms that {expected} has a certificate {serial}; after a typing error in \
             either, the real certificate still works"
        )),
    }
}

/// A warning if the certificate is from another CA with the same cluster name. `is_foreign` alone is
/// no proof, because the file may lack an intermediate CA. Domains may also share their root CA, but
/// a domain has a record of each certificate from its own issuing CA.
async fn doubt_issuer(app: &App, found: &Identity, is_foreign: bool) -> Option<String> {
    if !is_foreign && !found.is_from_issuing_ca() {
        return None;
    }
    // A caller without the right to list may still revoke.
    let is_doubtful = match fetch_inventory(app).await {
        Ok(inventory) => !inventory.iter().any(|it| {
            it.serial == found.serial() && it.name == found.name() && it.not_after_ms != 0
        }),
        Err(_) => is_foreign,
    };
    is_doubtful.then(|| {
        format!(
            "this certificate seems to be from another CA (\"{}\"), so the real certificate of {} \
             may still work; compare with `conclave certificate list`",
            found.issuer(),
            found.name()
        )
    })
}

fn write_result(
    out: &mut dyn Write,
    owner: &str,
    revoked: &RevokeCertificateResponse,
) -> io::Result<()> {
    let mut line = |text: String| writeln!(out, "{}", printable(&text));
    for serial in &revoked.revoked_serials {
        line(format!("revoked the certificate {serial} of {owner}"))?;
    }
    for id in &revoked.deleted_access_keys {
        line(format!("deleted the access key {id}"))?;
    }
    if !revoked.older_access_keys.is_empty() {
        line(format!(
            "Older access keys of {owner} still work, and may have been made with this certificate. To delete them:"
        ))?;
    }
    for id in &revoked.older_access_keys {
        line(format!("  conclave access-key delete {id}"))?;
    }
    if !revoked.machine_serials.is_empty() {
        line("The machines that have used this token keep working. To stop them:".to_owned())?;
    }
    for serial in &revoked.machine_serials {
        line(format!("  conclave certificate revoke {serial}"))?;
    }
    if !revoked.unconfirmed_nodes.is_empty() {
        line(format!(
            "Not confirmed by {}. Such a node serves no key, but may answer status and metrics until it catches up.",
            revoked.unconfirmed_nodes.join(", ")
        ))?;
    }
    Ok(())
}

/// The first certificate of a client or a node in `pem`, the text of the file `path`.
fn find_certificate(path: &Path, pem: &str, own: &Identity) -> Result<Identity, CliError> {
    let summaries = inspect(pem);
    let summaries = summaries.map_err(|source| CliError::Inspect { path: path.into(), source })?;
    let problem = match summaries.into_iter().find_map(|summary| summary.identity) {
        Some(found) if found.cluster() == own.cluster() => return Ok(found),
        Some(found) => format!("is for the cluster {}, not {}", found.cluster(), own.cluster()),
        None => "has no certificate of a client or a node".to_owned(),
    };
    Err(CliError::Usage(format!("{} {problem}; nothing was revoked", path.display())))
}

/// The kind and the name of the only certificate with `serial` in the inventory.
async fn find_owner(app: &App, serial: &str) -> Result<(String, String), CliError> {
    let mut found = fetch_inventory(app).await?;
    found.retain(|certificate| certificate.serial == serial);
    match &found[..] {
        [only] => Ok((only.kind.clone(), only.name.clone())),
        [] => Err(CliError::NotDone(format!(
            "the domain has not seen a certificate {serial} in your account; compare with `conclave \
             certificate list --all`, or give --file, or give --principal NAME, if need be with --unseen"
        ))),
        several => {
            let owners: Vec<_> = several.iter().map(|it| owner(&it.kind, &it.name)).collect();
            Err(CliError::Usage(format!(
                "the serial {serial} belongs to {}; choose with --principal or --node",
                printable(&owners.join(" and "))
            )))
        }
    }
}

fn serial(text: &str) -> Result<String, &'static str> {
    parse_serial(text).ok_or("a serial has up to 40 hexadecimal digits; for a file, give --file")
}
