//! The names, the files and the summaries of the audit archive.

use std::io::Read;

use conclave_audit::archive::{FileFacts, FileName, LinkWalk, MemoryArchive, Summary};
use conclave_audit::residency::DomainHistory;
use flate2::read::GzDecoder;

use crate::Target;
use crate::fixture::audit_entry;

pub(crate) const AUDIT_ARCHIVE: Target =
    Target { name: "audit_archive", run: read_archive, valid: valid_inputs, smoke_cases: 1_000 };

fn read_archive(input: &[u8]) -> bool {
    let Ok(summary) = Summary::parse(input) else {
        return FileFacts::verify(input).is_ok()
            || str::from_utf8(input).ok().and_then(FileName::parse).is_some();
    };
    let name = FileName::parse(&summary.file_path()).expect("a file has a valid name");
    assert_eq!(name.entries, summary.link.entries);
    DomainHistory::default().push_summary(&summary);
    let mut walk = LinkWalk::new(vec![summary.link]);
    walk.take(&summary.earlier);
    assert!(walk.finish().is_sorted_by(|a, b| a.entries.end <= b.entries.start));
    true
}

fn valid_inputs() -> Vec<Vec<u8>> {
    let mut archive = MemoryArchive::default();
    let [_, summary] = [(); 2].map(|()| archive.append(&[audit_entry()], |_| {}));
    let mut content = Vec::new();
    GzDecoder::new(&*archive.files[&summary.link.path()])
        .read_to_end(&mut content)
        .expect("a gzip file");
    vec![content, archive.files[&summary.file_path()].clone(), summary.file_path().into()]
}
