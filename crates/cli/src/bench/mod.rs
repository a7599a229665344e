//! `conclave bench`: measures the throughput and latency of a cluster.

mod args;
mod aws_client;
mod baseline;
mod operation;
mod report;
mod spread;

use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Client, Endpoint};
use conclave_pki::TlsMaterial;
use conclave_proto::v1;
use tokio::sync::watch;

use self::args::Api;
pub(crate) use self::args::BenchArgs;
use self::aws_client::AwsClient;
pub(crate) use self::baseline::ECHO_PROGRAM;
use self::operation::{BenchClient, BenchRequest, Operation};
use self::report::Report;
use self::spread::{Spread, SpreadClient};
use crate::app::App;
use crate::error::CliError;

/// Runs the measurements and prints the report.
///
/// # Errors
/// Also after the report, if requests have failed and none has succeeded.
pub(crate) async fn run(app: &App, args: &BenchArgs) -> Result<(), CliError> {
    if args.batch.is_some() && (args.api != Api::Grpc || !args.op.has_batches()) {
        let problem =
            "--batch needs the gRPC API, and --op encrypt, decrypt, re-encrypt or data-key";
        return Err(CliError::Usage(problem.to_owned()));
    }
    let client = app.client()?;
    let spread = match args.all_keys {
        true => Some(Arc::new(app.wait("listing", Spread::over_all_keys(app, args)).await?)),
        false => None,
    };
    let given_key = args.key.clone().name().or_else(|| spread.as_deref().map(Spread::choose_key));
    let is_temporary_key = given_key.is_none() && args.op.takes_key();
    let key_id = match is_temporary_key {
        true => {
            let created = client.create_key(args.op.create_key_request()).await?;
            created.value.key_metadata.unwrap_or_default().key_id
        }
        false => given_key.unwrap_or_default(),
    };
    let duration = Duration::from_secs(args.seconds);
    let active_tls = watch::Sender::new(app.tls()?);
    let clients = create_clients(app, args, &client, &key_id, &active_tls).await?;
    let mut grpc_clients = vec![client.clone()];
    for each in &clients {
        if let BenchClient::Grpc(client, _) | BenchClient::Batch(client, ..) = each {
            grpc_clients.push(client.clone());
        }
    }
    let apply = |tls: &TlsMaterial| {
        if active_tls.borrow().identity() != tls.identity() {
            grpc_clients.iter().try_for_each(|client| client.replace_tls(tls))?;
            active_tls.send_replace(tls.clone());
        }
        Ok(())
    };
    let clients: Vec<_> =
        clients.into_iter().map(|client| SpreadClient { client, spread: spread.clone() }).collect();
    let measurement = app.with_reloads(apply, conclave_load::measure(clients, duration)).await?;
    // The idle connections would disturb the baseline.
    drop(grpc_clients);
    if is_temporary_key {
        retire_key(app, &client, key_id).await;
    }
    let baseline = match &args.compare {
        Some(echo_program) => Some(baseline::measure(app, args, echo_program, duration).await?),
        None => None,
    };
    let primitive = args.op.primitive_per_second(&args.plaintext())?;
    Report::new(args, &measurement, baseline, primitive).print(app)?;
    match (measurement.successes(), &measurement.first_error) {
        (0, Some(error)) => {
            // An unreachable or sealed cluster has its own exit code.
            client.only_open().status(v1::StatusRequest { local_only: true }).await?;
            return Err(CliError::NotDone(format!("every request has failed: {error}")));
        }
        (0, None) => app.print_note("warning: no request ended in time; raise --seconds"),
        _ => {}
    }
    Ok(())
}

/// Schedules the deletion of the temporary key, or disables the key if the domain protects recently
/// used keys. A failed cleanup does not invalidate the measurement.
async fn retire_key(app: &App, client: &Client, key_id: String) {
    let request =
        v1::ScheduleKeyDeletionRequest { key_id: key_id.clone(), pending_window_in_days: Some(7) };
    let Err(error) = client.schedule_key_deletion(request).await else { return };
    let disabled = client.disable_key(v1::DisableKeyRequest { key_id: key_id.clone() }).await;
    app.print_note(&format!(
        "The temporary key is {}, but cannot be deleted now ({}). A domain can protect recently used \
         keys; see `conclave access settings`. Later, run `conclave key schedule-deletion {key_id} --days 7`.",
        if disabled.is_ok() { "disabled" } else { "still enabled" },
        error.name(),
    ));
}

/// Creates clients with separate connections. Successive clients start at different nodes.
async fn create_clients(
    app: &App,
    args: &BenchArgs,
    client: &Client,
    key_id: &str,
    tls: &watch::Sender<TlsMaterial>,
) -> Result<Vec<BenchClient>, CliError> {
    let mut ciphertext = Vec::new();
    if matches!(args.op, Operation::Decrypt | Operation::ReEncrypt) {
        let request = v1::EncryptRequest {
            key_id: key_id.to_owned(),
            plaintext: args.plaintext(),
            ..Default::default()
        };
        ciphertext = client.encrypt(request).await?.value.ciphertext_blob;
    }
    let request =
        Arc::new(BenchRequest::new(args.op, key_id.to_owned(), args.plaintext(), ciphertext));
    // A `Client` always has at least one endpoint.
    let mut endpoints: Vec<Endpoint> = client.endpoints().cloned().collect();
    let mut clients = Vec::new();
    for _ in 0..args.clients {
        clients.push(match args.api {
            Api::Grpc => {
                let client = app.client_for(endpoints.clone())?;
                match args.batch {
                    Some(len) => BenchClient::Batch(client, Arc::clone(&request), len),
                    None => BenchClient::Grpc(client, Arc::clone(&request)),
                }
            }
            Api::Aws => {
                let (operation, body) = request.json()?;
                BenchClient::Aws(AwsClient::new(
                    tls.subscribe(),
                    endpoints[0].clone(),
                    operation,
                    body,
                )?)
            }
        });
        endpoints.rotate_left(1);
    }
    Ok(clients)
}
