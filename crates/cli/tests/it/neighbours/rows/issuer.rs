//! An OIDC issuer whose keys the leader follows, and which changes its key during the failure.

use std::fs;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;

use crate::harness::faults::issuer::{IssuerKey, KeyServer};
use crate::harness::{Cluster, run};
use crate::neighbours::nodes::{self, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_any_node};

const URL: &str = "https://pods.test";
const FAILING: Cell = Cell::reports(&[on_any_node("issuer-fetch-failing", "pods")]);

pub const ROW: Row = Row {
    name: "OIDC issuer",
    impact: "logins under a new key; known keys work until they reach their maximum age",
    // The pause after a failed fetch. A token under the new key causes the first one.
    slowest_loop_secs: 15,
    start,
    hangs: FAILING,
    fails: FAILING,
    full: FAILING,
    empty: Cell::differs(
        &[on_any_node("issuer-keys-expired", "pods")],
        "An issuer that publishes an empty key set withdraws all its keys, as it may have to after \
         a theft. So all its logins fail until it publishes a key again.",
    ),
};

struct Issuer {
    cluster: Cluster,
    response: Arc<Mutex<Option<(u16, String)>>>,
    key: IssuerKey,
    /// A token under the key before `key`.
    old_token: String,
}

fn start() -> Box<dyn Fixture> {
    let cluster = nodes::start_with("", &["--sigv4"], &[]);
    let key = IssuerKey::generate(URL, "first");
    let response = Arc::new(Mutex::new(Some((200, key.key_set.clone()))));
    let shared = Arc::clone(&response);
    let server = KeyServer::start(move || shared.lock().clone());

    let dir = cluster.dir.path();
    let statement = json!({ "Effect": "Allow", "Action": "kms:GenerateRandom", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": statement });
    fs::write(dir.join("role.json"), policy.to_string()).unwrap();
    fs::write(dir.join("issuer-ca.pem"), server.ca_pem).unwrap();
    let source = format!("--keys-url {} --keys-ca issuer-ca.pem", server.url);
    let add = format!("issuer add pods --url {URL} --audience kms {source}");
    run(cluster.command(&add, &[1, 2, 3]).current_dir(dir));
    run(cluster.command("role create app --policy role.json", &[]).current_dir(dir));
    run(&mut cluster.command("role trust app --issuer pods --subject pod", &[1, 2, 3]));

    let issuer = Issuer { cluster, response, key, old_token: String::new() };
    eventually("the first login", || issuer.log_in(&issuer.key.token));
    Box::new(issuer)
}

impl Issuer {
    fn log_in(&self, token: &str) -> Result<(), String> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("token"), token).unwrap();
        let mut login =
            self.cluster.command("login --role app --token-file token --out session", &[]);
        login.args(["--endpoints", &self.cluster.env()["CONCLAVE_SIGV4_ENDPOINTS"]]);
        let output = login.current_dir(&dir).output().unwrap();
        require(output.status.success(), String::from_utf8_lossy(&output.stderr))
    }
}

impl Fixture for Issuer {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        *self.response.lock() = match failure {
            Failure::Hangs => None,
            Failure::Fails => Some((500, "internal error".to_owned())),
            Failure::Full => Some((429, "too many requests".to_owned())),
            Failure::Empty => Some((200, r#"{"keys":[]}"#.to_owned())),
        };
        let next = IssuerKey::generate(URL, &format!("{failure:?}"));
        self.old_token = std::mem::replace(&mut self.key, next).token;
        self.log_in(&self.key.token).expect_err("no node can know the new key");
    }

    fn assert_effect(&mut self, failure: Failure) {
        let login = self.log_in(&self.old_token);
        assert_eq!(login.is_err(), failure == Failure::Empty, "{login:?}");
    }

    fn repair(&mut self, _: Failure) {
        *self.response.lock() = Some((200, self.key.key_set.clone()));
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        // A known key causes no fetch, so its end shows that the leader has retried by itself.
        eventually("the old key to end", || {
            require(self.log_in(&self.old_token).is_err(), "it works")
        });
        self.log_in(&self.key.token).unwrap();
    }
}
