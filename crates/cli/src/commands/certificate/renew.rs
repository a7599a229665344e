//! `conclave certificate renew`.

use clap::Args;
use conclave_pki::issuing::renewal_time;
use serde_json::json;

use crate::app::App;
use crate::error::CliError;
use crate::output::lines;
use crate::service;
use crate::time::utc_secs;
use crate::tls_files::{
    Issuers, Occasion, RenewalPolicy, check_record_forever, reload_renewable_forever, renew,
    renew_forever,
};

#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// Renew only in the second half of the certificate's life. For a timer.
    #[arg(long)]
    if_due: bool,
    /// Keep running, and renew each certificate in the middle of its life.
    #[arg(long, conflicts_with = "if_due")]
    watch: bool,
    /// Also replace a certificate of your company's own CA.
    #[arg(long)]
    any_issuer: bool,
}

pub(super) async fn run(app: &App, args: &RenewArgs) -> Result<(), CliError> {
    let issuers = if args.any_issuer { Issuers::Any } else { Issuers::Conclave };
    if let users @ [_, _, ..] = &app.profiles_using(&app.tls_files()?)?[..] {
        return Err(CliError::Usage(format!(
            "the profiles {} share the certificate, but only one domain would accept a renewed \
             certificate; give each profile its own copy of the certificate and the key",
            users.join(", ")
        )));
    }
    if args.watch {
        return watch(app, issuers).await;
    }
    let (client, files) = (app.client()?, app.tls_files()?);
    let occasion = if args.if_due { Occasion::Due } else { Occasion::Always };
    let renewal = app.wait("renewing", renew(&client, &files, issuers, occasion)).await?;
    let (present, warnings) = (renewal.present.identity(), renewal.warnings());
    let (end, due) = (utc_secs(present.not_after()), utc_secs(renewal_time(present)));
    let json = json!({
        "renewed": renewal.replaced.is_some(),
        "name": present.name(),
        "serial": present.serial(),
        "not_after": end,
        "renewal_due": due,
        "cert": files.cert,
        "key": files.key,
        "warnings": warnings,
    });
    app.show(&json, |out| {
        match renewal.replaced {
            Some(_) => writeln!(out, "renewed {} and its key", files.cert.display())?,
            None => writeln!(out, "{} is not due for renewal", files.cert.display())?,
        }
        let serial = present.serial().to_owned();
        write!(out, "{}", lines([("serial", serial), ("valid until", end), ("renewal due", due)]))
    })?;
    warnings.iter().for_each(|warning| app.print_warning(&format!("warning: {warning}")));
    Ok(())
}

/// Renews until SIGTERM or SIGINT.
async fn watch(app: &App, issuers: Issuers) -> Result<(), CliError> {
    service::begin();
    let client = app.client_without_request_id()?.on_retryable_failure(|_| ());
    let (files, present) = (app.tls_files()?, app.tls()?.identity().clone());
    issuers.require_for(&files).await?;
    let stop = app.service_stop()?;
    let due = utc_secs(renewal_time(&present));
    let text = format!("watching {}; the renewal is due at {due}\n", files.cert.display());
    service::announce(app.output(), json!({ "cert": files.cert, "renewal_due": due }), text).await;
    let policy = RenewalPolicy { issuers, is_demanded: true };
    let warn = |error: &CliError| app.print_note(&format!("warning: cannot renew: {error}"));
    tokio::select! {
        _ = renew_forever(&client, &files, policy, |line| app.print_note(line)) => {}
        _ = reload_renewable_forever(&client, &files, issuers, warn) => {}
        _ = check_record_forever(&client, &files) => {}
        () = stop => {}
    }
    Ok(())
}
