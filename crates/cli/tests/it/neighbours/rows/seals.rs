//! The HSM, the KMS or the key file that unseals each node.

use conclave_hsm_faults::control::{Control, Faults};

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::neighbours::nodes::{self, ALL, call, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_each_node};
use crate::seals::kms::mock_aws::{MockAws, Outage};
use crate::seals::kms::{pin_own_domain, write_private, write_seal};

/// The name of the file beside each node's configuration.
pub const CREDENTIALS_FILE: &str = "aws-credentials";
pub const KMS_FAILED: Symptom = on_each_node("kms-failed", "KMS");
const HSM_FAILED: Symptom = on_each_node("hsm-failed", "HSM");
const KEY_FILE_FAILED: Symptom = on_each_node("key-file-failed", "key file");
pub const CKR_DEVICE_ERROR: u64 = 0x30;
pub const CKR_DEVICE_MEMORY: u64 = 0x31;

pub const HSM: Row = Row {
    name: "HSM",
    impact: "unsealing and rekeying",
    // The check of the share.
    slowest_loop_secs: 10,
    start: start_with_hsms,
    hangs: Cell::reports(&[HSM_FAILED]),
    fails: Cell::reports(&[HSM_FAILED]),
    full: Cell::reports(&[HSM_FAILED]),
    empty: Cell::reports(&[HSM_FAILED]),
};

pub const KMS: Row = Row {
    name: "sealing KMS",
    start: start_with_kms,
    hangs: Cell::reports(&[KMS_FAILED]),
    fails: Cell::reports(&[KMS_FAILED]),
    full: Cell::reports(&[KMS_FAILED]),
    empty: Cell::reports(&[KMS_FAILED]),
    ..HSM
};

pub const KEY_FILE: Row = Row {
    name: "key file of the seal",
    start: start_with_key_files,
    hangs: Cell::reports(&[on_each_node("neighbour-hanging", "seal.key"), KEY_FILE_FAILED]),
    fails: Cell::reports(&[KEY_FILE_FAILED]),
    full: Cell::Impossible("nodes only read it"),
    empty: Cell::reports(&[KEY_FILE_FAILED]),
    ..HSM
};

struct KeyFiles {
    mount: Mount,
    cluster: Cluster,
}

fn start_with_key_files() -> Box<dyn Fixture> {
    let mount = Mount::create(4);
    let mut cluster = nodes::start_with("", &["--seal", "file"], &[]);
    nodes::reconfigure(&mut cluster, |cluster, id| {
        nodes::move_files(cluster, id, &["seal.key"], &mount.path());
    });
    wait_for_unattended_restart(&cluster);
    Box::new(KeyFiles { mount, cluster })
}

impl Fixture for KeyFiles {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        failure.inject_into(&mut self.mount);
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_no_unattended_restart(&self.cluster);
    }

    fn repair(&mut self, _: Failure) {
        self.mount.repair();
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        wait_for_unattended_restart(&self.cluster);
    }
}

struct Hsms {
    cluster: Cluster,
    controls: Vec<Control>,
}

fn start_with_hsms() -> Box<dyn Fixture> {
    let mut cluster = nodes::start_with("", &["--seal", "pkcs11"], &[]);
    let mut controls = Vec::new();
    nodes::reconfigure(&mut cluster, |cluster, id| controls.push(cluster.make_hsm_faulty(id)));
    wait_for_unattended_restart(&cluster);
    Box::new(Hsms { cluster, controls })
}

impl Fixture for Hsms {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        let failing = |code| Faults { fail_always: Some(code), ..Faults::default() };
        for (id, control) in ALL.iter().zip(&self.controls) {
            match failure {
                Failure::Hangs => control.set(&Faults { hang: true, ..Faults::default() }),
                Failure::Fails => control.set(&failing(CKR_DEVICE_ERROR)),
                Failure::Full => control.set(&failing(CKR_DEVICE_MEMORY)),
                Failure::Empty => self.cluster.tokens(id).remove_tokens(),
            }
        }
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_no_unattended_restart(&self.cluster);
    }

    fn repair(&mut self, failure: Failure) {
        for (id, control) in ALL.iter().zip(&self.controls) {
            match failure {
                Failure::Empty => self.cluster.tokens(id).restore_tokens(),
                _ => control.set(&Faults::default()),
            }
        }
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        wait_for_unattended_restart(&self.cluster);
    }
}

struct SealingKms {
    cluster: Cluster,
    kms: MockAws,
}

fn start_with_kms() -> Box<dyn Fixture> {
    let kms = MockAws::start();
    let mut cluster = nodes::start("");
    configure_kms(&cluster, &kms);
    cluster.empty_in(&["local"; 3]);
    cluster.init_again(&[]).unwrap();
    nodes::reconfigure(&mut cluster, |cluster, id| pin_own_domain(cluster, id));
    wait_for_unattended_restart(&cluster);
    Box::new(SealingKms { cluster, kms })
}

impl Fixture for SealingKms {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        self.kms.set_outage(Some(kms_outage(failure)));
        self.kms.take_requests();
    }

    fn assert_effect(&mut self, _: Failure) {
        let requests = self.kms.take_requests().concat();
        for id in ALL {
            assert!(requests.contains(&format!(r#""conclave-node":"{id}""#)), "no call of {id}");
        }
        assert_no_unattended_restart(&self.cluster);
    }

    fn repair(&mut self, _: Failure) {
        self.kms.set_outage(None);
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        wait_for_unattended_restart(&self.cluster);
    }
}

pub fn kms_outage(failure: Failure) -> Outage {
    let response = |status, body| Outage::Response { status, body };
    match failure {
        Failure::Hangs => Outage::Silence,
        Failure::Fails => response("500 Error", r#"{"__type":"KMSInternalException"}"#),
        Failure::Full => response("400 Bad Request", r#"{"__type":"ThrottlingException"}"#),
        Failure::Empty => response("200 OK", "{}"),
    }
}

/// Gives each node a key and credentials of its own, for the next init.
pub fn configure_kms(cluster: &Cluster, kms: &MockAws) {
    for node in &cluster.nodes {
        let profile = format!(
            "[default]\naws_access_key_id = DUMMY{}\naws_secret_access_key = dummy\n",
            node.id.to_uppercase()
        );
        write_private(&node.config.with_file_name(CREDENTIALS_FILE), profile);
        let seal = format!(
            "type = 'kms'\n[seal.kms]\nprovider = 'aws'\nendpoint = {:?}\n\
             key_arn = 'arn:aws:kms:eu-west-1:111122223333:key/{}'\n\
             credentials = {{ source = 'file', path = {CREDENTIALS_FILE:?} }}\n",
            kms.url,
            uuid::Uuid::new_v4(),
        );
        write_seal(&node.config, &seal);
    }
}

pub fn assert_no_unattended_restart(cluster: &Cluster) {
    assert!(!can_restart_unattended(cluster));
}

pub fn wait_for_unattended_restart(cluster: &Cluster) {
    eventually("the seals", || require(can_restart_unattended(cluster), "too few unwrap a share"));
}

fn can_restart_unattended(cluster: &Cluster) -> bool {
    let status = call(cluster, "status").unwrap();
    status["restart_readiness"]["ways"].as_array().unwrap().iter().any(|way| way == "hsm")
}
