//! Temporary copies of a snapshot. Their directory is a neighbour like any other, so each call runs
//! on its threads.

use std::fs::{File, Permissions};
use std::io::{self, Cursor, SeekFrom};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use conclave_neighbour::Neighbour;
use futures::StreamExt;
use futures::stream::BoxStream;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};
use tokio_util::io::StreamReader;

use crate::neighbours::{Handle, NODE_WAIT_MAX, call};

/// The bytes that one call reads or writes.
const CHUNK_BYTES: usize = 1 << 20;
/// A long call of one job must not hold up the short calls of another.
const THREADS_MAX: usize = 4;
const SNAPSHOT_FILE: &str = "snapshot";

/// The threads for all calls of this process to the temporary directory `path`.
pub(crate) fn scratch_neighbour(path: &Path) -> Neighbour {
    Neighbour::with_threads(format!("the temporary directory {}", path.display()), THREADS_MAX)
}

/// A private directory with the file [`Self::snapshot_in`].
pub(crate) struct ScratchDir {
    dir: Handle<TempDir>,
    neighbour: Neighbour,
}

impl ScratchDir {
    /// Also returns the empty file for the snapshot.
    pub(crate) async fn create(parent: &Path) -> io::Result<(Self, ScratchFile)> {
        let neighbour = scratch_neighbour(parent);
        let parent = parent.to_owned();
        let created = call(&neighbour, NODE_WAIT_MAX, move || {
            let private = Permissions::from_mode(0o700);
            let dir = tempfile::Builder::new().permissions(private).tempdir_in(parent)?;
            let file = File::create_new(Self::snapshot_in(&dir))?;
            io::Result::Ok((Handle::new(dir), Handle::new(file)))
        });
        let (dir, file) = created.await??;
        let file = ScratchFile::new(file, neighbour.clone());
        Ok((Self { dir, neighbour }, file))
    }

    fn snapshot_in(dir: &TempDir) -> PathBuf {
        dir.path().join(SNAPSHOT_FILE)
    }

    pub(crate) fn snapshot(&self) -> PathBuf {
        Self::snapshot_in(self.dir.get())
    }

    /// For commands only, because dropping the result blocks.
    pub(crate) fn into_temp_dir(self) -> TempDir {
        self.dir.into_inner()
    }

    /// Unlike a drop, waits for the removal, so that a command that ends next leaves nothing.
    pub(crate) async fn remove(self) {
        let Self { dir, neighbour } = self;
        // A directory that hangs has its own finding.
        let _ = call(&neighbour, NODE_WAIT_MAX, move || drop(dir.into_inner())).await;
    }
}

/// A file that is written from its start, and then read.
pub(crate) struct ScratchFile {
    file: Arc<Handle<File>>,
    neighbour: Neighbour,
    written_bytes: u64,
    unwritten: Vec<u8>,
}

impl ScratchFile {
    /// A file without a name in `dir`.
    pub(crate) async fn create(dir: PathBuf) -> io::Result<Self> {
        let neighbour = scratch_neighbour(&dir);
        let file = call(&neighbour, NODE_WAIT_MAX, || tempfile::tempfile_in(dir).map(Handle::new));
        Ok(Self::new(file.await??, neighbour))
    }

    fn new(file: Handle<File>, neighbour: Neighbour) -> Self {
        Self { file: Arc::new(file), neighbour, written_bytes: 0, unwritten: Vec::new() }
    }

    pub(crate) async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unwritten.extend_from_slice(bytes);
        if self.unwritten.len() < CHUNK_BYTES { Ok(()) } else { self.flush().await }
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.unwritten);
        let offset = self.written_bytes;
        self.written_bytes += chunk.len() as u64;
        let file = Arc::clone(&self.file);
        call(&self.neighbour, NODE_WAIT_MAX, move || file.get().write_all_at(&chunk, offset))
            .await?
    }

    pub(crate) async fn into_reader(mut self) -> io::Result<ScratchReader> {
        self.flush().await?;
        Ok(ScratchReader { chunks: self.read_chunks(), file: self })
    }

    fn read_chunks(&self) -> ChunkReader {
        let file = Arc::clone(&self.file);
        let neighbour = self.neighbour.clone();
        let end = self.written_bytes;
        let chunks = futures::stream::iter((0..end).step_by(CHUNK_BYTES)).then(move |offset| {
            let file = Arc::clone(&file);
            let neighbour = neighbour.clone();
            let mut chunk = vec![0; (end - offset).min(CHUNK_BYTES as u64) as usize];
            let read = move || file.get().read_exact_at(&mut chunk, offset).map(|()| chunk);
            async move { call(&neighbour, NODE_WAIT_MAX, read).await?.map(Cursor::new) }
        });
        StreamReader::new(chunks.boxed())
    }
}

type ChunkReader = StreamReader<BoxStream<'static, io::Result<Cursor<Vec<u8>>>>, Cursor<Vec<u8>>>;

/// Reads a [`ScratchFile`]. It seeks only to the start, which is all that a repeated upload needs.
pub(crate) struct ScratchReader {
    file: ScratchFile,
    chunks: ChunkReader,
}

impl AsyncRead for ScratchReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.chunks).poll_read(context, buffer)
    }
}

impl AsyncSeek for ScratchReader {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        if position != SeekFrom::Start(0) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.chunks = self.file.read_chunks();
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(0))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncSeekExt};

    use super::*;

    #[tokio::test]
    async fn a_file_stays_whole_across_calls_and_after_a_rewind() {
        for bytes in [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let content = Vec::from_iter((0..bytes).map(|at| (at % 251) as u8));
            let mut file = ScratchFile::create(std::env::temp_dir()).await.unwrap();
            for piece in content.chunks(100_000) {
                file.append(piece).await.unwrap();
            }
            let mut reader = file.into_reader().await.unwrap();
            for _ in 0..2 {
                let mut stored = Vec::new();
                reader.read_to_end(&mut stored).await.unwrap();
                assert!(stored == content, "{bytes} bytes");
                reader.rewind().await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_removed_directory_is_gone_at_once_and_its_file_stays_readable() {
        let parent = tempfile::tempdir().unwrap();
        let (dir, mut file) = ScratchDir::create(parent.path()).await.unwrap();
        file.append(b"content").await.unwrap();
        let mut reader = file.into_reader().await.unwrap();
        assert!(dir.snapshot().exists());
        dir.remove().await;
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 0);
        let mut content = String::new();
        reader.read_to_string(&mut content).await.unwrap();
        assert_eq!(content, "content");
    }
}
