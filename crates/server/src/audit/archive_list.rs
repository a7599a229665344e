//! The archived part of a further account's listing.
//!
//! The archive shows all accounts in plaintext, so a team gets no access to the location. On request,
//! a node searches it instead, and sends the team's usual view of each entry. A failure of the archive
//! leaves entries unread, and fails no listing.

use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use conclave_api::error::RequestError;
use conclave_archive::Outage;
use conclave_archive::keep::KeepError;
use conclave_archive::read::{Anchor, Archive, ArchiveQuery, Gap, ReadError};
use conclave_audit::accounts::AccountView;
use conclave_audit::archive::HOUR_MS;
use conclave_audit::index::Query;
use conclave_proto::v1::{AuditRange, ListAuditProgress, UnreadEntries};
use futures::TryStreamExt;
use tracing::warn;

use crate::archive_location::ArchiveLocation;
use crate::audit::archive_files::NodeFiles;
use crate::audit::reader::{AuditRead, ListSender, REPORT_INTERVAL};
use crate::audit::signer::AuditSigner;
use crate::execute::compute_pool::ArchiveUser;
use crate::execute::principal_queues::PrincipalQueues;

/// A search keeps two files and their matches in memory.
static SEARCHES: LazyLock<PrincipalQueues> = LazyLock::new(|| {
    PrincipalQueues::new("searches of the audit archive", 1, 16).with_scarce_turns()
});

/// A search of the archive for one listing.
pub(super) struct ArchiveListing<'a> {
    pub(super) read: &'a AuditRead,
    pub(super) location: &'a Arc<ArchiveLocation>,
    pub(super) query: &'a Query,
    pub(super) view: &'a AccountView,
    pub(super) newest_first: bool,
    /// The value for all progress reports. The true one would show where other accounts have entries.
    pub(super) remaining: u64,
}

impl ArchiveListing<'_> {
    /// Sends the matches among `entries`, until `send` has reached its limit.
    pub(super) async fn send(
        &self,
        entries: Range<u64>,
        send: &mut ListSender<'_>,
    ) -> Result<(), RequestError> {
        let holder = self.read.hosted.accounts.holder_of(&self.read.caller);
        let _turn = self.wait(SEARCHES.take_turn(holder), send).await??;
        let mut rest = entries;
        let Err(error) = self.search(&mut rest, send).await? else { return Ok(()) };
        warn!(%error, "cannot search the audit archive for an account");
        let cause = match error {
            ReadError::Unproven(_) => {
                "a file of the archive is damaged; tell the cluster's operators"
            }
            _ => "the node cannot reach the archive; try again later",
        };
        let Range { start: first, end } = rest;
        let description =
            format!("the entries {first} to {} were not read, because {cause}", end - 1);
        let entries = Some(AuditRange { first, end });
        self.report(vec![UnreadEntries { entries, end_ms: u64::MAX, description }], send).await
    }

    /// Narrows `rest` down to the entries that it has yet to search.
    async fn search(
        &self,
        rest: &mut Range<u64>,
        send: &mut ListSender<'_>,
    ) -> Result<Result<(), ReadError>, RequestError> {
        let hosted = &self.read.hosted;
        let key = AuditSigner::current(hosted)?.key;
        let (cursor, _) = hosted.read_archive_cursor()?;
        let links = cursor.links.clone();
        let anchor = Anchor::Records { links, expires_days: self.location.settings.expires_days };
        let now_ms = hosted.replica.view().state().time().0;
        // The account has no entries from before its creation. The hour allows for the nodes' clocks.
        let period = &self.query.period_ms;
        let since_ms = self.view.since_ms.saturating_sub(HOUR_MS).max(*period.start());
        let wanted = ArchiveQuery {
            query: Arc::new(Query { period_ms: since_ms..=*period.end(), ..self.query.clone() }),
            entries: rest.clone(),
            newest_first: self.newest_first,
            actions: &[],
            view: Some(self.view.clone()),
        };
        let start = async {
            let files = NodeFiles::open(self.location, false, ArchiveUser::Account).await?;
            // An empty mount point says nothing about the files. The search itself names a lost one.
            if let Err(error @ (KeepError::OtherLocation { .. } | KeepError::Outage(_))) =
                cursor.check_location(&files).await
            {
                return Err(Outage(error.to_string()).into());
            }
            let archive = Archive::new(Box::new(files), key, anchor, now_ms);
            Ok((archive.search(wanted).await?, archive))
        };
        let (mut files, archive) = match self.wait(start, send).await? {
            Ok(started) => started,
            Err(error) => return Ok(Err(error)),
        };
        while !send.is_full() {
            let next = self.wait(files.try_next(), send).await?;
            let unread = Vec::from_iter(archive.take_gaps().iter().map(to_unread));
            if !unread.is_empty() || send.is_report_due() {
                self.report(unread, send).await?;
            }
            let file = match next {
                Ok(Some(file)) => file,
                Ok(None) => break,
                Err(error) => return Ok(Err(error)),
            };
            for found in file.found {
                if !send.is_full() {
                    send.send_entry(found).await?;
                }
            }
            match self.newest_first {
                true => rest.end = file.entries.start.max(rest.start + 1),
                false => rest.start = file.entries.end.min(rest.end - 1),
            }
        }
        Ok(Ok(()))
    }

    /// Keeps the client's timeout from ending the listing meanwhile.
    async fn wait<T>(
        &self,
        work: impl Future<Output = T>,
        send: &mut ListSender<'_>,
    ) -> Result<T, RequestError> {
        let mut work = pin!(work);
        loop {
            match tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.report(Vec::new(), send).await?,
            }
        }
    }

    async fn report(
        &self,
        unread: Vec<UnreadEntries>,
        send: &mut ListSender<'_>,
    ) -> Result<(), RequestError> {
        send.report(ListAuditProgress { remaining: self.remaining, searched: None }, unread).await
    }
}

fn to_unread(gap: &Gap) -> UnreadEntries {
    let entries = Some(AuditRange { first: gap.entries.start, end: gap.entries.end });
    UnreadEntries { entries, end_ms: gap.end_ms(), description: gap.to_string() }
}
