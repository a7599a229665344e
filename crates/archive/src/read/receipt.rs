//! Builds the receipt of an archived entry.

use std::collections::BTreeMap;
use std::convert::Infallible;

use conclave_audit::Head;
use conclave_audit::archive::{ArchiveDefect, Link, Summary};
use conclave_audit::export::{DecryptedEntry, Line};
use conclave_audit::receipt::Receipt;
use conclave_audit::tree::{Leaf, inclusion_proof};

use super::reader::{Archive, ReadError};

impl Archive {
    /// `None` if the archive ends before the entry `index`. The caller must verify the receipt.
    ///
    /// The entry's own file is enough, unless its audit key was replaced. The proof then leads to the
    /// newest checkpoint, and reads at most one file for each level of the tree.
    pub async fn receipt(&self, index: u64) -> Result<Option<Receipt>, ReadError> {
        let links = self.links(index..u64::MAX, 0).await?;
        let Some((own, newest)) = links.first().zip(links.last()) else { return Ok(None) };
        let mut signed = self.require_summary(own).await?.file;
        if signed.header.audit_key != self.key {
            signed = self.require_summary(newest).await?.file;
        }
        // The leaves that a proof needs depend only on the two numbers.
        let mut needed = Vec::new();
        let Ok(_) = inclusion_proof(index, signed.end.size, |at| {
            needed.push(at);
            Ok::<_, Infallible>(Leaf { frontier: Vec::new(), data: [0; 32] })
        });
        let mut leaves = BTreeMap::new();
        for link in links.iter().filter(|link| needed.iter().any(|at| link.entries.contains(at))) {
            let summary = self.require_summary(link).await?;
            self.visit_entries(&summary, |before, entry| {
                if needed.contains(&entry.index) {
                    leaves.insert(entry.index, (before.clone(), entry));
                }
            })
            .await?;
        }
        let find = |at| leaves.get(&at).ok_or_else(|| self.incomplete());
        let proof = inclusion_proof(index, signed.end.size, |at| {
            find(at).map(|(before, entry)| Leaf {
                frontier: before.frontier().to_vec(),
                data: entry.hash,
            })
        })?;
        let (before, entry) = find(index)?;
        Ok(Some(Receipt {
            entry: entry.clone(),
            previous_hash: before.hash,
            proof,
            checkpoint: signed.checkpoint,
        }))
    }

    /// Gives each entry of a file to `visit`, with the chain before it, once the file is authenticated.
    pub async fn visit_entries(
        &self,
        summary: &Summary,
        mut visit: impl FnMut(&Head, DecryptedEntry),
    ) -> Result<(), ReadError> {
        let file = self.file(summary).await?.map_err(|_| self.incomplete())?;
        let mut head = summary.file.header.start.clone();
        let take = |bytes: &[u8]| {
            if let Line::Entry(entry) = Line::parse(bytes).map_err(|_| ArchiveDefect::Malformed)? {
                let hash = entry.hash;
                visit(&head, *entry);
                head.append_hash(hash);
            }
            Ok::<_, ArchiveDefect>(())
        };
        let read =
            summary.file.read(&file, |_| Ok(())).and_then(|()| summary.file.read(&file, take));
        read.map_err(|defect| self.damage(&summary.file_path(), &summary.link, &defect))
    }

    /// Like [`Self::summary`], for a caller that cannot go on without it.
    pub async fn require_summary(&self, link: &Link) -> Result<Summary, ReadError> {
        self.summary(link).await?.map_err(|_| self.incomplete())
    }
}
