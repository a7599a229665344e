//! The files, summaries and links of the archive.

use conclave_audit::archive::{
    ArchiveDefect, Extractor, FileFacts, FileName, FileWriter, HOUR_MS, LinkWalk, MemoryArchive,
    Summary,
};
use conclave_audit::export::{DecryptedEntry, Line};
use conclave_proto::audit::{ArchiveExtract, Entry};

use crate::common::{TIME, audit_key, entry, exported, header};

fn entries(indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(entry).collect()
}

fn recompute(archive: &MemoryArchive, summaries: &[Summary]) -> Result<(), ArchiveDefect> {
    let mut extractor = Extractor::default();
    for summary in summaries {
        summary.file.read(&archive.files[&summary.file_path()], |line| {
            if let Line::Entry(entry) = Line::parse(line).unwrap() {
                extractor.push(&entry, Some(&summary.extract));
            }
            Ok::<_, ArchiveDefect>(())
        })?;
        extractor.verify(&summary.extract)?;
    }
    Ok(())
}

/// The name of a summary has its digest, and so pins every byte of both files before compression.
#[test]
fn the_format_is_fixed() {
    let mut archive = MemoryArchive::default();
    archive.append(&entries(0..4), |_| {});
    let summary = archive.append(&entries(4..12), |_| {});
    assert_eq!(
        summary.link.path(),
        "summaries/date=2026-01-01/0000000000000004-0000000000000012-c90a7c4617764df9f2986aa1ad84c6f4c18ab9b7deb12930481c4edb84e69c9f.pb.gz"
    );
    let name = FileName::parse(&summary.file_path()).unwrap();
    assert_eq!((name.entries, name.hash), (4..12, summary.file.end.hash));
    assert_eq!(FileFacts::verify(&archive.files[&summary.file_path()]).unwrap(), summary.file);
    assert!(summary.link.may_have("decrypt") && !summary.link.may_have("RecoverDomain"));
}

#[test]
fn cut_changed_extended_and_foreign_files_are_refused() {
    let mut archive = MemoryArchive::default();
    let [first, second] = [0..4, 4..8].map(|range| archive.append(&entries(range), |_| {}));
    let damaged = |own: String, other: String| {
        let [own, other] = [own, other].map(|path| archive.files[&path].clone());
        let mut flipped = own.clone();
        flipped[own.len() / 2] ^= 1;
        [Vec::new(), own[..own.len() - 1].to_vec(), flipped, [own, other.clone()].concat(), other]
    };
    for file in damaged(first.file_path(), second.file_path()) {
        assert!(first.file.read(&file, |_| Ok::<_, ArchiveDefect>(())).is_err());
        assert_ne!(FileFacts::verify(&file).as_ref(), Ok(&first.file));
    }
    for file in damaged(first.link.path(), second.link.path()) {
        assert!(Summary::open(&file, &first.link).is_err());
    }
    let stored = &archive.files[&first.link.path()];
    assert!(Summary::open_signed(stored, &archive.header.audit_key).unwrap().is_some());
    assert!(Summary::open_signed(stored, &audit_key()).unwrap().is_none());
}

#[test]
fn a_signed_but_false_summary_is_found() {
    let summarize = |edit: fn(&mut ArchiveExtract)| {
        let mut archive = MemoryArchive::default();
        let summaries =
            [archive.append(&entries(0..4), |_| {}), archive.append(&entries(4..12), edit)];
        (archive, summaries)
    };
    let (archive, summaries) = summarize(|_| {});
    assert_eq!(
        summaries[1].extract.tallies[1].repeats, 2,
        "both repeat an entry of the first file"
    );
    assert_eq!(
        [recompute(&archive, &summaries), recompute(&archive, &summaries[1..])],
        [Ok(()), Ok(())]
    );
    let lies: [fn(&mut ArchiveExtract); 5] = [
        |it| it.tallies[2].pattern.as_mut().unwrap().principal = "another".into(),
        |it| it.tallies[2].repeats += 1,
        |it| drop(it.entries.remove(0)),
        |it| it.entries[0].entry.as_mut().unwrap().region = "elsewhere".into(),
        |it| it.last_ms -= 1,
    ];
    for lie in lies {
        let (archive, summaries) = summarize(lie);
        assert_eq!(recompute(&archive, &summaries), Err(ArchiveDefect::FalseSummary));
    }
}

#[test]
fn a_file_ends_with_the_hour_and_with_a_new_audit_key() {
    let [first, mut second] =
        [0, 1].map(|index| DecryptedEntry::try_from(&exported(2)[index]).unwrap());
    let mut writer = FileWriter::new(header());
    writer.push(first.clone()).unwrap();
    assert!(writer.takes(TIME + HOUR_MS - 1) && !writer.takes(TIME + HOUR_MS));
    second.entry.action = "ReplaceAuditKey".into();
    writer.push(second).unwrap();
    assert!(!writer.takes(TIME));
    assert!(writer.push(first).is_err());
}

#[test]
fn a_few_reads_find_all_links_even_if_a_summary_is_lost() {
    let mut archive = MemoryArchive::default();
    let all = Vec::from_iter((0..300).map(|index| archive.append(&[entry(index)], |_| {})));
    let links = Vec::from_iter(all.iter().map(|summary| summary.link.clone()));
    for lost in 0..300 {
        let mut walk = LinkWalk::new(archive.links.clone());
        let mut reads = 0;
        while let Some(link) = walk.next_link(0, 0) {
            let number = link.entries.start as usize;
            walk.take(if number == lost { &[] } else { &all[number].earlier });
            reads += 1;
        }
        assert!(walk.finish() == links && reads <= 3, "{lost}: {reads}");
    }
}
