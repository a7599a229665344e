//! The file of `--recovery-file`, in which separate runs share the highest *recovery time*.
//!
//! Each line has a domain id and a time. Lines are only appended, so concurrent runs need no lock,
//! and cannot lower the time. New operator shares change the id, but an old group cannot prove the
//! new id anyway.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use conclave_input::{Input, Limit, decode_text};
use conclave_pki::domain::DomainId;
use conclave_platform::files::sync_data;

use super::SettingsFileError;

/// Each recovery adds about 50 bytes.
const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a recovery file", FILE_BYTES_MAX);

/// Like [`read`], but creates a missing file, and fails if [`append`] could not open the file.
pub fn read_or_create(path: &Path, domain: DomainId) -> Result<u64, SettingsFileError> {
    let failed = |source| SettingsFileError::Open { path: path.to_owned(), source };
    read_open(path, &open(path).map_err(failed)?, domain)
}

/// The highest time of `domain`. 0 if the file is missing.
pub fn read(path: &Path, domain: DomainId) -> Result<u64, SettingsFileError> {
    match File::open(path) {
        Ok(file) => read_open(path, &file, domain),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(source) => Err(SettingsFileError::Open { path: path.to_owned(), source }),
    }
}

fn read_open(path: &Path, file: &File, domain: DomainId) -> Result<u64, SettingsFileError> {
    let bytes = Input::from_reader(path, file).bytes(FILE)?;
    parse(&bytes, domain).map_err(|problem| {
        SettingsFileError::Invalid(format!(
            "{} is no recovery file: {problem}; correct the file or the path",
            path.display()
        ))
    })
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).open(path)
}

/// Saves a time durably. The line break comes first too, because an editor may have dropped the last line break.
pub fn append(path: &Path, domain: DomainId, recovery_ms: u64) -> io::Result<()> {
    let mut file = open(path)?;
    // An earlier attempt may have failed only in its sync, and retries must not fill the file.
    if !read_open(path, &file, domain).is_ok_and(|saved_ms| saved_ms >= recovery_ms) {
        file.write_all(format!("\n{domain} {recovery_ms}\n").as_bytes())?;
    }
    sync_data(&file)
}

/// The highest time of `domain`, or 0.
fn parse(bytes: &[u8], domain: DomainId) -> Result<u64, String> {
    let text = decode_text(bytes).map_err(|error| error.to_string())?;
    // An appended line would mix two encodings.
    if bytes.contains(&0) {
        return Err("it is in UTF-16, and the command appends UTF-8".to_owned());
    }
    let mut highest_ms = 0;
    for (number, line) in (1..).zip(text.lines()) {
        let parsed = match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => continue,
            // A full disk has cut an append within its id. The writer has warned, and tried again.
            [torn] if torn.bytes().all(|byte| byte.is_ascii_hexdigit()) => continue,
            [id, ms] => id.parse::<DomainId>().ok().zip(ms.parse::<u64>().ok()),
            _ => None,
        };
        match parsed.ok_or_else(|| format!("line {number} is not DOMAIN-ID MILLISECONDS"))? {
            (id, ms) if id == domain => highest_ms = highest_ms.max(ms),
            _ => {}
        }
    }
    Ok(highest_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_time_of_the_own_domain_counts_however_the_file_was_saved() {
        let (own, other) = (DomainId([1; 16]), DomainId([2; 16]));
        assert_eq!(parse(b"", own), Ok(0));
        let text = format!("\u{feff}{own} 7\r\n\r\n{other} 99\n  {own}\t9 \n{own} 8");
        assert_eq!(parse(text.as_bytes(), own), Ok(9));
        let line = format!("\n{own} 1234\n");
        for end in 0..line.len() {
            assert_eq!(parse(format!("{}{line}", &line[..end]).as_bytes(), own), Ok(1234));
        }
        for bad in ["hello".to_owned(), format!("{own} -1"), format!("{own} 1 2"), "x 1".into()] {
            assert_eq!(
                parse(bad.as_bytes(), own).unwrap_err(),
                "line 1 is not DOMAIN-ID MILLISECONDS"
            );
        }
    }
}
