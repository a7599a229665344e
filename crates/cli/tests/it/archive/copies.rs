//! `audit verify --offline` on archives that people, tools and buckets have changed.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_audit::archive::{MemoryArchive, Summary};
use conclave_input::time::{DAY_MS, now_ms};
use conclave_proto::audit::{Entry, Outcome, Pair};
#[cfg(feature = "s3")]
use conclave_s3_mock::{Response, Store};

use crate::harness::{conclave, json, run};
use crate::operations::audit::assert_fails;

fn decryption(time_ms: u64) -> Entry {
    Entry {
        time_ms,
        action: "Decrypt".into(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    }
}

/// Writes the archive to `dir`, and returns the command that verifies it.
fn verify_offline(archive: &MemoryArchive, dir: &Path) -> Command {
    for (path, content) in &archive.files {
        fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        fs::write(dir.join(path), content).unwrap();
    }
    let mut command = conclave();
    command
        .env("CONCLAVE_AUDIT_KEY", archive.header.audit_key.to_string())
        .env("CONCLAVE_AUDIT_ARCHIVE", dir)
        .args(["--output", "json", "audit", "verify", "--offline"]);
    command
}

#[test]
fn a_false_summary_a_removed_summary_and_an_unexplained_branch_fail_offline() {
    let entry = |time_ms| [decryption(time_ms)];
    let verify = |edit: &dyn Fn(&mut MemoryArchive)| {
        let mut archive = MemoryArchive::default();
        archive.append(&entry(1), |_| {});
        edit(&mut archive);
        archive.append(&entry(9), |_| {});
        json(&mut verify_offline(&archive, tempfile::tempdir().unwrap().path()))
    };
    assert_eq!(verify(&|_| {}).unwrap()["size"], 2);
    let false_summary =
        verify(&|archive| drop(archive.append(&entry(2), |it| it.tallies[0].repeats = 1)));
    let removed = verify(&|archive| drop(archive.files.remove(&archive.links[0].path())));
    let truncated = verify(&|archive| {
        let before = (archive.header.clone(), archive.links.clone());
        archive.append(&entry(2), |_| {});
        (archive.header, archive.links) = before;
    });
    for (result, words) in
        [(false_summary, "is false"), (removed, "is missing"), (truncated, "truncated")]
    {
        let error = result.unwrap_err();
        assert!(error.contains(words) && error.contains("VerificationFailed"), "{error}");
    }
}

#[test]
fn an_offline_check_names_the_files_that_it_leaves_out() {
    let mut archive = MemoryArchive::default();
    for time_ms in [1, 2] {
        archive.append(&[decryption(time_ms)], |_| {});
    }
    archive.files.remove(&archive.links.last().unwrap().path());
    let dir = tempfile::tempdir().unwrap();
    let mut verify = verify_offline(&archive, dir.path());
    let verified = json(&mut verify).unwrap();
    assert!(verified["left_out"][0].to_string().contains("the newest file"), "{verified}");

    fs::remove_dir_all(dir.path().join("entries")).unwrap();
    verify.arg("--partial");
    assert_fails(verify, 5, "nothing is left to verify");
}

/// Four files, each with two entries and the given age in days.
fn archive_of(ages: [u64; 4], expires_days: Option<u32>) -> (MemoryArchive, [Summary; 4]) {
    let mut archive = MemoryArchive::default();
    archive.expires_days = expires_days;
    let now_ms = now_ms();
    let entries = |age| [(); 2].map(|()| decryption(now_ms - age * DAY_MS));
    let summaries = ages.map(|age| archive.append(&entries(age), |_| {}));
    (archive, summaries)
}

/// Runs `script` in a copy of the archive, with the second file of entries in `$1`.
fn verify_after(
    archive: &MemoryArchive,
    second: &Summary,
    script: &str,
) -> (tempfile::TempDir, Command) {
    let dir = tempfile::tempdir().unwrap();
    let verify = verify_offline(archive, dir.path());
    run(Command::new("sh").current_dir(&dir).args(["-ec", script, "sh", &second.file_path()]));
    (dir, verify)
}

#[test]
fn a_copy_passes_only_if_a_query_would_read_nothing_unverified() {
    let (archive, [_, second, ..]) = archive_of([4, 3, 2, 1], None);
    let edited = "zcat $1 | sed s/Decrypt/Encrypt/ | gzip >";
    let elsewhere = "mkdir entries/date=2020-01-01; to=entries/date=2020-01-01/${1##*/};";
    for script in [
        r"printf '\0\5\26\7' > ${1%/*}/._${1##*/}; touch entries/.DS_Store $1.7.partial",
        "gunzip -k -r entries summaries",
        "gunzip -r .; gzip -9 -r .",
        &format!("{elsewhere} cp $1 $to"),
    ] {
        let (_dir, mut verify) = verify_after(&archive, &second, script);
        let verified = json(&mut verify).unwrap();
        assert!(
            verified["archived_entries"] == 8 && verified["left_out"][0].is_null(),
            "{verified}"
        );
    }
    for (script, words) in [
        (format!(r#"{edited} "${{1%.jsonl.gz}} (1).jsonl.gz""#).as_str(), "does not have the name"),
        (&format!("{edited} ${{1%/*}}/._${{1##*/}}"), "does not have the name"),
        (
            &format!("mkdir -p entries/a/b; {edited} entries/a/b/${{1##*/}}"),
            "does not have the name",
        ),
        (&format!("{elsewhere} {edited} $to"), "would read it unverified"),
        ("mkdir other; ln -s ../other entries/date=2020-01-01", "symbolic link"),
        ("mv $1 moved; ln -s ../../moved $1", "symbolic link"),
        ("mkdir old; mv summaries/* old; ln -s $PWD/old/* summaries", "symbolic link"),
        ("gunzip -r .", "was unpacked"),
        ("gunzip $1", "was unpacked"),
        ("for file in */*/*; do zcat $file > plain; mv plain $file; done", "was unpacked"),
    ] {
        let (_dir, mut verify) = verify_after(&archive, &second, script);
        verify.arg("--partial");
        assert_fails(verify, 5, words);
    }
}

#[test]
fn only_a_stated_age_excuses_a_later_file_and_it_excuses_no_younger_one() {
    for (days, removed, first) in [
        (None, 0, Some(2)),
        (None, 1, None),
        (Some(50), 1, Some(4)),
        (Some(50), 2, None),
        (Some(80), 0, None),
    ] {
        let (mut archive, summaries) = archive_of([70, 60, 40, 1], days);
        archive.files.remove(&summaries[removed].file_path());
        let dir = tempfile::tempdir().unwrap();
        json(&mut verify_offline(&archive, dir.path())).unwrap_err();
        match json(verify_offline(&archive, dir.path()).arg("--partial")) {
            Ok(it) => assert!(it["first"].as_u64() == first && it["archived_entries"] == 6, "{it}"),
            Err(error) => assert!(first.is_none() && error.contains("is missing"), "{error}"),
        }
    }
}

#[test]
fn young_files_that_are_lost_with_their_summaries_need_an_adoption() {
    let (mut archive, [oldest, ..]) = archive_of([4, 3, 2, 1], Some(30));
    archive.files.retain(|path, _| ![oldest.file_path(), oldest.link.path()].contains(path));
    let dir = tempfile::tempdir().unwrap();
    let error = json(verify_offline(&archive, dir.path()).arg("--partial")).unwrap_err();
    assert!(error.contains("--adopt-location"), "{error}");
    let parameters = vec![Pair { name: "identity".into(), value: "07".into() }];
    archive.append(
        &[Entry { action: "ArchiveAudit".into(), parameters, ..decryption(now_ms()) }],
        |_| {},
    );
    assert_eq!(json(verify_offline(&archive, dir.path()).arg("--partial")).unwrap()["first"], 2);
}

#[test]
fn an_export_fills_the_gap_of_a_forgotten_archive() {
    let mut archive = MemoryArchive::default();
    archive.append(&[decryption(1)], |_| {});
    let by_hand = archive.append(&[decryption(2)], |_| {});
    archive.links.pop();
    archive.files.remove(&by_hand.link.path());
    let export = archive.files.remove(&by_hand.file_path()).unwrap();
    archive.append(&[decryption(3)], |_| {});
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("export.gz"), export).unwrap();
    run(Command::new("gunzip").arg(dir.path().join("export.gz")));

    assert_fails(verify_offline(&archive, dir.path()), 5, "archived by hand");
    let partial = json(verify_offline(&archive, dir.path()).arg("--partial")).unwrap();
    assert!(partial["first"] == 2 && partial["archived_entries"] == 2, "{partial}");
    let mut verify = conclave();
    verify.current_dir(&dir).env("CONCLAVE_AUDIT_KEY", archive.header.audit_key.to_string());
    let whole =
        json(verify.args("--output json audit verify --in export --audit-archive .".split(' ')));
    assert!(whole.as_ref().is_ok_and(|it| it["first"] == 0 && it["size"] == 3), "{whole:?}");
}

#[test]
#[cfg(feature = "s3")]
fn a_bucket_shows_hidden_cold_and_throttled_files_as_what_they_are() {
    let (archive, summaries) = archive_of([4, 3, 2, 1], None);
    let store = Store::start();
    let verify = |flags: &[&str]| {
        let mut command = conclave();
        command
            .envs(store.variables())
            .env("CONCLAVE_AUDIT_KEY", archive.header.audit_key.to_string());
        command.args("--output json audit verify --offline --audit-archive s3://bucket".split(' '));
        command.args(flags);
        command
    };
    let reset = || {
        let mut bucket = store.bucket();
        *bucket = conclave_s3_mock::Bucket::default();
        bucket.has_object_lock = true;
        bucket.objects.clone_from(&archive.files);
        bucket
    };

    for hidden in
        [&[summaries[3].link.path()][..], &[summaries[3].link.path(), summaries[3].file_path()]]
    {
        let mut bucket = reset();
        hidden.iter().for_each(|path| assert!(bucket.delete(path)));
        bucket.hidden.values_mut().for_each(|versions| versions.push(b"junk on top".to_vec()));
        drop(bucket);
        assert_fails(
            verify(&["--partial"]),
            5,
            "the log of 8 entries is intact, but delete markers hide",
        );
    }
    // The policy of version 0.5 has no right to list versions.
    let refuse = |request: &conclave_s3_mock::Request| request.query.contains_key("versions");
    store.bucket().set_rule(move |it| refuse(it).then(|| Response::error(403, "AccessDenied")));
    let blind = json(&mut verify(&[])).unwrap();
    assert!(blind["size"] == 6 && blind["remarks"].to_string().contains("s3:ListBucketVersions"));

    reset().delete(&summaries[0].file_path());
    assert_fails(verify(&[]), 5, "add --partial");
    assert!(
        json(&mut verify(&["--partial"])).unwrap()["left_out"]
            .to_string()
            .contains("delete markers")
    );

    reset().cold.insert(summaries[1].file_path());
    assert_fails(verify(&[]), 1, "cold storage class");
    let warm = json(&mut verify(&["--partial"])).unwrap();
    assert!(warm["first"] == 4 && warm["left_out"].to_string().contains("cold storage"), "{warm}");

    let oldest = summaries[0].file_path();
    reset().set_rule(move |it| (it.key == oldest).then(|| Response::error(503, "SlowDown")));
    assert_fails(verify(&["--partial"]), 1, "try again later");
}
