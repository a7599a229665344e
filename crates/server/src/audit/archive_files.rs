//! The files of the archive, for the procedures of `conclave_archive`.

use std::fmt;
use std::sync::Arc;

use conclave_archive::listing::Listing;
use conclave_archive::{ArchiveFiles, Computation, Outage, Stored};
use conclave_backup::ArchiveStore;
use conclave_crypto::with_wiped_stack;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};

use crate::archive_location::ArchiveLocation;
use crate::execute::compute_pool::{ArchiveUser, archive_in_pool};

/// The archive as a node sees it. A node never looks behind a delete marker, and its errors are fit
/// for a finding, which every client can read.
pub(crate) struct NodeFiles {
    location: Arc<ArchiveLocation>,
    store: ArchiveStore,
    user: ArchiveUser,
}

impl NodeFiles {
    /// With `creates`, a missing directory is created.
    pub(crate) async fn open(
        location: &Arc<ArchiveLocation>,
        creates: bool,
        user: ArchiveUser,
    ) -> Result<Self, Outage> {
        Ok(Self { store: location.open(creates).await?, location: Arc::clone(location), user })
    }

    async fn call<T>(
        &self,
        verb: &str,
        call: BoxFuture<'_, Result<T, Outage>>,
    ) -> Result<T, Outage> {
        call.await.map_err(|outage| self.location.note_outage(verb, outage))
    }
}

impl ArchiveFiles for NodeFiles {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Stored, Outage>> {
        self.call("read", self.store.read(path)).boxed()
    }

    fn read_hidden<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<Stored>, Outage>> {
        std::future::ready(Ok(None)).boxed()
    }

    fn has<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, Outage>> {
        self.call("read", self.store.has(path)).boxed()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Listing, Outage>> {
        self.call("list", self.store.list(folder)).boxed()
    }

    fn describe_unseen(&self) -> Option<String> {
        None
    }

    fn write<'a>(&'a self, path: &'a str, content: &'a [u8]) -> BoxFuture<'a, Result<(), Outage>> {
        self.call("write to", self.store.write(path, content)).boxed()
    }

    fn run(&self, work: Computation) -> BoxFuture<'_, Result<(), Outage>> {
        let running = archive_in_pool(self.user, move || with_wiped_stack(work));
        running.map_err(|error| Outage(error.message)).boxed()
    }
}

impl fmt::Display for NodeFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}
