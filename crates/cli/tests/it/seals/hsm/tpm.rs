//! Nodes whose HSM is a TPM: swtpm behind tpm2-pkcs11.

use std::os::unix::fs::PermissionsExt;

use conclave_crypto::rsa::{EncryptingKey, Oaep};
use conclave_hsm_faults::swtpm::{self, SoftTpm};
use conclave_seal::{StoredShare, WrappedShare};

use crate::harness::traffic::encrypt_often;
use crate::harness::{Cluster, LONG, json, run, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

/// Makes a new TPM the node's seal, from the next start on. All tokens have the same label and PIN.
fn attach_tpm(cluster: &mut Cluster, id: &str) -> SoftTpm {
    let dir = cluster.dir.path().join(id).join("tpm");
    let tpm = SoftTpm::create(&dir, "conclave");
    let pin = dir.join("pin");
    std::fs::write(&pin, swtpm::PIN).unwrap();
    std::fs::set_permissions(&pin, std::fs::Permissions::from_mode(0o600)).unwrap();
    let node = cluster.node_mut(id);
    node.env.extend(tpm.env());
    let text = std::fs::read_to_string(&node.config).unwrap();
    let seal = format!(
        "[seal]\ntype = \"pkcs11\"\n[seal.pkcs11]\nmodule = {:?}\ntoken_label = \"conclave\"\npin_file = {pin:?}\n",
        swtpm::module()
    );
    std::fs::write(&node.config, format!("{text}\n{seal}")).unwrap();
    tpm
}

/// Waits until the node gives `reason`, and asserts that the node is sealed.
fn wait_sealed(cluster: &Cluster, id: &str, reason: &str) {
    wait_for(&format!("{id} to say {reason:?}"), LONG, || {
        let status = cluster.own_status(id)?;
        assert_eq!(status["state"], "sealed", "{status}");
        status["detail"].as_str()?.contains(reason).then_some(())
    });
}

#[test]
#[ignore = "long: a further fault"]
fn three_nodes_open_with_their_own_tpms_and_with_nothing_else() {
    if !swtpm::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap();
    let mut tpms = ALL.map(|id| {
        cluster.kill(id);
        attach_tpm(&mut cluster, id)
    });
    for id in ALL {
        cluster.launch(id, &[]);
    }
    cluster.unseal_all(&ALL);
    for id in ALL {
        run(&mut cluster.change_seal_command(id, "pkcs11", &[1, 2, 3]));
    }
    for id in ALL {
        wait_for("the new seal", LONG, || {
            (cluster.own_status(id)?["seal"] == "pkcs11").then_some(())
        });
    }

    // The second key of a process needs the TPM's slots that the first key has filled.
    let rotated =
        json(cluster.cli().args(["--output", "json", "operator", "rotate-root"])).unwrap();
    assert_eq!(rotated["missing"], serde_json::json!([]), "{rotated}");
    // A dealing that conflicts with the last change of a seal starts over, with the next epoch.
    let epoch = rotated["share_epoch"].as_u64().unwrap();
    for id in ALL {
        wait_for("the older key to be destroyed", LONG, || {
            cluster.log_of(id).contains("were destroyed in the token").then_some(())
        });
        assert!(!cluster.log_of(id).contains("the HSM is not ready"), "{}", cluster.log_of(id));
    }

    // All servers lose power, and open without a person.
    for (id, tpm) in ALL.into_iter().zip(&mut tpms) {
        cluster.kill(id);
        tpm.lose_power();
    }
    let labels = tpms[2].labels();
    let is_newest = |label: &String| label.ends_with(&format!("/{epoch}"));
    assert!(labels.len() == 2 && labels.iter().all(is_newest), "{labels:?}");
    for id in ALL {
        cluster.launch(id, &[]);
    }
    for id in ALL {
        cluster.wait_state(id, "open");
    }
    encrypt_often(&cluster, key, &ALL, 10, 2);

    // The whole disk of n3, with its key store and the right PIN, meets the TPM of n2.
    for (id, tpm) in ALL.into_iter().zip(&mut tpms).skip(1) {
        cluster.kill(id);
        tpm.reboot();
    }
    let other: Vec<_> = tpms[1].env().into_iter().collect();
    let other_tpm: Vec<_> =
        other.iter().filter(|(name, _)| name.ends_with("TCTI")).cloned().collect();
    cluster.launch("n3", &other_tpm);
    wait_sealed(&cluster, "n3", "C_Login");
    cluster.kill("n3");
    tpms[1].reboot();
    // The TPM has counted each attempt with the foreign key store as a wrong PIN.
    tpms[1].clear_lockout();
    // The key store of n2 does not help.
    cluster.launch("n3", &other);
    wait_sealed(&cluster, "n3", "does not hold the key");
    cluster.kill("n3");

    // Somebody with the public key encrypts a share of their choice.
    let file = cluster.domain_dir("n3").join(format!("shares/{epoch}"));
    let genuine = std::fs::read(&file).unwrap();
    let stored = StoredShare::parse(&genuine).unwrap();
    let wrapped = stored.share.wrapped();
    assert_eq!(wrapped[..2], [2, 2], "RSA-OAEP with SHA-256");
    WrappedShare::parse(&stored.share.encode()).expect("the share is within the limit");
    let public = EncryptingKey::from_spki(&tpms[2].public_key(&labels[0])).unwrap();
    let ciphertext = public.encrypt(Oaep::Sha256, &[7; 32]).unwrap();
    let at = genuine.windows(256).position(|window| window == &wrapped[18..274]).unwrap();
    let mut forged = genuine.clone();
    forged[at..at + 256].copy_from_slice(&ciphertext);
    std::fs::write(&file, forged).unwrap();
    cluster.launch("n3", &[]);
    wait_sealed(&cluster, "n3", "is damaged or belongs to another node");
    cluster.kill("n3");

    std::fs::write(&file, genuine).unwrap();
    tpms[2].reboot();
    cluster.launch("n3", &[]);
    cluster.wait_state("n3", "open");
}
