//! Bit rot and rollbacks on a node's disk.
//!
//! Entries are located by content, so the tests do not depend on the layout of the log.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;

use super::super::load::AuditLog;
use super::super::{Cluster, LONG, run, wait_for};
use super::{SeededRng, tool};

/// A kind of file on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Index,
    Log,
    Snapshot,
    Audit,
}

impl Cluster {
    /// The node's files of the given kind, sorted. Panics if there are no files.
    pub fn files_of(&self, id: &str, part: FileKind) -> Vec<PathBuf> {
        let found = self.find_files(id, part);
        assert!(!found.is_empty(), "{id} has no {part:?}");
        found
    }

    fn find_files(&self, id: &str, part: FileKind) -> Vec<PathBuf> {
        if part == FileKind::Index {
            return files_under(&self.node(id).config.with_file_name("cache"));
        }
        let domains = self.node(id).data_dir.join("domains");
        let files = files_under(&domains);
        let domain = files[0].strip_prefix(&domains).unwrap().components().next().unwrap();
        let domain = domains.join(domain);
        let holds = |file: &&PathBuf| {
            let inside = file.strip_prefix(&domain).unwrap().to_str().unwrap();
            match part {
                FileKind::Index => false,
                FileKind::Log => inside.starts_with("raft") || inside.starts_with("log"),
                FileKind::Snapshot => inside.starts_with("snapshot/") && inside.ends_with(".snap"),
                FileKind::Audit => inside.starts_with("audit/"),
            }
        };
        files.iter().filter(holds).cloned().collect()
    }

    /// Search patterns for the entries in the node's log files: an audit commitment per entry, in
    /// log order.
    pub fn retained_entries(&self, id: &str, log: &AuditLog) -> Vec<[u8; 32]> {
        let entries = log.commitments();
        let patterns = AhoCorasick::new(entries.iter().map(|(_, commitment)| commitment)).unwrap();
        let mut kept = BTreeMap::new();
        for file in self.files_of(id, FileKind::Log) {
            let text = fs::read(file).unwrap();
            kept.extend(patterns.find_iter(&text).map(|found| entries[found.pattern().as_usize()]));
        }
        kept.into_values().collect()
    }

    /// Empties the data directory of a stopped node, and adds the node again under a new Raft id
    /// with `node replace`.
    pub fn rejoin(&mut self, id: &str) {
        let other = self.names().into_iter().find(|name| name != id).unwrap();
        fs::remove_dir_all(&self.node(id).data_dir).unwrap();
        self.restart(id);
        let endpoint = format!("https://{}", self.node(&other).api);
        run(self.replace_command(id).env("CONCLAVE_ENDPOINTS", endpoint));
        self.unseal_all(&[id]);
    }
}

/// Flips a bit at `distance` from every occurrence of `bytes`. A log may hold stale copies of an
/// entry beside the live copy.
pub fn flip_near(files: &[PathBuf], bytes: &[u8], distance: usize, bit: u8) {
    let pattern = AhoCorasick::new([bytes]).unwrap();
    let mut changed = 0;
    for file in files {
        let text = fs::read(file).unwrap();
        for found in pattern.find_iter(&text) {
            flip(file, found.start() + distance, bit).unwrap();
            changed += 1;
        }
    }
    assert!(changed > 0);
}

/// Flips a bit of a random non-zero byte in the newest file. Retries if a running node has replaced
/// the file meanwhile.
pub fn flip_somewhere(files: impl Fn() -> Vec<PathBuf>, rng: &mut SeededRng) {
    wait_for("a file to change", LONG, || flip_last(&files(), rng));
}

fn flip_last(files: &[PathBuf], rng: &mut SeededRng) -> Option<()> {
    // A file that the node has just created may have only zeros.
    let mut contents = files.iter().rev().filter_map(|file| Some((file, fs::read(file).ok()?)));
    let (file, text) = contents.find(|(_, text)| text.iter().any(|byte| *byte != 0))?;
    let written: Vec<usize> = (0..text.len()).filter(|at| text[*at] != 0).collect();
    let offset = written[usize::try_from(rng.below(written.len() as u64)).unwrap()];
    flip(file, offset, u8::try_from(rng.below(8)).unwrap())?;
    eprintln!("changed byte {offset} of {} in {}", text.len(), file.display());
    Some(())
}

/// Flips a bit in place, so a process with the file open sees the change. Returns `None` if the
/// file is gone.
fn flip(path: &Path, offset: usize, bit: u8) -> Option<()> {
    let file = OpenOptions::new().read(true).write(true).open(path).ok()?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset as u64).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset as u64).unwrap();
    Some(())
}

/// Every file under a directory, sorted.
fn files_under(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { &mut dirs } else { &mut files }.push(path);
        }
    }
    files.sort();
    files
}

/// Replaces `to` with a copy of `from`.
pub fn replace_with_copy(from: &Path, to: &Path) {
    if to.is_dir() {
        fs::remove_dir_all(to).unwrap();
    }
    tool("cp", &["-a", from.to_str().unwrap(), to.to_str().unwrap()]);
}
