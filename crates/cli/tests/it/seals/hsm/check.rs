//! `conclave hsm check` on SoftHSM, on a TPM, and on tokens with defects.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use conclave_hsm_faults::control::{Control, Faults};
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use conclave_hsm_faults::swtpm::{self, PIN, SoftTpm};
use conclave_hsm_faults::{CONTROL_VARIABLE, module_path};
use serde_json::{Value, json};

use crate::harness::conclave;
use crate::harness::files::read_tree;

const CKM_RSA_PKCS_OAEP: u64 = 0x9;
const CKM_AES_GCM: u64 = 0x1087;
const CKR_ACTION_PROHIBITED: u64 = 0x1b;

fn check() -> Command {
    let mut command = conclave();
    command.args(["--output", "json", "hsm", "check"]).env("PIN", PIN);
    command
}

/// Asserts the exit code. Returns the result and the error output.
fn finish(command: &mut Command, code: i32) -> (Value, String) {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!error.contains(PIN), "{error}");
    (serde_json::from_slice(&output.stdout).unwrap_or_default(), error)
}

#[test]
fn the_check_names_what_a_token_lacks_and_leaves_no_key() {
    if !softhsm::ready() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let tokens = SoftHsm::create(dir.path());
    tokens.add_token("n1", PIN);
    let control = Control::new(&dir.path().join("faults"));
    let files = || read_tree(&dir.path().join("tokens")).into_keys().collect::<Vec<_>>();
    let before = files();
    let check_with = |faults: &Faults, pin: &str, code| {
        control.set(faults);
        let mut command = check();
        command.args(["--token-label", "n1", "--pin-env", "PIN", "--module"]).arg(module_path());
        command.env("SOFTHSM2_CONF", tokens.configuration()).env(CONTROL_VARIABLE, control.path());
        finish(command.env("PIN", pin), code)
    };
    let hiding = |codes: &[u64]| Faults { hidden_mechanisms: codes.to_vec(), ..Faults::default() };
    let refusing = |function: &str| Faults {
        functions: vec![function.to_owned()],
        fail_always: Some(CKR_ACTION_PROHIBITED),
        ..Faults::default()
    };

    let (result, error) = check_with(&Faults::default(), "wrong", 1);
    assert!(result["usable"] == false && error.contains("refused the PIN"), "{error}");
    assert_eq!(control.count("C_Login"), 1);
    for (faults, mechanism) in [(hiding(&[]), "AES-GCM"), (hiding(&[CKM_AES_GCM]), "RSA-OAEP")] {
        let (result, _) = check_with(&faults, PIN, 0);
        assert_eq!((&result["usable"], &result["mechanism"]), (&json!(true), &json!(mechanism)));
        assert_eq!(result["steps"].as_array().unwrap().len(), 6, "{result}");
    }
    let (_, error) = check_with(&hiding(&[CKM_AES_GCM, CKM_RSA_PKCS_OAEP]), PIN, 1);
    assert!(error.contains("CKM_AES_GCM for AES-GCM, nor CKM_RSA_PKCS_OAEP for"), "{error}");
    let (result, error) = check_with(&refusing("C_Decrypt"), PIN, 1);
    assert!(error.contains("wrap failed: the token refuses C_Decrypt"), "{error}");
    assert!(result["leftover_key"].is_null(), "{result}");
    assert_eq!(files(), before);

    let (result, error) = check_with(&refusing("C_DestroyObject"), PIN, 1);
    assert!(error.contains(result["leftover_key"].as_str().unwrap()), "{error}");
    assert_ne!(files(), before);
}

#[test]
fn a_token_that_a_kill_has_emptied_is_missing_until_the_harness_repairs_it() {
    if !softhsm::ready() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let tokens = SoftHsm::create(dir.path());
    tokens.add_token("n1", PIN);
    let mut command = check();
    command.args(["--token-label", "n1", "--pin-env", "PIN", "--module"]).arg(softhsm::module());
    command.env("SOFTHSM2_CONF", tokens.configuration());

    let token = std::fs::read_dir(dir.path().join("tokens")).unwrap().next().unwrap().unwrap();
    std::fs::write(token.path().join("token.object"), "").unwrap();
    let (_, error) = finish(&mut command, 1);
    assert!(error.contains(r#"no token with the label \"n1\" is present"#), "{error}");
    tokens.repair_tokens();
    assert_eq!(finish(&mut command, 0).0["usable"], true);
}

#[test]
fn the_check_takes_the_token_from_a_configuration() {
    if !softhsm::ready() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let tokens = SoftHsm::create(dir.path());
    tokens.add_token("n1", PIN);
    let pin = dir.path().join("pin");
    std::fs::write(&pin, PIN).unwrap();
    std::fs::set_permissions(&pin, std::fs::Permissions::from_mode(0o600)).unwrap();
    let node = "data_dir = \"data\"\nzone = \"a\"\n[api]\nlisten = \"127.0.0.1:7400\"\n[peer]\nlisten = \"127.0.0.1:7401\"\n\
                [tls]\nca = \"ca.pem\"\ncert = \"n1.pem\"\nkey = \"n1.key\"\n";
    let seal = format!(
        "[seal]\ntype = \"pkcs11\"\n[seal.pkcs11]\nmodule = {:?}\ntoken_label = \"n1\"\n",
        softhsm::module()
    );
    let (file, credential) =
        (format!("{seal}pin_file = \"pin\""), format!("{seal}pin_credential = \"p\""));
    for (section, flags, code, part) in [
        (file.as_str(), &[][..], 0, ""),
        (&credential, &["--pin-env", "PIN"], 0, ""),
        (&credential, &[], 2, "give the PIN with --pin-file"),
        (&file, &["--pin-env", PIN], 2, "not the PIN"),
        (&file, &["--token-label", "n2"], 2, "cannot be used with"),
        ("", &[], 2, "has no section [seal.pkcs11]"),
    ] {
        let config = dir.path().join("conclave.toml");
        std::fs::write(&config, format!("{node}{section}")).unwrap();
        let mut command = check();
        command
            .arg("--config")
            .arg(&config)
            .args(flags)
            .env("SOFTHSM2_CONF", tokens.configuration());
        let (result, error) = finish(&mut command, code);
        assert!(error.contains(part), "{error}");
        assert_eq!(result["token"]["label"] == "n1", code == 0, "{result}");
    }
}

#[test]
fn a_tpm_passes_the_check_until_power_losses_lock_it() {
    if !swtpm::ready() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut tpm = SoftTpm::create(dir.path(), "n1");
    let check_tpm = |tpm: &SoftTpm, code| {
        let mut command = check();
        command.args(["--token-label", "n1", "--pin-env", "PIN", "--module"]).arg(swtpm::module());
        finish(command.envs(tpm.env()), code)
    };
    let (result, error) = check_tpm(&tpm, 0);
    assert_eq!(result["mechanism"], "RSA-OAEP");
    assert_eq!(result["token"]["model"], "SW TPM");
    assert!(!error.contains("Mechanism"), "{error}");
    for _ in 0..3 {
        assert!(tpm.labels().is_empty());
        tpm.lose_power();
    }
    let (_, error) = check_tpm(&tpm, 1);
    assert!(error.contains("tpm2_dictionarylockout"), "{error}");
    tpm.clear_lockout();
    assert!(tpm.labels().is_empty());
}

#[test]
fn the_check_of_a_store_finds_what_create_key_has_made_and_changes_nothing() {
    if !softhsm::ready() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let tokens = SoftHsm::create(dir.path());
    tokens.add_token("prod", PIN);
    let control = Control::new(&dir.path().join("faults"));
    let section = format!("[key_stores.main]\nmodule = {:?}\ntoken_label = 'prod'", module_path());
    std::fs::write(dir.path().join("node.toml"), section).unwrap();
    std::fs::write(dir.path().join("secret"), "07".repeat(32) + "\n").unwrap();
    let run = |line: &str, code| {
        let mut command = conclave();
        command.args(["--output", "json", "hsm"]).args(line.split(' '));
        command.args(["--config", "node.toml", "--pin-env", "PIN"]).current_dir(dir.path());
        command.env("SOFTHSM2_CONF", tokens.configuration()).env(CONTROL_VARIABLE, control.path());
        finish(command.env("PIN", PIN), code)
    };
    assert!(run("check --store main", 1).1.contains("create-key --label main.default"));
    let (pair, _) = run("create-key --label main.ca --spec ECC_NIST_P384", 0);
    let (secret, _) = run("create-key --label main.default --in secret", 0);
    let key = conclave_crypto::Key::from_slice(&[7; 32]).unwrap();
    let fingerprint = conclave_crypto::hmac_sha256(&key, &[b"conclave/hsm-fingerprint/v1"]);
    assert_eq!(secret["fingerprint"], hex::encode(fingerprint));
    assert!(run("create-key --label main.default", 1).1.contains("already has an object"));

    let changes = control.changing_calls();
    let (checked, _) = run("check --store main", 0);
    for (index, created) in [pair, secret].iter().enumerate() {
        for field in ["label", "spec", "fingerprint", "weaknesses"] {
            assert_eq!(checked["objects"][index][field], created[field]);
        }
    }
    assert_eq!(checked["objects"][0]["spec"], "ECC_NIST_P384");
    assert_eq!(control.changing_calls(), changes);

    control.set(&Faults { crash: true, ..Faults::on("C_Sign") });
    assert!(run("check --store main", 1).1.contains("has ended"));
}
