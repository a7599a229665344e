//! The commands for links and multi-region keys, and the files of `apply`.

mod apply;
mod keys;
mod link;
mod loss;

use std::{fs, process::Output};

use serde_json::Value;

use super::Domain;
use crate::harness::{LONG, wait_for};

/// The options that approve a command, in the folder of a domain.
const SHARES: &str = "--share-file share-1 --share-file share-2 --share-file share-3";

/// Runs command lines in the folder of a domain.
struct Terminal<'a>(&'a Domain);

impl<'a> Terminal<'a> {
    fn at(domain: &'a Domain) -> Self {
        for number in 1..=3 {
            let copy = domain.dir.path().join(format!("share-{number}"));
            fs::copy(domain.share_file(number), copy).unwrap();
        }
        Self(domain)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    #[track_caller]
    fn run(&self, code: i32, line: &str) -> Output {
        let mut command = self.0.cli();
        command.current_dir(self.0.dir.path()).args(line.split_whitespace());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}: {line}\n{}", self.0.name, text(&output));
        output
    }

    /// Returns stdout and stderr of a command that must end with `code`.
    #[track_caller]
    fn text(&self, code: i32, line: &str) -> String {
        text(&self.run(code, line))
    }

    #[track_caller]
    fn json(&self, code: i32, line: &str) -> Value {
        serde_json::from_slice(&self.run(code, &format!("--output json {line}")).stdout).unwrap()
    }

    /// Creates a multi-region key, replicates the key, and returns the id.
    fn replicated_key(&self, alias: &str, to: &str) -> String {
        let key = self.json(0, &format!("key create --multi-region --alias {alias}"));
        self.run(0, &format!("key replicate {alias} --to {to}"));
        self.0.wait_link(to, "active");
        key["key_id"].as_str().unwrap().to_owned()
    }

    fn describe(&self, key: &str) -> Value {
        self.json(0, &format!("key describe {key}"))
    }

    fn wait_key(&self, key: &str, what: &str, holds: impl Fn(&Value) -> bool) {
        wait_for(what, LONG, || holds(&self.describe(key)).then_some(()));
    }

    fn encrypt(&self, key: &str, plaintext: &str) -> Vec<u8> {
        self.write("plain", plaintext);
        self.run(0, &format!("encrypt {key} --in plain")).stdout
    }

    fn decrypt(&self, ciphertext: &[u8]) -> String {
        self.write("cipher", ciphertext);
        String::from_utf8(self.run(0, "decrypt --in cipher").stdout).unwrap()
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}
