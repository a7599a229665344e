//! Lists and reads the files of running nodes.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

const PAGE_BYTES: usize = 4_096;
const READ_BYTES: u64 = 1 << 20;

/// All regular files under `dir`. A running node may delete some meanwhile.
pub(super) fn list_files(dir: &Path) -> Vec<PathBuf> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
        entries => entries.unwrap(),
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(list_files(&path));
        } else if path.is_file() {
            files.push(path);
        }
    }
    files
}

/// The content of a file without its pages of zeros, which make up most of a node's files. `None`
/// if the file is gone.
pub(super) fn read_file(path: &Path) -> Option<Vec<u8>> {
    const ZEROS: &[u8] = &[0; PAGE_BYTES];
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        file => file.unwrap_or_else(|error| panic!("{}: {error}", path.display())),
    };
    let mut content = Vec::new();
    let mut part = Vec::new();
    while (&file).take(READ_BYTES).read_to_end(&mut part).unwrap() > 0 {
        for page in part.chunks(PAGE_BYTES).filter(|page| *page != ZEROS) {
            content.extend_from_slice(page);
        }
        part.clear();
    }
    Some(content)
}

/// The descriptor and the former name of each deleted file that a process has open.
pub(super) fn list_deleted_files(pid: u32) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(format!("/proc/{pid}/fd")).unwrap() {
        let descriptor = entry.unwrap().path();
        // The descriptor may have been closed meanwhile.
        let Ok(target) = fs::read_link(&descriptor) else { continue };
        let name = target.display().to_string();
        if name.ends_with(" (deleted)") && !name.starts_with("/secretmem") && descriptor.is_file() {
            files.push((descriptor, name));
        }
    }
    files
}
