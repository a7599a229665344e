//! Searches the memory of a different process for patterns. Needs root.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use crate::harness::scanner::Scanner;

/// The size of a read. Consecutive windows overlap, because a pattern may span two reads.
const WINDOW: usize = 1 << 20;
const OVERLAP: usize = 1 << 10;
const PAGE: usize = 4_096;
/// Mappings that even root cannot read: `memfd_secret` and the kernel's special pages.
const SECRET_PAGES: &str = "/secretmem";
const KERNEL_PAGES: [&str; 3] = ["[vvar]", "[vvar_vclock]", "[vsyscall]"];

/// A memory mapping of a process.
#[derive(Clone, Debug)]
pub struct Mapping {
    start: usize,
    end: usize,
    permissions: String,
    name: String,
    /// `VmFlags` of `smaps`.
    flags: Vec<String>,
}

impl Mapping {
    /// Whether the mapping is locked and excluded from dumps.
    pub fn is_protected(&self) -> bool {
        self.has("lo") && self.has("dd")
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|found| found == flag)
    }
}

/// An occurrence of a pattern.
pub struct MemoryMatch {
    pub what: &'static str,
    pub in_mapping: Mapping,
    encoding: String,
    address: usize,
}

impl fmt::Debug for MemoryMatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mapping { start, end, permissions, name, flags } = &self.in_mapping;
        write!(f, "{} ({}) at {:#x} in ", self.what, self.encoding, self.address)?;
        write!(f, "{start:x}-{end:x} {permissions} {name} {}", flags.join(" "))
    }
}

/// The result of [`search`].
pub struct SearchResult {
    pub found: Vec<MemoryMatch>,
    /// Bytes that were read.
    pub bytes: usize,
    /// Unreadable bytes on `memfd_secret` pages.
    pub secret_bytes: usize,
}

/// Searches all mapped pages of process `pid` for the scanner's patterns.
pub fn search(pid: u32, scanner: &Scanner) -> SearchResult {
    assert!(scanner.patterns().iter().all(|pattern| pattern.bytes.len() < OVERLAP));
    let memory = File::open(format!("/proc/{pid}/mem")).unwrap();
    let mut searched = SearchResult { found: Vec::new(), bytes: 0, secret_bytes: 0 };
    for mapping in mappings(pid) {
        if KERNEL_PAGES.contains(&mapping.name.as_str()) {
            continue;
        }
        if mapping.name.starts_with(SECRET_PAGES) {
            let refused = memory.read_at(&mut [0; 1], mapping.start as u64).unwrap_err();
            assert_eq!(refused.raw_os_error(), Some(5), "{refused}");
            searched.secret_bytes += mapping.end - mapping.start;
            continue;
        }
        let mut window = vec![0; OVERLAP + WINDOW];
        let mut at = mapping.start;
        window[..OVERLAP].fill(0);
        while at < mapping.end {
            let len = WINDOW.min(mapping.end - at);
            let fresh = &mut window[OVERLAP..OVERLAP + len];
            searched.bytes += read(&memory, at, fresh, &mapping);
            if !is_zero(&window[..OVERLAP + len]) {
                for (pattern, start) in scanner.find(&window[..OVERLAP + len]) {
                    // A match that ends in the overlap was reported in the previous window.
                    if start + pattern.bytes.len() > OVERLAP {
                        searched.found.push(MemoryMatch {
                            what: pattern.what,
                            in_mapping: mapping.clone(),
                            encoding: pattern.encoding.clone(),
                            address: at + start - OVERLAP,
                        });
                    }
                }
            }
            window.copy_within(len..len + OVERLAP, 0);
            at += len;
        }
    }
    searched
}

/// A quick check to skip the many untouched pages.
fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; PAGE] = [0; PAGE];
    bytes.chunks(PAGE).all(|chunk| chunk == &ZEROS[..chunk.len()])
}

/// Reads memory and returns the number of readable bytes. Pages that no longer exist read as zeros;
/// any other error panics.
fn read(memory: &File, at: usize, into: &mut [u8], mapping: &Mapping) -> usize {
    if memory.read_exact_at(into, at as u64).is_ok() {
        return into.len();
    }
    into.fill(0);
    let mut bytes = 0;
    for (number, page) in into.chunks_mut(PAGE).enumerate() {
        let at = at + number * PAGE;
        match memory.read_exact_at(page, at as u64) {
            Ok(()) => bytes += page.len(),
            // The page was unmapped meanwhile, or lies beyond the end of a truncated file.
            Err(error) => assert!(is_gone(&error), "{at:#x} in {mapping:?}: {error}"),
        }
    }
    bytes
}

fn is_gone(error: &io::Error) -> bool {
    error.raw_os_error() == Some(5) || error.kind() == io::ErrorKind::UnexpectedEof
}

fn mappings(pid: u32) -> Vec<Mapping> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap();
    let mut mappings: Vec<Mapping> = Vec::new();
    for line in text.lines() {
        if let Some(flags) = line.strip_prefix("VmFlags:") {
            let flags = flags.split_whitespace().map(str::to_owned).collect();
            mappings.last_mut().unwrap().flags = flags;
            continue;
        }
        // Skip the statistics lines, which begin with `Name:`.
        let mut fields = line.split_whitespace();
        let first = fields.next().unwrap();
        if first.ends_with(':') {
            continue;
        }
        let (start, end) = first.split_once('-').unwrap();
        let [start, end] = [start, end].map(|text| usize::from_str_radix(text, 16).unwrap());
        let permissions = fields.next().unwrap().to_owned();
        let name = fields.skip(3).collect::<Vec<_>>().join(" ");
        mappings.push(Mapping { start, end, permissions, name, flags: Vec::new() });
    }
    mappings
}
