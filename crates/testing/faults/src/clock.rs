//! A wall clock that a test can shift, with libfaketime. The monotonic clock stays true.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::output;

/// The clock of the processes that start with [`Clock::env`].
#[derive(Debug)]
pub struct Clock {
    file: PathBuf,
    library: String,
}

impl Clock {
    /// The path of libfaketime. Fails if the library is not installed.
    pub fn find_library() -> Result<String> {
        let find = "ls /usr/lib/*/faketime/libfaketimeMT.so.1";
        Ok(output(Command::new("sh").args(["-c", find]))?.trim().to_owned())
    }

    /// A true clock, whose shift is kept in `file`.
    pub fn create(file: PathBuf) -> Result<Self> {
        let clock = Self { file, library: Self::find_library()? };
        clock.shift(0)?;
        Ok(clock)
    }

    /// The environment of a process with this clock. The process sees a shift within one second.
    pub fn env(&self) -> [(String, String); 4] {
        [
            ("LD_PRELOAD", self.library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", &self.file.to_string_lossy()),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
    }

    /// Sets the distance from the true time.
    pub fn shift(&self, seconds: i64) -> Result<()> {
        let next = self.file.with_extension("next");
        fs::write(&next, format!("{seconds:+}\n"))?;
        Ok(fs::rename(next, &self.file)?)
    }
}
