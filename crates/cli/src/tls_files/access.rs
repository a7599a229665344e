//! The way from async code to a client's TLS files, whose mount may hang.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_client::{Client, ClientError};
use conclave_neighbour::Neighbour;
use conclave_pki::{TlsFiles, TlsMaterial};
use futures::future::join_all;

use super::load::{UsablePair, load_usable, overlap, resolve_links};
use crate::error::CliError;

/// A step of a renewal syncs several files, which takes long on a busy disk.
const WRITE_DEADLINE: Duration = Duration::from_secs(60);

/// Counts the calls of [`switch_pair`].
static SWITCHES: AtomicU64 = AtomicU64::new(0);

/// Loads and checks the files, within a deadline.
pub(crate) async fn read_tls(files: &TlsFiles) -> Result<TlsMaterial, CliError> {
    Ok(read_usable(files).await?.tls)
}

/// How many of `all` a renewal of `own` would change. Fails while `own` hangs.
pub(crate) async fn count_users(
    own: &TlsFiles,
    all: impl Iterator<Item = &TlsFiles>,
) -> Result<usize, CliError> {
    let resolved = read_files(own, resolve_links).await?;
    let is_user = async |files: &TlsFiles| match read_files(files, resolve_links).await {
        Ok(other) => overlap(&other, &resolved),
        Err(_) => overlap(files, own),
    };
    Ok(join_all(all.map(is_user)).await.into_iter().filter(|is_user| *is_user).count())
}

/// Repeats a read that a renewal or a fallback has overtaken, because a reload would undo them.
pub(super) async fn read_usable(files: &TlsFiles) -> Result<UsablePair, CliError> {
    loop {
        let switches = SWITCHES.load(Ordering::SeqCst);
        let loaded = read_files(files, load_usable).await?;
        if SWITCHES.load(Ordering::SeqCst) == switches {
            return Ok(loaded?);
        }
    }
}

/// Moves `client` to the pair that [`read_usable`] finds from now on.
pub(super) fn switch_pair(client: &Client, tls: &TlsMaterial) -> Result<(), ClientError> {
    SWITCHES.fetch_add(1, Ordering::SeqCst);
    client.replace_tls(tls)
}

pub(super) async fn read_files<T: Send + 'static>(
    files: &TlsFiles,
    read: impl FnOnce(&TlsFiles) -> T + Send + 'static,
) -> Result<T, CliError> {
    let files = files.clone();
    Ok(neighbour(&files).call(move || read(&files)).await?)
}

/// After the deadline, `write` may still take effect. The next reload then finds its result.
pub(super) async fn write_files<T: Send + 'static>(
    files: &TlsFiles,
    write: impl FnOnce(&TlsFiles) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let files = files.clone();
    neighbour(&files).call_within(WRITE_DEADLINE, move || write(&files)).await?
}

fn neighbour(files: &TlsFiles) -> Neighbour {
    Neighbour::new(format!("the certificate {}, its key or its CA", files.cert.display()))
}

/// Open files in the hands of async code. Closing them can block, so a drop does it on a new thread.
pub(super) struct OpenFiles<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> OpenFiles<T> {
    pub(super) fn new(files: T) -> Self {
        Self(Some(files))
    }

    pub(super) fn get_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("only the end of the value takes the files")
    }

    /// For use inside [`write_files`].
    pub(super) fn into_inner(mut self) -> T {
        self.0.take().expect("only the end of the value takes the files")
    }
}

impl<T: Send + 'static> Drop for OpenFiles<T> {
    fn drop(&mut self) {
        if let Some(files) = self.0.take() {
            let _ = std::thread::Builder::new().spawn(move || drop(files));
        }
    }
}
