//! One `conclave agent` for two domains, in the region of the standby, and an AWS client of the agent.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use conclave_aws::sigv4::Signer;
use conclave_crypto::Secret;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::clients::create_principal;
use crate::cluster::Cluster;
use crate::measure::probe::KEY;
use crate::regions::job::AWAY;
use crate::system::{block_on, retry};

/// The principal of the agent in both domains.
pub(super) const AGENT: &str = "agent";
/// The domain that suffers the disaster, and the other domain.
pub(super) const DOMAINS: [&str; 2] = ["eu", "us"];
const SOCKET: &str = "agent.sock";
/// Longer than the agent's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) struct Agent {
    process: Child,
    socket: PathBuf,
    log: File,
}

impl Agent {
    /// Creates the principals, and writes the profiles into the directory of the first cluster.
    pub(super) fn configure(clusters: [&Cluster; 2]) -> Result<()> {
        let mut profiles = String::new();
        for (name, cluster) in DOMAINS.iter().zip(clusters) {
            create_principal(cluster, AGENT)?;
            let endpoints: Vec<_> = cluster.nodes.iter().map(|it| &it.advertised_api).collect();
            let dir = cluster.dir().display();
            profiles += &format!(
                "[{name}]
                 endpoints = {endpoints:?}
                 domain_id = '{}'
                 ca_cert = '{dir}/ca.pem'
                 client_cert = '{dir}/{AGENT}.pem'
                 client_key = '{dir}/{AGENT}.key'\n",
                cluster.domain_id()?
            );
        }
        Ok(fs::write(clusters[0].dir().join("profiles.toml"), profiles)?)
    }

    pub(super) fn start(cluster: &Cluster, log: File) -> Result<Self> {
        let words = format!("agent --profiles profiles.toml --socket {SOCKET}");
        let mut command = cluster.command_in(AWAY, &words);
        let process = command.stdout(log.try_clone()?).stderr(log.try_clone()?).spawn()?;
        Ok(Self { process, socket: cluster.dir().join(SOCKET), log })
    }

    /// Kills the agent, and starts another one, which knows no address and no recovery.
    pub(super) fn restart(&mut self, cluster: &Cluster) -> Result<()> {
        self.process.kill()?;
        self.process.wait()?;
        *self = Self::start(cluster, self.log.try_clone()?)?;
        Ok(())
    }

    /// Waits until both domains encrypt.
    pub(super) fn wait_for_service(&self) -> Result<()> {
        DOMAINS.iter().try_for_each(|domain| retry(|| self.check_service(domain)))
    }

    pub(super) fn check_service(&self, domain: &str) -> Result<()> {
        let response = self.encrypt(domain, KEY)?;
        let arn = response["KeyId"].as_str().unwrap_or_default();
        ensure!(arn.contains(&format!(":kms:{domain}:")), "the agent for {domain}: {response}");
        Ok(())
    }

    /// The body of the response, which may be an error.
    pub(super) fn encrypt(&self, domain: &str, key: &str) -> Result<Value> {
        let body = json!({ "KeyId": key, "Plaintext": "aGVsbG8=" }).to_string();
        let request = Request::post("/")
            .header("host", "localhost")
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", "TrentService.Encrypt");
        let (mut head, ()) = request.body(())?.into_parts();
        // On its socket, the agent takes only the region from a signature.
        let secret = Secret::copy_from(b"throw-away");
        Signer { access_key_id: "ANY", secret: &secret, region: domain, service: "kms" }
            .sign(&mut head, body.as_bytes(), SystemTime::now())
            .map_err(|error| anyhow!("cannot sign: {}", error.message))?;
        let request = Request::from_parts(head, Full::new(Bytes::from(body)));
        block_on(async { tokio::time::timeout(CALL_TIMEOUT, self.send(request)).await })
            .context("the agent does not answer")?
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> Result<Value> {
        let stream = UnixStream::connect(&self.socket).await.context("the agent's socket")?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let body = sender.send_request(request).await?.into_body().collect().await?;
        Ok(serde_json::from_slice(&body.to_bytes())?)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // After an error, the end of the PID namespace kills the process.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
