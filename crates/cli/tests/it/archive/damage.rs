//! Whatever is wrong with the archive, no entry leaves the nodes before its copy is good.

use std::fs;
use std::time::Duration;

use conclave_audit::export::Line;
use conclave_inspect::audit::ExportStream;

use super::site::{ALL, ArchiveSite};
use crate::harness::load::client;
use crate::harness::observer::Observer;
use crate::harness::{LONG, wait_for};

#[test]
#[ignore = "long: sustained load"]
fn an_emptied_archive_and_a_damaged_file_are_written_again_behind_a_stalled_siem() {
    let site = ArchiveSite::with_stalled_siem(3);
    let end = site.fill_segment();
    site.wait_until_archived(end);
    site.wait_for_problem("archive-blocked", "the target siem has not acknowledged");

    for path in [site.list("entries"), site.list("summaries")].concat() {
        site.remove(&path);
    }
    site.wait_for_problem("archive-damaged", "writes the kept entries again");
    site.wait_until_archived(end);
    site.assert_whole();
    let mut observer = Observer::new(&site.cluster);
    observer
        .add("", r#"AuditArchive kind="archive-damaged""#)
        .add("", r#"AuditArchive kind="archive-blocked""#);
    wait_for("the alerts", LONG, || observer.check_alerts(&site.cluster, ".*Archive").ok());

    let path = &site.list("entries")[1];
    let intact = site.get(path);
    site.put(path, &intact[..intact.len() / 2]);
    site.repair_siem();
    site.wait_until_trimmed(end);
    assert_eq!(site.get(path), intact);
    site.wait_for_problem("archive-damaged", "writes it again");
    site.assert_whole();

    // Only the operators can bring back what has left the nodes.
    let lost =
        Vec::from_iter(site.list("summaries").into_iter().map(|path| (site.remove(&path), path)));
    site.wait_for_problem("archive-damaged", "seem lost too");
    site.wait_until_trimmed(site.fill_segment());
    assert_eq!(site.read("audit usage")["complete"], false);
    lost.iter().for_each(|(content, path)| site.put(path, content));
    site.assert_whole();
}

#[test]
#[ignore = "long: sustained load"]
fn separate_directories_permit_no_trim_under_any_leader() {
    let own_directory = |_: &_, sections: String| {
        regex::Regex::new("archive_to = .*")
            .unwrap()
            .replace(&sections, "archive_to = 'own'")
            .into_owned()
    };
    let mut site = ArchiveSite::start_with(3, own_directory);
    ALL.iter().for_each(|id| {
        fs::create_dir_all(site.cluster.node(id).config.with_file_name("own")).unwrap()
    });
    let end = site.fill_segment();
    site.wait_for_problem("archive-blocked", "the nodes may not share");
    site.wait_for_problem("archive-unreachable", "is not the archive");
    let leader = site.cluster.leader();
    site.call(&format!("node drain {leader}"));
    site.call(&format!("node undrain {leader}"));
    site.wait_for_problem("archive-blocked", &format!("{leader} has another archive"));
    assert_eq!(site.call("audit status")["first"], 0);

    let shared = format!("{:?}", site.location);
    ALL.iter().for_each(|id| site.reconfigure(id, |config| config.replace("'own'", &shared)));
    site.call("audit archive --adopt-location --yes");
    site.wait_until_trimmed(end);
    site.assert_whole();
}

#[test]
#[ignore = "long: sustained load"]
fn a_retired_target_is_forgotten_and_a_running_export_outlasts_the_trim() {
    let mut site = ArchiveSite::with_stalled_siem(1);
    site.repair_siem();
    wait_for("a cursor", LONG, || {
        (site.call("audit status")["targets"][1]["acknowledged"].as_u64()? > 0).then_some(())
    });
    site.reconfigure("n1", |config| config.replace("\nfiles =", "\n# files ="));
    let [_, end] = [(); 2].map(|()| site.fill_segment());
    site.wait_for_problem("archive-blocked", "--forget-target siem");

    let (_, mut export) = site
        .runtime
        .block_on(async {
            ExportStream::begin(&client(&site.cluster, 0, 5 * LONG), None, false).await
        })
        .unwrap();
    let (hurry, is_urgent) = tokio::sync::watch::channel(false);
    // A node closes the connection of a client that reads nothing, so this one reads slowly.
    let reader = site.runtime.spawn(async move {
        let mut entries = 0;
        while let Some(Line::Entry(_)) = export.next().await.unwrap() {
            entries += 1;
            if !*is_urgent.borrow() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        entries
    });
    site.call("audit archive --forget-target siem --yes");
    let first = site.wait_until_trimmed(end);
    // A backup takes a snapshot, which would remove the files.
    site.call("backup create --to manual");
    hurry.send(true).expect("the export is still running");
    assert!(site.runtime.block_on(reader).unwrap() > first);
    let segment = site.cluster.domain_dir("n1").join("audit/0000000000000001.seg");
    wait_for("the removal of the segment", LONG, || (!segment.exists()).then_some(()));
}

#[test]
#[ignore = "long: sustained load"]
fn a_backup_reads_an_old_segment_only_on_request_or_after_other_damage() {
    let site = ArchiveSite::with_stalled_siem(1);
    let _ = [(); 2].map(|()| site.fill_segment());
    site.call("backup create --to manual");
    let mut files = Vec::from_iter(
        fs::read_dir(site.path("manual/audit")).unwrap().map(|it| it.unwrap().path()),
    );
    files.sort();
    let repairs = |flags: &str| {
        site.call(&format!("backup create --to manual --keep 2{flags}"))["repaired"]
            .as_array()
            .unwrap()
            .len()
    };
    fs::write(&files[0], "rot").unwrap();
    assert_eq!([repairs(""), repairs(" --reread")], [0, 1]);
    files[..2].iter().for_each(|file| fs::write(file, "rot").unwrap());
    assert_eq!(repairs(""), 2);
    fs::remove_file(&files[0]).unwrap();
    repairs("");
    site.call("backup verify manual");
}
