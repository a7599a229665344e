//! The file of `--recovery-file`, in which separate runs share the highest *recovery time*.
//!
//! Each line has a domain id and a time. Lines are only appended, so concurrent runs need no lock,
//! and cannot lower the time. New operator shares change the id, but an old group cannot prove the
//! new id anyway.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_client::Client;
use conclave_input::{Input, Limit, decode_text};
use conclave_neighbour::Neighbour;
use conclave_pki::domain::DomainId;

use crate::error::CliError;
use crate::service;

/// Each recovery adds about 50 bytes.
const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a recovery file", FILE_BYTES_MAX);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Gives `client` the time from the file, and appends each higher time. Creates a missing file.
pub(crate) fn attach(
    client: &Client,
    path: &Path,
    domain: Option<DomainId>,
) -> Result<(), CliError> {
    let domain = domain.ok_or_else(|| {
        let message = "--recovery-file needs the domain id; set CONCLAVE_DOMAIN_ID or --domain-id";
        CliError::Usage(message.to_owned())
    })?;
    let failed = |source| CliError::File { verb: "open", path: path.to_owned(), source };
    let seen_ms = read_open(path, &open(path).map_err(failed)?, domain)?;
    let path = path.to_owned();
    client.remember_recovery_time(seen_ms, move |ms| {
        if service::has_begun() {
            tokio::spawn(append_in_background(path.clone(), domain, ms));
        } else if let Err(error) = append(&path, domain, ms) {
            warn_of_failure(&path, &error);
        }
    });
    Ok(())
}

/// The highest time of `domain`. 0 if the file is missing.
pub(crate) fn read(path: &Path, domain: DomainId) -> Result<u64, CliError> {
    match File::open(path) {
        Ok(file) => read_open(path, &file, domain),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(source) => Err(CliError::File { verb: "open", path: path.to_owned(), source }),
    }
}

fn read_open(path: &Path, file: &File, domain: DomainId) -> Result<u64, CliError> {
    let bytes = Input::from_reader(path, file).bytes(FILE)?;
    parse(&bytes, domain).map_err(|problem| {
        CliError::Usage(format!(
            "{} is no recovery file: {problem}; correct the file or the path",
            path.display()
        ))
    })
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).open(path)
}

/// Tries until it succeeds. A service has the time in its memory, so no call needs to wait.
async fn append_in_background(path: PathBuf, domain: DomainId, recovery_ms: u64) {
    let neighbour = Neighbour::new(format!("the recovery file {}", path.display()));
    let mut has_warned = false;
    loop {
        let file = path.clone();
        let appended = neighbour.call(move || append(&file, domain, recovery_ms)).await;
        let Err(error) = appended.map_err(io::Error::from).flatten() else { return };
        if !std::mem::replace(&mut has_warned, true) {
            warn_of_failure(&path, &error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn warn_of_failure(path: &Path, error: &io::Error) {
    let path = path.display();
    // A failure of stderr cannot be reported anywhere.
    let _ = writeln!(
        crate::output::stderr(),
        "warning: cannot write {path} ({error}), so a later run may use the old group"
    );
}

/// The line break comes first too, because an editor may have dropped the last line break.
fn append(path: &Path, domain: DomainId, recovery_ms: u64) -> io::Result<()> {
    let mut file = open(path)?;
    // An earlier attempt may have failed only in its sync, and retries must not fill the file.
    if !read_open(path, &file, domain).is_ok_and(|saved_ms| saved_ms >= recovery_ms) {
        file.write_all(format!("\n{domain} {recovery_ms}\n").as_bytes())?;
    }
    file.sync_data()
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
