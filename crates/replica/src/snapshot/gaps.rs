//! The list of the audit entries that a node has yet to fetch: the *gaps* of its audit log.
//!
//! The list is a file beside the snapshot, and the snapshot's name ends with the list's digest. So
//! a single rename makes a snapshot and its gaps current, and the snapshot's MAC covers the gaps.
//! Nobody without the disk key can pass a deleted segment off as a gap.
//!
//! | a crash after | the next start |
//! |---|---|
//! | the write of the newest segment | has the old snapshot, and removes the segment |
//! | the rename of the snapshot | has the snapshot and its gap |
//! | the rename of a fetched segment | has the longer gap, and fetches the segment again |
//! | the rename of the snapshot to a shorter gap | expects the segment |

use std::io::Read;
use std::path::{Path, PathBuf};

use conclave_crypto::sha256;

use super::error::SnapshotError;
use crate::audit_log::Gap;
use crate::disk::{FileError, OnFile, open_file, replace_file, sync_dir};

const EXTENSION: &str = "gaps";
/// Separates the digest from the rest of a snapshot's name.
const NAME_MARK: &str = "-gaps-";
/// A gap takes about a kilobyte, and a node rarely has two.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The end of the name of a snapshot with these gaps, before the extension.
pub(super) fn name_suffix(gaps: &[Gap]) -> String {
    if gaps.is_empty() { String::new() } else { format!("{NAME_MARK}{}", digest(gaps)) }
}

/// The gaps that the name of `snapshot` refers to.
pub(super) fn read(snapshot: &Path) -> Result<Vec<Gap>, SnapshotError> {
    let stem = snapshot.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let Some((_, named)) = stem.rsplit_once(NAME_MARK) else { return Ok(Vec::new()) };
    let (file, mut bytes) = (snapshot.with_file_name(file_name(named)), Vec::new());
    open_file(&file).and_then(|it| it.take(FILE_BYTES_MAX).read_to_end(&mut bytes)).on(&file)?;
    Gap::decode_all(&bytes).filter(|gaps| digest(gaps) == named).ok_or(SnapshotError::Gaps { file })
}

/// Makes the list durable in `dir`. The current snapshot may refer to the same list, so the file is
/// replaced atomically.
pub(super) fn write(dir: &Path, gaps: &[Gap]) -> Result<(), FileError> {
    if gaps.is_empty() {
        return Ok(());
    }
    let path = dir.join(file_name(&digest(gaps)));
    replace_file(&path, &dir.join("gaps.tmp"), &Gap::encode_all(gaps))?;
    sync_dir(dir).on(dir)
}

/// Renames a snapshot without gaps, so that it has this one. Returns the new path.
pub(crate) fn add_gap(snapshot: &Path, gap: Gap) -> Result<PathBuf, FileError> {
    let gaps = [gap];
    let renamed = snapshot.with_file_name(format!("partial{}.snap", name_suffix(&gaps)));
    write(snapshot.parent().unwrap_or(Path::new(".")), &gaps)?;
    std::fs::rename(snapshot, &renamed).on(snapshot)?;
    Ok(renamed)
}

/// Whether `path` is a list of other gaps than `gaps`.
pub(super) fn is_other_list(path: &Path, gaps: &[Gap]) -> bool {
    path.extension() == Some(EXTENSION.as_ref()) && !path.ends_with(file_name(&digest(gaps)))
}

fn file_name(digest: &str) -> PathBuf {
    format!("{digest}.{EXTENSION}").into()
}

fn digest(gaps: &[Gap]) -> String {
    hex::encode(&sha256(&[&Gap::encode_all(gaps)])[..8])
}
