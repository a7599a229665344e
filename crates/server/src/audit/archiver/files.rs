//! Reads the entries of the archive's files from this node's own log. All functions block.

use std::ops::Range;

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_audit::ChainFields;
use conclave_audit::archive::{Extractor, FileFacts, FileWriter};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::repeats::{REQUESTS_MAX, WINDOW_MS};
use conclave_proto::audit::ChainEntry;

use crate::audit::read::decrypt_entry;
use crate::hosted::HostedDomain;

/// Builds the compressed file that a summary describes.
pub(super) fn rebuild_file(
    hosted: &HostedDomain,
    facts: &FileFacts,
) -> Result<Vec<u8>, RequestError> {
    let differs = || internal("a summary in the archive does not describe this node's audit log");
    let mut writer = FileWriter::new(facts.header.clone());
    for entry in read_entries(hosted, facts.header.start.size..facts.end.size) {
        writer.push(entry?).map_err(|_| differs())?;
    }
    let (rebuilt, compressed) = writer.finish(facts.checkpoint.clone());
    (rebuilt == *facts).then_some(compressed).ok_or_else(differs)
}

/// An extractor that knows the requests which the entries from `first` on may repeat.
pub(super) fn recall_requests(
    hosted: &HostedDomain,
    first: u64,
) -> Result<Extractor, RequestError> {
    let time_of = |index| {
        Ok::<_, RequestError>(
            read_page(hosted, index..index + 1)?.first().map_or(0, |it| it.time_ms),
        )
    };
    let since_ms = time_of(first)?.saturating_sub(WINDOW_MS);
    let _position = hosted.replica.begin_audit_read(0);
    let fetched = hosted.replica.history().missing.last().map_or(0, |gap| gap.end);
    let mut low =
        first.saturating_sub(REQUESTS_MAX as u64).max(fetched).max(hosted.audit_start()?.head.size);
    let mut high = first;
    while low < high {
        let middle = low.midpoint(high);
        match time_of(middle)? < since_ms {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    let mut extractor = Extractor::default();
    for entry in read_entries(hosted, low..first) {
        extractor.remember(&entry?);
    }
    Ok(extractor)
}

/// The verified and decrypted entries. The caller stops at the first error, and so skips none.
pub(super) fn read_entries(
    hosted: &HostedDomain,
    entries: Range<u64>,
) -> impl Iterator<Item = Result<DecryptedEntry, RequestError>> {
    let end = entries.end;
    let mut page = Vec::new().into_iter();
    entries.map(move |index| {
        if page.len() == 0 {
            page = read_page(hosted, index..end)?.into_iter();
        }
        let unreadable = || {
            unavailable(format!(
                "entry {index} cannot be decrypted; the log of {} has the reason",
                hosted.name
            ))
        };
        let stored = page.next().ok_or_else(unreadable)?;
        let opened = decrypt_entry(hosted, &stored).map_err(|_| unreadable())?;
        Ok(DecryptedEntry {
            index,
            data: ChainFields::from_proto(&stored).map_err(|_| unreadable())?,
            hash: stored.hash.try_into().map_err(|_| unreadable())?,
            salt: opened.salt,
            entry: opened.entry,
        })
    })
}

fn read_page(hosted: &HostedDomain, entries: Range<u64>) -> Result<Vec<ChainEntry>, RequestError> {
    hosted
        .replica
        .chain_entries(entries.start, entries.end)
        .map_err(|error| unavailable(error.to_string()))
}
