//! The device of a key store, and the module that reaches it.

use conclave_hsm_faults::control::{Control, Faults};
use serde_json::Value;

use super::seals::{CKR_DEVICE_ERROR, CKR_DEVICE_MEMORY, kms_outage};
use crate::harness::key_store::DevStore;
use crate::harness::{Cluster, json};
use crate::neighbours::nodes::{self, ALL, eventually};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_each_node};
use crate::seals::kms::mock_aws::MockAws;

const FAILING: Symptom = on_each_node("key-store-failing", "main");
const UNUSABLE: Symptom = on_each_node("key-store-object-unusable", "main.default");
const KEY: &str = "alias/hsm-example";

pub const TOKEN: Row = Row {
    name: "HSM of a key store",
    impact: "every use of that store's keys",
    // The check of the objects.
    slowest_loop_secs: 60,
    start: || start_with_token(false),
    hangs: Cell::reports(&[FAILING]),
    fails: Cell::reports(&[FAILING]),
    full: Cell::reports(&[UNUSABLE]),
    empty: Cell::reports(&[UNUSABLE]),
};

pub const CRASHING_MODULE: Row = Row {
    name: "module of a key store, if it crashes",
    start: || start_with_token(true),
    hangs: Cell::Impossible("a crash ends the call"),
    full: Cell::Impossible("it keeps no data"),
    empty: Cell::Impossible("it keeps no data"),
    ..TOKEN
};

pub const KMS: Row = Row {
    name: "KMS that serves as a key store",
    start: start_with_kms,
    full: Cell::reports(&[FAILING]),
    empty: Cell::reports(&[FAILING]),
    ..TOKEN
};

struct Token {
    cluster: Cluster,
    control: Control,
    /// Whether a failing call ends the module's process.
    crashes: bool,
}

fn start_with_token(crashes: bool) -> Box<dyn Fixture> {
    let mut cluster = nodes::start_with("", &["--key-store"], &[]);
    let control = DevStore::of(&cluster).make_faulty(&mut cluster);
    nodes::reconfigure(&mut cluster, |_, _| {});
    wait_for_store(&cluster);
    Box::new(Token { cluster, control, crashes })
}

impl Fixture for Token {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        let failing = |code| Faults { fail_always: Some(code), ..Faults::default() };
        match failure {
            Failure::Hangs => self.control.set(&Faults { hang: true, ..Faults::default() }),
            Failure::Fails if self.crashes => {
                self.control.set(&Faults { crash: true, ..Faults::default() });
            }
            Failure::Fails => self.control.set(&failing(CKR_DEVICE_ERROR)),
            Failure::Full => self.control.set(&failing(CKR_DEVICE_MEMORY)),
            Failure::Empty => DevStore::of(&self.cluster).tokens().remove_tokens(),
        }
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_only_uses_stop(&self.cluster);
    }

    fn repair(&mut self, failure: Failure) {
        open_stopped_node(&mut self.cluster);
        match failure {
            Failure::Empty => DevStore::of(&self.cluster).tokens().restore_tokens(),
            _ => self.control.set(&Faults::default()),
        }
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        wait_for_store(&self.cluster);
    }
}

struct OtherKms {
    cluster: Cluster,
    kms: MockAws,
    _credentials: tempfile::NamedTempFile,
}

fn start_with_kms() -> Box<dyn Fixture> {
    let kms = MockAws::start();
    let credentials = tempfile::NamedTempFile::new().unwrap();
    let profile = "[default]\naws_access_key_id = DUMMY\naws_secret_access_key = dummy\n";
    std::fs::write(&credentials, profile).unwrap();
    let cluster = nodes::start(&format!(
        "[key_stores.main]\nprovider = 'aws'\nendpoint = {:?}\n\
         key_arn = 'arn:aws:kms:eu-west-1:111122223333:key/{}'\n\
         credentials = {{ source = 'file', path = {:?} }}\n",
        kms.url,
        uuid::Uuid::new_v4(),
        credentials.path(),
    ));
    nodes::call(&cluster, "hsm connect main").unwrap();
    nodes::call(&cluster, &format!("key create --alias {KEY} --hsm main")).unwrap();
    wait_for_store(&cluster);
    Box::new(OtherKms { cluster, kms, _credentials: credentials })
}

impl Fixture for OtherKms {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        self.kms.set_outage(Some(kms_outage(failure)));
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_only_uses_stop(&self.cluster);
    }

    fn repair(&mut self, _: Failure) {
        open_stopped_node(&mut self.cluster);
        self.kms.set_outage(None);
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        wait_for_store(&self.cluster);
    }
}

/// No node uses the key of the store, but its administration goes on.
fn assert_only_uses_stop(cluster: &Cluster) {
    for id in ALL {
        let error = use_key(cluster, id).unwrap_err();
        assert!(error.contains("cannot use"), "{id}: {error}");
    }
    for verb in ["disable", "enable", "rotate"] {
        nodes::call(cluster, &format!("key {verb} {KEY}")).unwrap();
    }
}

/// A start and an unseal need no store.
fn open_stopped_node(cluster: &mut Cluster) {
    let id = ALL.into_iter().find(|id| cluster.has_exited(id)).unwrap();
    cluster.restart(id);
    cluster.unseal(id);
}

fn wait_for_store(cluster: &Cluster) {
    for id in ALL {
        eventually(&format!("{id} to use its store"), || use_key(cluster, id));
    }
}

fn use_key(cluster: &Cluster, id: &str) -> Result<Value, String> {
    json(cluster.cli_at(id).args(["data-key", KEY, "--timeout", "10", "--output", "json"]))
}
