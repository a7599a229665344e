//! Signs a certificate with the key of the offline CA.

use std::time::SystemTime;

use conclave_pki::{CertificateRequest, write_public};
use serde_json::json;

use super::args::{IssueArgs, IssueKind};
use crate::commands::pki::{CA_KEY, describe, load_ca, summary_json, summary_lines, write_pair};
use crate::{
    app::App,
    error::CliError,
    files::{self, read_pem_text},
};

const WITHOUT_KEY: &str = "If the cluster has an issuing CA, k share holders can stand in for ca.key: \
    create the key with `conclave pki request`, and add --request NAME.csr --save-change NAME.json. \
    For the node of a restore, add --request NAME.csr --from BACKUPS instead.";

pub(super) fn run(app: &App, args: &IssueArgs) -> Result<(), CliError> {
    let lacks_key = matches!(args.dir.join(CA_KEY).try_exists(), Ok(false));
    let ca = load_ca(&args.dir).map_err(|error| match lacks_key {
        true => CliError::Hinted(Box::new(error), WITHOUT_KEY),
        false => error,
    })?;
    let now = SystemTime::now();
    let request = match &args.request {
        Some(file) => Some(CertificateRequest::from_pem(&read_pem_text(file)?)?),
        None => None,
    };
    let (name, region, hosts, days) = (&args.name, args.region.as_ref(), &args.hosts, args.days);
    let (certificate, key_pem) = match (args.kind, &request) {
        (IssueKind::Node, Some(request)) => {
            (ca.sign_node(&name.parse()?, region, hosts, days, now, request)?, None)
        }
        (IssueKind::Node, None) => {
            let issued = ca.issue_node(&name.parse()?, region, hosts, days, now)?;
            (issued.certificate_pem, Some(issued.key_pem))
        }
        (IssueKind::Client, _) if !hosts.is_empty() => {
            let message = "a client's certificate has no hosts; leave --host out, or issue a node";
            return Err(CliError::Usage(message.to_owned()));
        }
        (IssueKind::Client, _) if region.is_some() => {
            let message =
                "a client's certificate has no region; leave --region out, or issue a node";
            return Err(CliError::Usage(message.to_owned()));
        }
        (IssueKind::Client, Some(request)) => {
            (ca.sign_client(&name.parse()?, days, now, request)?, None)
        }
        (IssueKind::Client, None) => {
            let issued = ca.issue_client(&name.parse()?, days, now)?;
            (issued.certificate_pem, Some(issued.key_pem))
        }
    };
    let dir = args.out_dir();
    if args.out.is_some() {
        files::create_private_dir(dir)?;
    }
    let cert = dir.join(format!("{}.pem", args.name));
    let key = key_pem.as_ref().map(|_| dir.join(format!("{}.key", args.name)));
    match (&key, &key_pem) {
        (Some(key), Some(key_pem)) => write_pair(&certificate, key_pem, &cert, key)?,
        _ => write_public(&cert, certificate.as_bytes())?,
    }
    let summaries = describe(&certificate, &cert)?;
    let json = json!({ "cert": cert, "key": key, "certificates": summaries.iter().map(summary_json).collect::<Vec<_>>() });
    app.show(&json, |out| {
        writeln!(out, "{}", cert.display())?;
        if let Some(key) = &key {
            writeln!(out, "{}", key.display())?;
        }
        summaries.iter().try_for_each(|summary| write!(out, "{}", summary_lines(summary)))
    })
}
