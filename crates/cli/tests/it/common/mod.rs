//! Runs the `conclave` command against a scripted node.

#[path = "../../../../client/tests/it/common/scripted.rs"]
#[allow(dead_code, reason = "the tests of conclave-client use the rest")]
mod scripted;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Output, Stdio},
    sync::Arc,
    time::SystemTime,
};

use conclave_crypto::{Key, sharing::Share};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial, api_server_config};
use conclave_proto::v1::StatusResponse;
use conclave_seal::operator_share::OperatorShare;
pub(crate) use scripted::{Call, ScriptedResponse};
use scripted::{ResponseFn, serve};
use serde_json::Value;
use tokio::{net::TcpListener, runtime::Runtime};

/// A temporary directory with certificates from `conclave pki`, and optionally a scripted node.
pub(crate) struct CliFixture {
    dir: tempfile::TempDir,
    pub(crate) endpoint: String,
    _runtime: Option<Runtime>,
}

impl CliFixture {
    pub(crate) fn without_node() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let world = Self { dir, endpoint: "https://127.0.0.1:1".to_owned(), _runtime: None };
        let dir = world.path("pki");
        let dir = dir.to_str().unwrap();
        world.ok(&["pki", "init", "--cluster", "test", "--dir", dir]);
        world.ok(&["pki", "issue", "client", "ops", "--dir", dir]);
        world.ok(&["pki", "issue", "node", "n1", "--dir", dir, "--host", "127.0.0.1"]);
        world
    }

    pub(crate) fn with_node(
        respond: impl Fn(&Call) -> ScriptedResponse + Send + Sync + 'static,
    ) -> Self {
        Self::with_node_at(|_| respond)
    }

    /// Like [`Self::with_node`], for a listing, which also asks for the caller's account.
    pub(crate) fn with_one_account(
        respond: impl Fn(&Call) -> ScriptedResponse + Send + Sync + 'static,
    ) -> Self {
        Self::with_node(move |call| match call.path.as_str() {
            "/conclave.v1.Cluster/Status" => ScriptedResponse::of(&StatusResponse::default()),
            _ => respond(call),
        })
    }

    /// Like [`Self::with_node`], for responses that contain the node's `host:port`.
    pub(crate) fn with_node_at<A>(respond: impl FnOnce(String) -> A) -> Self
    where
        A: Fn(&Call) -> ScriptedResponse + Send + Sync + 'static,
    {
        let mut world = Self::without_node();
        let files = TlsFiles {
            ca: world.path("pki/ca.pem"),
            cert: world.path("pki/n1.pem"),
            key: world.path("pki/n1.key"),
        };
        let material = TlsMaterial::load(&files, &[IdentityKind::Node], SystemTime::now()).unwrap();
        let tls = api_server_config(&material, &"test".parse().unwrap()).unwrap();
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        world.endpoint = format!("https://{address}");
        let respond: ResponseFn = Arc::new(respond(address));
        runtime.spawn(serve(listener, tls, respond));
        world._runtime = Some(runtime);
        world
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(crate::harness::binary());
        command
            .args(args)
            .current_dir(self.dir.path())
            .env("CONCLAVE_ENDPOINTS", &self.endpoint)
            .env("CONCLAVE_CA_CERT", "pki/ca.pem")
            .env("CONCLAVE_CLIENT_CERT", "pki/ops.pem")
            .env("CONCLAVE_CLIENT_KEY", "pki/ops.key")
            .env_remove("CONCLAVE_AUDIT_KEY")
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let done = self.run(args);
        assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    pub(crate) fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.ok(&[args, &["--output", "json"]].concat())).unwrap()
    }

    pub(crate) fn fails(&self, code: i32, args: &[&str]) -> String {
        let done = self.run(args);
        let stderr = String::from_utf8(done.stderr).unwrap();
        assert_eq!(done.status.code(), Some(code), "{args:?}: {stderr}");
        assert!(done.stdout.is_empty(), "{args:?}");
        stderr
    }
}

/// A well-formed operator share, because the command checks a share before sending the share.
pub(crate) fn share_text(x: u8) -> String {
    let share = OperatorShare {
        domain: conclave_seal::DomainId([0xd0; 16]),
        generation: conclave_seal::OperatorGeneration(1),
        threshold: 2,
        share: Share { x, y: Key::from_slice(&[x; 32]).unwrap() },
    };
    share.to_text().expose().to_owned()
}

pub(crate) fn mode(path: &PathBuf) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}
