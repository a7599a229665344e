//! The throw-away node of a restore drill.
//!
//! A recovered node shows the operators' approval of the recovery, and a live node that sees the
//! approval wipes its keys. So the sandbox listens only on loopback, and has a CA of its own whose
//! key is never stored: no TLS handshake with a live node can succeed, in either direction.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use conclave_client::{Client, ClientConfig};
use conclave_pki::{
    CertificateAuthority, Identity, IdentityKind, RegionName, TlsFiles, TlsMaterial, create_ca,
    write_public,
};
use conclave_proto::v1::StatusRequest;
use tempfile::TempDir;
use tokio::process::Child;

use crate::dev::ports::Ports;
use crate::error::CliError;
use crate::start_codes::StartCodes;

const NODE_NAME: &str = "restore-drill";
const CERTIFICATE_DAYS: u32 = 1;
/// Covers the recovery of a large domain.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Waits for the end of this process, which closes the pipe. The pause lets the node die first.
const JANITOR: &str = r#"read -r line; sleep 1; rm -rf -- "$0""#;

pub(super) struct Sandbox {
    /// Calls the node in the name of the drill's principal.
    pub(super) client: Client,
    node: Option<Child>,
    dir: TempDir,
    _ports: Ports,
    /// Removes the directory even after SIGKILL.
    _janitor: std::process::Child,
}

impl Sandbox {
    /// Writes the certificates and the configuration. The backup's records need the cluster name of
    /// `caller`, and its policies may need the caller's name and the `region`.
    pub(super) fn create(caller: &Identity, region: Option<RegionName>) -> Result<Self, CliError> {
        let dir = tempfile::Builder::new()
            .prefix("conclave-drill-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let dir = dir.map_err(|source| CliError::File {
            verb: "write to",
            path: std::env::temp_dir(),
            source,
        })?;
        let mut janitor = Command::new("sh");
        janitor.args(["-c", JANITOR]).arg(dir.path()).process_group(0);
        janitor.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let janitor = janitor.spawn().map_err(CliError::Runtime)?;

        let (now, path) = (SystemTime::now(), |name: &str| dir.path().join(name));
        let ca = create_ca(caller.cluster(), CERTIFICATE_DAYS, now)?;
        write_public(&path("ca.pem"), ca.certificate_pem.as_bytes())?;
        let issuer = CertificateAuthority::from_issued(&ca)?;
        let hosts = ["127.0.0.1".to_owned()];
        let node = issuer.issue_node(
            &NODE_NAME.parse()?,
            region.as_ref(),
            &hosts,
            CERTIFICATE_DAYS,
            now,
        )?;
        let client = issuer.issue_client(&caller.name().parse()?, CERTIFICATE_DAYS, now)?;
        for (name, issued) in [("node", node), ("client", client)] {
            write_public(&path(&format!("{name}.pem")), issued.certificate_pem.as_bytes())?;
            issued.key_pem.write_to(&path(&format!("{name}.key")))?;
        }
        let ports = Ports::claim(2).map_err(CliError::Runtime)?;
        let [api, peer] = [0, 1].map(|at| format!("127.0.0.1:{}", ports.numbers[at]));
        let config = format!(
            "data_dir = 'data'\ncache_dir = 'cache'\nstart_code_file = 'start-code'\n\
             api = {{ listen = '{api}' }}\npeer = {{ listen = '{peer}' }}\n\
             tls = {{ ca = 'ca.pem', cert = 'node.pem', key = 'node.key' }}\n"
        );
        write_public(&path("conclave.toml"), config.as_bytes())?;

        let files =
            TlsFiles { ca: path("ca.pem"), cert: path("client.pem"), key: path("client.key") };
        let tls = TlsMaterial::load(&files, &[IdentityKind::Client], now)?;
        let endpoints = vec![api.parse()?];
        let client =
            Client::new(ClientConfig { endpoints, domain: None, tls, timeout: CALL_TIMEOUT })?;
        Ok(Self { client, node: None, dir, _ports: ports, _janitor: janitor })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn config(&self) -> PathBuf {
        self.dir.path().join("conclave.toml")
    }

    pub(super) fn start_codes(&self) -> StartCodes {
        StartCodes::from_files(vec![self.dir.path().join("start-code")])
    }

    /// Starts the node, and waits for a response. Call on the main thread, because Linux kills the
    /// node when the calling thread ends. The node knows only the stores in the file `key_stores`.
    pub(super) async fn start_node(&mut self, key_stores: Option<&Path>) -> Result<(), CliError> {
        let log = self.dir.path().join("log");
        let mut command = Command::new(std::env::current_exe().map_err(CliError::Runtime)?);
        command.args(["server", "--die-with-parent", &std::process::id().to_string(), "--config"]);
        command.arg(self.config()).process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
        if let Some(file) = key_stores {
            command.arg("--key-stores").arg(file);
        }
        command.stderr(std::fs::File::create(&log).map_err(CliError::Runtime)?);
        let spawned = tokio::process::Command::from(command).kill_on_drop(true).spawn();
        let node = self.node.insert(spawned.map_err(CliError::Runtime)?);
        while self.client.at_first().status(StatusRequest { local_only: true }).await.is_err() {
            if !matches!(node.try_wait(), Ok(None)) {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                let reason = log.lines().last().unwrap_or_default();
                return Err(CliError::Server(format!("the restored node has exited: {reason}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Kills the node, and removes all files.
    pub(super) async fn destroy(mut self) -> Result<(), CliError> {
        if let Some(node) = &mut self.node {
            let _ = node.kill().await;
        }
        let path = self.dir.path().to_owned();
        self.dir.close().map_err(|source| CliError::File { verb: "remove", path, source })
    }
}
