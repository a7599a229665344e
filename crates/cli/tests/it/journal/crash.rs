//! A node that crashes during a restore goes on with the journal's keys when it opens again.
//!
//! The node dies at a write to its Raft log. A short run looks for one write between the txn of
//! the recovery and the last `RestoreKey`. `CONCLAVE_JOURNAL_EVERY_WRITE=1` tries every write.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::replay::objects;
use crate::harness::faults::ready;
use crate::harness::faults::trace::{LOG_WRITES, SyscallFault};
use crate::harness::files::copy_tree;
use crate::harness::journal::{Ciphertext, Site};
use crate::harness::{LONG, count_from, json, run, wait_for};

/// Where a short run begins its search. A wrong guess costs only time.
const LIKELY_WRITE: u64 = 11;
const WRITES_MAX: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    BeforeRecovery,
    BeforeLastKey,
    AfterAllKeys,
}

#[test]
#[ignore = "long: a further fault"]
fn a_crash_between_the_recovery_and_its_keys_loses_no_key() {
    if !ready() {
        return;
    }
    let mut site = Site::with_folder(1, &[]);
    let old = site.create_keys(2);
    site.turn_on("follow");
    // The keys are behind a gap, so the node has to add them.
    site.call("principal remove key-user");
    site.wait_until_saved();
    let all = [site.create_keys(6), site.rotate(&old), old].concat();
    site.wait_until_saved();
    site.destroy();
    fs::remove_file(&objects(&site)[0]).unwrap();
    run(&mut site.restore_command(&[]));
    let restored = site.path("restored");
    fs::rename(&site.cluster.node("n1").data_dir, &restored).unwrap();

    let mut moments = Vec::new();
    let tries_all = count_from("CONCLAVE_JOURNAL_EVERY_WRITE", 0) == 1;
    let mut nth = if tries_all { 1 } else { LIKELY_WRITE };
    while (1..WRITES_MAX).contains(&nth) && moments.len() < WRITES_MAX as usize {
        let moment = crash_and_finish(&mut site, &restored, nth, &all);
        eprintln!("write {nth}: {moment:?}");
        moments.push(moment);
        match (moment, tries_all) {
            (Moment::BeforeRecovery, _) | (Moment::BeforeLastKey, true) => nth += 1,
            (Moment::AfterAllKeys, false) => nth -= 1,
            (Moment::BeforeLastKey, false) | (Moment::AfterAllKeys, true) => break,
        }
    }
    assert!(moments.contains(&Moment::BeforeLastKey), "{moments:?}");
}

/// Opens a copy of the `restored` data directory, with a crash at the `nth` write.
fn crash_and_finish(site: &mut Site, restored: &Path, nth: u64, all: &[Ciphertext]) -> Moment {
    copy_tree(restored, &site.cluster.node("n1").data_dir);
    site.start_alone("n1");
    let fault = SyscallFault::killing(&site.cluster, "n1", LOG_WRITES, nth);
    let mut finish = site.with_shares("recover finish").spawn().unwrap();
    wait_for("the crash, or the end of the recovery", LONG, || {
        (site.cluster.has_exited("n1") || finish.try_wait().unwrap().is_some()).then_some(())
    });
    let _ = finish.kill();
    finish.wait().unwrap();
    drop(fault);
    if !site.cluster.has_exited("n1") {
        site.kill("n1");
    }

    site.start_alone("n1");
    wait_for("the node to open", LONG, || json(&mut site.with_shares("recover finish")).ok());
    assert_eq!(site.assert_decrypts(all).len(), all.len());

    let index = |entry: &Value| entry["index"].as_u64().unwrap();
    let mut steps = site.audited("RecoverDomain").into_iter();
    let recovery = index(&steps.find(|it| parameter(it, "step") == Some("commit")).unwrap());
    let reopening = index(site.audited("Open").last().unwrap());
    // After a crash, the node also repeats the txns that have nothing left to add.
    let adds = |entry: &Value| parameter(entry, "VersionsRestored").is_some_and(|it| it != "0");
    let last_key = index(&site.audited("RestoreKey").into_iter().rfind(adds).unwrap());
    site.destroy();
    if reopening < recovery {
        Moment::BeforeRecovery
    } else if reopening < last_key {
        Moment::BeforeLastKey
    } else {
        Moment::AfterAllKeys
    }
}

fn parameter<'a>(entry: &'a Value, name: &str) -> Option<&'a str> {
    entry["parameters"].as_array()?.iter().find(|it| it["name"] == name)?["value"].as_str()
}

#[test]
#[ignore = "long: a further fault"]
fn a_restore_does_not_finish_while_its_saved_keys_are_missing_or_changed() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    // The keys are behind a gap, so the node has to add them.
    site.call("principal remove key-user");
    site.wait_until_saved();
    let keys = site.create_keys(2);
    site.wait_until_saved();
    site.destroy();
    fs::remove_file(&objects(&site)[0]).unwrap();
    run(&mut site.restore_command(&[]));
    let file = site.cluster.domain_dir("n1").join("saved-keys");
    let saved = fs::read(&file).unwrap();
    let finish = |site: &Site| {
        wait_for("an answer about the shares", LONG, || {
            let answer = json(&mut site.with_shares("recover finish"));
            let is_early =
                |error: &String| error.contains("not known here") || error.contains("Throttling");
            (!answer.as_ref().is_err_and(is_early)).then_some(answer)
        })
    };
    let cause = "the file saved-keys in the data directory is missing or was changed";

    fs::remove_file(&file).unwrap();
    site.start_alone("n1");
    let missing = finish(&site).unwrap_err();
    assert!(missing.contains(cause), "{missing}");

    fs::write(&file, &saved[..saved.len() - 1]).unwrap();
    let changed = finish(&site).unwrap_err();
    assert!(changed.contains(cause), "{changed}");

    fs::write(&file, &saved).unwrap();
    assert_eq!(finish(&site).unwrap()["restored_keys"], keys.len());
    assert_eq!(site.assert_decrypts(&keys).len(), keys.len());
}
