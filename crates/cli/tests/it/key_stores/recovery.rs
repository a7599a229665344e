//! Key stores in the preview of a restore or a recovery, and in a restore drill.

use std::fs;
use std::process::Command;

use conclave_hsm_faults::CONTROL_VARIABLE;
use conclave_hsm_faults::control::Control;
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use serde_json::Value;

use crate::harness::journal::Site;
use crate::harness::shell::assert_contains;
use crate::harness::{conclave, json, run};

/// Starts one node with the store `main`, and returns the fingerprint of its secret.
fn start() -> (Site, String) {
    let site = Site::with_folder(1, &["--key-store"]);
    let connected = site.call("hsm connect main");
    let fingerprint = connected["default_secret"]["fingerprint"].as_str().unwrap().to_owned();
    (site, fingerprint)
}

/// The verdict of a drill, and the detail of its check `name`.
fn outcome(drill: &mut Command, name: &str) -> (String, String) {
    let output = drill.output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    let mut checks = report["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["name"] == name).unwrap_or_else(|| panic!("{report}"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    (text(&report["verdict"]), text(&check["detail"]))
}

#[test]
fn a_restore_and_a_recovery_list_the_objects_without_a_device() {
    if !softhsm::ready() {
        return;
    }
    let (mut site, fingerprint) = start();
    site.call(&format!("backup create --to {}", site.location));
    site.call("hsm disconnect main");
    let history = site.path("audit.jsonl");
    site.call(&format!("audit export --out {}", history.display()));
    site.kill("n1");
    fs::remove_dir_all(site.cluster.dir.path().join("key-store")).unwrap();

    let mut preview = site.with_shares(&format!("backup restore {} --dry-run", site.location));
    let preview = json(preview.arg("--history").arg(&history)).unwrap();
    let store = &preview["key_stores"][0];
    assert_eq!(store["state"], "connected", "{preview}");
    assert_eq!(store["objects"][0]["fingerprint"], fingerprint.as_str());
    assert_eq!(preview["undone"]["changes"][0]["action"], "DisconnectCustomKeyStore");

    let node = site.cluster.node("n1");
    let old_disk = site.path("old-disk");
    fs::rename(&node.data_dir, &old_disk).unwrap();
    let mut begin = site.with_shares("recover begin --yes");
    let begun = begin.arg("--data-dir").arg(old_disk).arg("--config").arg(&node.config);
    let begun = begun.output().unwrap();
    let review = String::from_utf8(begun.stderr).unwrap();
    assert!(begun.status.success(), "{review}");
    assert_contains(&review, &["key store main: disconnected, keys: 1", &fingerprint]);
}

#[test]
#[ignore = "long: runs five drills"]
fn a_drill_tests_exactly_the_stores_in_its_file() {
    if !softhsm::ready() {
        return;
    }
    let (site, _) = start();
    site.call("key create --alias ordinary");
    site.call(&format!("backup create --to {}", site.location));
    let control = Control::new(&site.path("faults"));
    let drill = |key: &str, store: Option<&str>| {
        let line = format!("drill restore --rto 10m --key {key} --from {}", site.location);
        let mut drill = site.with_shares(&line);
        drill.arg("--report-dir").arg(site.path("reports")).env(CONTROL_VARIABLE, control.path());
        if let Some(name) = store {
            let module = conclave_hsm_faults::module_path();
            let text =
                format!("[key_stores.{name}]\nmodule = {module:?}\ntoken_label = 'key-store'\n");
            fs::write(site.path("stores.toml"), text).unwrap();
            drill.arg("--key-stores").arg(site.path("stores.toml"));
        }
        drill
    };

    let (verdict, detail) = outcome(&mut drill("ordinary", None), "key store main");
    assert!(verdict == "succeeded" && detail.starts_with("NOT TESTED"), "{verdict}: {detail}");
    let typo = drill("ordinary", Some("mian")).output().unwrap();
    assert!(!typo.status.success());
    assert_contains(&String::from_utf8(typo.stderr).unwrap(), &["sections for mian", "are main"]);
    assert!(control.calls().is_empty(), "{:?}", control.calls());
    let (verdict, detail) = outcome(&mut drill("hsm-example", None), "key");
    assert!(verdict == "blocked" && detail.contains("--key-stores"), "{verdict}: {detail}");

    let (verdict, detail) = outcome(&mut drill("hsm-example", Some("main")), "key store main");
    assert_eq!(verdict, "succeeded", "{detail}");
    assert_contains(&detail, &["right fingerprint: 1", "decrypts"]);
    assert!(!control.calls().is_empty());

    // A token with the right PIN and label, but another secret.
    let pin_file = site.cluster.dir.path().join("key-store/pin");
    fs::create_dir(site.path("other-hsm")).unwrap();
    let other = SoftHsm::create(&site.path("other-hsm"));
    other.add_token("key-store", fs::read_to_string(&pin_file).unwrap().trim());
    let mut create = conclave();
    create.args(["hsm", "create-key", "--token-label", "key-store", "--label", "main.default"]);
    create.arg("--module").arg(softhsm::module()).arg("--pin-file").arg(pin_file);
    run(create.env("SOFTHSM2_CONF", other.configuration()));
    let mut wrong = drill("ordinary", Some("main"));
    let (verdict, detail) =
        outcome(wrong.env("SOFTHSM2_CONF", other.configuration()), "key store main");
    assert!(verdict == "failed" && detail.contains("another fingerprint"), "{verdict}: {detail}");
}
