//! Reads the small files with credentials and certificates.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zeroize::Zeroizing;

use crate::error::KmsError;

/// The largest file, in bytes. A bundle of all public CAs has about 250 KiB.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Runs `work` off the threads that serve requests, because a file system may hang.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KmsError> + Send + 'static,
) -> Result<T, KmsError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| KmsError::new("the node is stopping"))?
}

/// Like [`read_text`], but refuses a file that every user can open.
pub(crate) fn read_private_text(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    let mode = path.metadata().map_or(0, |file| if file.is_file() { file.mode() } else { 0 });
    if mode & 0o007 != 0 {
        let (path, mode) = (path.display(), mode & 0o777);
        let text = format!("{path} is open to every user (mode {mode:03o}); run `chmod 600` on it");
        return Err(KmsError::new(text));
    }
    read_text(path)
}

/// Reads UTF-8, or the UTF-16 that a redirection in PowerShell writes.
pub(crate) fn read_text(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let path = path.display();
    let len = read.map_err(|error| {
        KmsError::new(format!("cannot read {path}: {error}; check the path and its permissions"))
    })?;
    if len as u64 > FILE_BYTES_MAX {
        return Err(KmsError::new(format!("{path} is larger than 1 MiB; check the path")));
    }
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = bytes.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
        char::decode_utf16(units).map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    };
    Ok(Zeroizing::new(match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    }))
}
