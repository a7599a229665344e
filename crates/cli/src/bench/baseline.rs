//! The baselines of `--compare`, measured on the same machine in the same run.
//!
//! - A gRPC echo server in a separate process, with the same TLS, payload, connections and client
//!   code as the cluster.
//! - Appends of 4 KiB to a file, each followed by fdatasync.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use conclave_client::{Client, ClientConfig};
use conclave_load::Measurement;
use conclave_pki::{
    CertificateAuthority, ClusterName, IdentityKind, NodeName, PrincipalName, TlsFiles,
    TlsMaterial, create_ca, write_public,
};
use conclave_platform::files::sync_data;

use super::args::BenchArgs;
use super::operation::{BenchClient, BenchRequest, Operation};
use crate::app::App;
use crate::error::CliError;

/// The value of `--compare` that stands for the echo server, wherever the program is installed.
pub(crate) const ECHO_PROGRAM: &str = "conclave-echo";

/// The number of samples of the disk latency.
const APPENDS: usize = 500;
const APPEND_BYTES: usize = 4096;

pub(super) struct Baseline {
    /// `None` if [`ECHO_PROGRAM`] is not installed.
    pub(super) echo: Option<Measurement>,
    pub(super) fdatasync_p50_us: u32,
}

/// Measures the disk and the echo server.
pub(super) async fn measure(
    app: &App,
    args: &BenchArgs,
    echo_program: &Path,
    duration: Duration,
) -> Result<Baseline, CliError> {
    let fdatasync_p50_us = fdatasync_p50_us(&args.dir)?;
    let echo = match find_program(echo_program) {
        Some(program) => Some(measure_echo(args, &program, duration).await?),
        None => {
            app.print_warning(&format!(
                "warning: {ECHO_PROGRAM} is not installed, so only the disk is compared; build the program, and give its path to --compare"
            ));
            None
        }
    };
    Ok(Baseline { echo, fdatasync_p50_us })
}

/// Searches [`ECHO_PROGRAM`] in `PATH` and beside this program. Any other path stays as given.
fn find_program(given: &Path) -> Option<PathBuf> {
    if given != Path::new(ECHO_PROGRAM) {
        return Some(given.to_owned());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let in_path = std::env::split_paths(&path).map(|dir| dir.join(given));
    let beside = std::env::current_exe().map(|program| program.with_file_name(given));
    in_path.chain(beside).find(|program| program.is_file())
}

async fn measure_echo(
    args: &BenchArgs,
    echo_program: &Path,
    duration: Duration,
) -> Result<Measurement, CliError> {
    let keys = tempfile::tempdir().map_err(CliError::Runtime)?;
    create_certificates(keys.path())?;
    let mut server = Command::new(echo_program)
        .arg("--dir")
        .arg(keys.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|source| CliError::File { verb: "run", path: echo_program.to_owned(), source })?;
    let mut address = String::new();
    if let Some(stdout) = server.stdout.take() {
        BufReader::new(stdout).read_line(&mut address).map_err(CliError::Runtime)?;
    }
    let files = TlsFiles {
        ca: keys.path().join("ca.pem"),
        cert: keys.path().join("bench.pem"),
        key: keys.path().join("bench.key"),
    };
    let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?;
    let request =
        BenchRequest::new(Operation::Encrypt, "echo".to_owned(), args.plaintext(), Vec::new());
    let request = Arc::new(request);
    let mut clients = Vec::new();
    for _ in 0..args.clients {
        let endpoints = vec![format!("https://{}", address.trim()).parse()?];
        let timeout = Duration::from_secs(10);
        let config = ClientConfig { endpoints, domain: None, tls: tls.clone(), timeout };
        clients.push(BenchClient::Grpc(Client::new(config)?, Arc::clone(&request)));
    }
    let echo = conclave_load::measure(clients, duration).await;
    // The echo server exits when its standard input closes.
    drop(server.stdin.take());
    let _ = server.wait();
    Ok(echo)
}

fn create_certificates(dir: &Path) -> Result<(), CliError> {
    let now = SystemTime::now();
    let cluster: ClusterName = "bench".parse()?;
    let ca = create_ca(&cluster, 1, now)?;
    write_public(&dir.join("ca.pem"), ca.certificate_pem.as_bytes())?;
    let issuer = CertificateAuthority::from_issued(&ca)?;
    let node: NodeName = "echo".parse()?;
    let client: PrincipalName = "bench".parse()?;
    let issued = [
        ("echo", issuer.issue_node(&node, None, &["127.0.0.1".to_owned()], 1, now)?),
        ("bench", issuer.issue_client(&client, 1, now)?),
    ];
    for (name, issued) in issued {
        write_public(&dir.join(format!("{name}.pem")), issued.certificate_pem.as_bytes())?;
        issued.key_pem.write_to(&dir.join(format!("{name}.key")))?;
    }
    Ok(())
}

fn fdatasync_p50_us(dir: &Path) -> Result<u32, CliError> {
    let path = dir.join(format!(".conclave-bench-{}", std::process::id()));
    let failed = |source| CliError::File { verb: "write", path: path.clone(), source };
    let file = OpenOptions::new().create_new(true).append(true).open(&path).map_err(failed)?;
    let measured = measure_appends(&file);
    std::fs::remove_file(&path).map_err(failed)?;
    let mut latencies_us = measured.map_err(failed)?;
    latencies_us.sort_unstable();
    Ok(latencies_us[APPENDS / 2])
}

fn measure_appends(mut file: &File) -> Result<Vec<u32>, std::io::Error> {
    let page = [0x5a; APPEND_BYTES];
    (0..APPENDS)
        .map(|_| {
            let began = Instant::now();
            file.write_all(&page)?;
            sync_data(file)?;
            Ok(u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX))
        })
        .collect()
}
