//! One protocol of an agent, from its flags to its server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conclave_agent::{
    Cluster, ReservedPort, SetupError, aws, check_port, check_socket, kmip, kubernetes, pkcs11,
    transit,
};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::time::timeout;

use super::args::AgentArgs;
use super::domains::Domains;
use crate::error::CliError;
use crate::service::log;

/// How long the start waits for the cluster, whatever `--timeout` says. Later lookups catch up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Protocol {
    AwsPort {
        address: SocketAddr,
        credentials: PathBuf,
        routes: aws::Routes,
    },
    AwsSocket {
        path: PathBuf,
        routes: aws::Routes,
    },
    Kubernetes {
        path: PathBuf,
        provider: kubernetes::Provider,
    },
    Pkcs11 {
        path: PathBuf,
        tokens: Arc<pkcs11::Tokens>,
    },
    Kmip {
        address: SocketAddr,
        paths: kmip::TlsPaths,
        engine: Arc<kmip::Engine>,
    },
    Transit {
        address: transit::Address,
        token_file: PathBuf,
        mounts: Vec<transit::Mount>,
        cluster: Arc<dyn Cluster>,
    },
}

/// A protocol whose port or socket is open.
pub(super) struct Server<'a> {
    pub(super) endpoint: String,
    /// Ends after the stop, once the connections are drained.
    pub(super) serving: LocalBoxFuture<'a, ()>,
}

impl Protocol {
    /// The protocols that `args` ask for. Touches neither a file nor the cluster.
    pub(super) fn list(args: &AgentArgs, domains: &Domains) -> Result<Vec<Self>, CliError> {
        let mut list = Vec::new();
        if let Some((address, credentials)) = args.listen.zip(args.credentials_file.clone()) {
            list.push(Self::AwsPort { address, credentials, routes: domains.routes.clone() });
        }
        if let Some(path) = args.socket.clone() {
            list.push(Self::AwsSocket { path, routes: domains.routes.clone() });
        }
        if let Some((path, key)) = args.kubernetes_socket.clone().zip(args.kubernetes_key.clone()) {
            kubernetes::Socket::require_file(&path)?;
            let interval = Duration::from_secs(args.kubernetes_check_interval);
            let provider = kubernetes::Provider::new(domains.default_cluster()?, key, interval);
            list.push(Self::Kubernetes { path, provider });
        }
        if let Some(path) = args.pkcs11.pkcs11_socket.clone() {
            let keys = args.pkcs11.pkcs11_key.clone();
            let tokens = Arc::new(pkcs11::Tokens::new(domains.default_cluster()?, keys)?);
            list.push(Self::Pkcs11 { path, tokens });
        }
        if let Some(settings) = args.kmip.settings() {
            let engine = kmip::Engine::new(domains.default_cluster()?, settings.parent);
            let engine = Arc::new(engine.ignoring_credentials(settings.ignores_credentials));
            list.push(Self::Kmip { address: settings.address, paths: settings.paths, engine });
        }
        if let Some((address, token_file)) =
            args.transit_address().zip(args.transit_token_file.clone())
        {
            let mounts = args.transit_mount.clone();
            let cluster = domains.default_cluster()?;
            list.push(Self::Transit { address, token_file, mounts, cluster });
        }
        Ok(list)
    }

    /// The protocol's name and `separator`, for the output. Empty for the AWS API.
    pub(super) fn prefix(&self, separator: &str) -> String {
        let name = match self {
            Self::AwsPort { .. } | Self::AwsSocket { .. } => return String::new(),
            Self::Kubernetes { .. } => "kubernetes",
            Self::Pkcs11 { .. } => "pkcs11",
            Self::Kmip { .. } => "kmip",
            Self::Transit { .. } => "transit",
        };
        format!("{name}{separator}")
    }

    /// Looks up the keys before the first client arrives. A failure is only a warning.
    pub(super) async fn load_keys(&self) {
        match self {
            Self::Pkcs11 { tokens, .. } => {
                // The server logs the outcome for each key.
                let _ = timeout(LOOKUP_TIMEOUT, tokens.load_missing()).await;
                tokens.load_chains().await;
            }
            Self::Kmip { engine, .. } => {
                let late =
                    |_| Some("kmip: calls may fail, because no node has answered".to_owned());
                let problem =
                    timeout(LOOKUP_TIMEOUT, engine.check_parent()).await.unwrap_or_else(late);
                for warning in problem.into_iter().chain(engine.alias_warning()) {
                    log(&format!("warning: {warning}"));
                }
            }
            _ => {}
        }
    }

    /// Reads the files, and opens the listener. Only the listener can fail.
    pub(super) async fn open<'a>(
        &self,
        allow_group: bool,
        stop: impl Future<Output = ()> + 'a,
    ) -> Result<Server<'a>, SetupError> {
        Ok(match self {
            Self::AwsPort { address, credentials, routes } => {
                let port = ReservedPort::reserve(*address)?;
                let entrance = aws::Entrance::with_key(port, credentials.clone()).await?;
                Server::new(entrance.endpoint(), aws::serve(entrance, routes.clone(), &log, stop))
            }
            Self::AwsSocket { path, routes } => {
                let entrance = aws::Entrance::on_socket(path.clone(), allow_group).await?;
                Server::new(entrance.endpoint(), aws::serve(entrance, routes.clone(), &log, stop))
            }
            Self::Kubernetes { path, provider } => {
                let socket = kubernetes::Socket::open(path.clone(), allow_group).await?;
                Server::new(
                    socket.endpoint(),
                    kubernetes::serve(socket, provider.clone(), &log, stop),
                )
            }
            Self::Pkcs11 { path, tokens } => {
                let socket = pkcs11::Socket::open(path.clone(), allow_group).await?;
                Server::new(socket.endpoint(), pkcs11::serve(socket, tokens.clone(), &log, stop))
            }
            Self::Kmip { address, paths, engine } => {
                let entrance = kmip::Entrance::open(*address, paths.clone()).await?;
                Server::new(entrance.endpoint(), kmip::serve(entrance, engine.clone(), &log, stop))
            }
            Self::Transit { address, token_file, mounts, cluster } => {
                let entrance = transit::Entrance::open(address, token_file.clone()).await?;
                let engine = transit::Engine::new(cluster.clone(), mounts.clone());
                Server::new(entrance.endpoint(), transit::serve(entrance, engine, &log, stop))
            }
        })
    }

    /// A line for each unusable file, key or address.
    pub(super) async fn check(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let listener = match self {
            Self::AwsPort { address, credentials, .. } => {
                problems.extend(aws::LocalAccessKey::check(credentials.clone()).await);
                check_port(*address)
            }
            Self::AwsSocket { path, .. } => check_socket(path).await,
            Self::Kubernetes { path, provider } => {
                problems.extend(provider.check().await);
                check_socket(path).await
            }
            Self::Pkcs11 { path, tokens } => {
                problems.extend(tokens.check().await);
                check_socket(path).await
            }
            Self::Kmip { address, paths, engine } => {
                problems.extend(engine.check_parent().await);
                problems.extend(paths.clone().check().await);
                check_port(*address)
            }
            Self::Transit { address, token_file, .. } => {
                return transit::Entrance::check(address, token_file.clone()).await;
            }
        };
        problems.extend(listener.err().map(|error| format!("{}{error}", self.prefix(": "))));
        problems
    }
}

impl<'a> Server<'a> {
    fn new(endpoint: String, serving: impl Future<Output = ()> + 'a) -> Self {
        Self { endpoint, serving: serving.boxed_local() }
    }
}
