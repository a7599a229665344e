//! Searches files for secrets in all common encodings.

use std::fs;
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

/// A secret that must not leak.
pub struct Marker {
    pub what: &'static str,
    pub bytes: Vec<u8>,
}

/// A marker in a particular encoding.
pub struct Pattern {
    pub what: &'static str,
    pub encoding: String,
    pub bytes: Vec<u8>,
}

/// Finds all patterns in a single pass.
pub struct Scanner {
    patterns: Vec<Pattern>,
    automaton: AhoCorasick,
}

impl Scanner {
    pub fn new(markers: &[Marker]) -> Self {
        let mut patterns: Vec<Pattern> = markers.iter().flat_map(encodings).collect();
        patterns.dedup_by(|a, b| a.bytes == b.bytes);
        for pattern in &patterns {
            // A short pattern would be found by chance.
            assert!(pattern.bytes.len() >= 14, "{} as {}", pattern.what, pattern.encoding);
        }
        let automaton = AhoCorasick::new(patterns.iter().map(|pattern| &pattern.bytes)).unwrap();
        Self { patterns, automaton }
    }

    pub fn patterns(&self) -> &[Pattern] {
        &self.patterns
    }

    /// Every match in `bytes`, with its offset.
    pub fn find(&self, bytes: &[u8]) -> Vec<(&Pattern, usize)> {
        let hits = self.automaton.find_overlapping_iter(bytes);
        hits.map(|hit| (&self.patterns[hit.pattern().as_usize()], hit.start())).collect()
    }

    fn scan(&self, bytes: &[u8]) -> Vec<String> {
        let hits = self.find(bytes).into_iter();
        hits.map(|(it, at)| format!("{} ({}) at byte {at}", it.what, it.encoding)).collect()
    }

    /// Recursively scans file contents and names. Returns the scanned files and the matches.
    pub fn scan_dir(&self, dir: &Path) -> (Vec<PathBuf>, Vec<String>) {
        let (mut files, mut found) = (Vec::new(), Vec::new());
        let mut dirs = vec![dir.to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(&dir).unwrap() {
                let path = entry.unwrap().path();
                let mut here = self.scan(path.file_name().unwrap().as_encoded_bytes());
                if path.is_dir() {
                    dirs.push(path.clone());
                } else {
                    match fs::read(&path) {
                        Ok(bytes) => here.extend(self.scan(&bytes)),
                        // A running node may delete a file during the scan.
                        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                        Err(error) => panic!("{}: {error}", path.display()),
                    }
                    files.push(path.clone());
                }
                found.extend(here.into_iter().map(|what| format!("{}: {what}", path.display())));
            }
        }
        (files, found)
    }
}

fn encodings(marker: &Marker) -> Vec<Pattern> {
    let bytes = &marker.bytes;
    let decimal: Vec<String> = bytes.iter().map(u8::to_string).collect();
    let mut encoded = vec![
        ("raw".to_owned(), bytes.clone()),
        ("hex".to_owned(), hex::encode(bytes).into_bytes()),
        ("upper-case hex".to_owned(), hex::encode_upper(bytes).into_bytes()),
        ("list of numbers".to_owned(), decimal.join(", ").into_bytes()),
    ];
    for before in 0..3 {
        // Keep only the characters whose six bits all come from the marker. The rest depend on the
        // neighbouring bytes.
        let shifted = [&[0; 2][..before], bytes].concat();
        let inner = (before * 8).div_ceil(6)..shifted.len() * 8 / 6;
        for (name, text) in [
            ("base64", STANDARD_NO_PAD.encode(&shifted)),
            ("base64url", URL_SAFE_NO_PAD.encode(&shifted)),
        ] {
            let encoding = format!("{name} after {before} bytes");
            encoded.push((encoding, text.as_bytes()[inner.clone()].to_vec()));
        }
    }
    encoded
        .into_iter()
        .map(|(encoding, bytes)| Pattern { what: marker.what, encoding, bytes })
        .collect()
}
