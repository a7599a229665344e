//! The console of one person, with that person's certificate for each domain.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::Arc;

use conclave_console::{CertificateAccess, Console, Domain, DrillRunner, SetupError};
use conclave_pki::{TlsFiles, TlsMaterial};
use futures::future::select_all;
use serde_json::json;
use tokio::{net::TcpListener, sync::watch};

use crate::tls_files::{await_usable, read_tls, reload_forever};
use crate::{app::App, error::CliError};

pub(super) async fn serve(
    app: &App,
    listener: TcpListener,
    report_dir: &Path,
) -> Result<Infallible, CliError> {
    let program = std::env::current_exe().map_err(CliError::Runtime)?;
    let mut domains = Vec::new();
    let mut reloads = Vec::new();
    for (mut domain, files) in connect_domains(app).await? {
        let (renewed, tls) = watch::channel(read_tls(&files).await.ok());
        let flags = drill_flags(app, &domain, &files);
        let drills = DrillRunner::new(program.clone(), flags, report_dir.to_owned());
        domain.certificate = Some(CertificateAccess { tls, drills: Arc::new(drills) });
        let client = domain.client.clone();
        let name = domain.name.clone();
        reloads.push(Box::pin(async move {
            let log = |line: &str| app.print_warning(line);
            renewed.send_replace(Some(await_usable(&client, &files, &name, log).await));
            let apply = |tls: &TlsMaterial| {
                client.replace_tls(tls)?;
                renewed.send_replace(Some(tls.clone()));
                Ok(())
            };
            let warn = |error: &_| {
                app.print_warning(&format!("warning: keeping the previous certificate: {error}"));
            };
            reload_forever(&files, apply, warn).await
        }));
        domains.push(domain);
    }
    let origin = format!("http://{}", listener.local_addr().map_err(CliError::Runtime)?).parse();
    let origin = origin.map_err(|error: SetupError| CliError::Usage(error.to_string()))?;
    let (console, link) = Console::personal(origin, domains);
    app.show(&json!({ "url": link }), |out| {
        writeln!(
            out,
            "Open this link within an hour. It works once, and acts with your certificate."
        )?;
        writeln!(out, "{link}")
    })?;
    tokio::select! {
        never = console.serve(listener, None) => Ok(never),
        (never, ..) = select_all(reloads) => Ok(never),
    }
}

/// The domain of the global options, or all profiles with the chosen profile first.
async fn connect_domains(app: &App) -> Result<Vec<(Domain, TlsFiles)>, CliError> {
    let Some((profiles, chosen)) = app.all_profiles()? else {
        let domain = Domain {
            name: String::new(),
            // The page reports failures.
            client: app.client_without_request_id()?.on_retryable_failure(|_| {}),
            id: app.domain(),
            audit_key: app.audit_key().map_err(|error| error.to_string()),
            certificate: None,
        };
        return Ok(vec![(domain, app.tls_files()?)]);
    };
    let mut domains = Vec::new();
    for (profile, client) in profiles.iter().zip(app.client_options().clients_of(&profiles).await?)
    {
        let missing = || format!("add audit_key to the profile {}", profile.name);
        let domain = Domain {
            name: profile.name.clone(),
            client: app.fallback(profile.tls.clone()).attach(&client),
            id: Some(profile.domain_id),
            audit_key: profile.audit_key.clone().ok_or_else(missing),
            certificate: None,
        };
        domains.push((domain, profile.tls.clone()));
    }
    domains.sort_by_key(|(domain, _)| Some(domain.name.as_str()) != chosen);
    Ok(domains)
}

/// The flags with which `conclave drill` reaches exactly this domain.
fn drill_flags(app: &App, domain: &Domain, files: &TlsFiles) -> Vec<OsString> {
    fn flag(name: &str, value: impl AsRef<OsStr>) -> OsString {
        let mut text = OsString::from(format!("--{name}="));
        text.push(value);
        text
    }
    let options = app.client_options();
    let endpoints: Vec<_> = domain.client.endpoints().map(ToString::to_string).collect();
    let mut flags = vec![
        flag("endpoints", endpoints.join(",")),
        flag("ca-cert", &files.ca),
        flag("client-cert", &files.cert),
        flag("client-key", &files.key),
        flag("timeout", options.timeout.as_secs().to_string()),
    ];
    flags.extend(domain.id.map(|id| flag("domain-id", id.to_string())));
    flags.extend(options.recovery_file.map(|path| flag("recovery-file", path)));
    flags
}
