//! Runs command lines against a cluster, in a folder of files.

use std::{fs, path::PathBuf, process::Output};

use serde_json::{Value, json};

use super::{Cluster, conclave, run};

pub struct Shell(pub Cluster);

impl Shell {
    /// Starts one node, and issues a client certificate for each name.
    pub fn start(names: &[&str]) -> Self {
        Self::on(Cluster::start(1), names)
    }

    pub fn on(cluster: Cluster, names: &[&str]) -> Self {
        let shell = Self(cluster);
        for name in names {
            run(conclave()
                .args(["pki", "issue", "client", name, "--days", "1", "--dir"])
                .arg(shell.0.pki()));
        }
        shell.write("plain", "secret");
        shell
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.dir.path().join("work").join(name)
    }

    pub fn write(&self, name: &str, content: impl ToString) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content.to_string()).unwrap();
    }

    pub fn run(&self, principal: &str, line: &str) -> Output {
        let mut command = self.0.cli_as(principal);
        command.current_dir(self.path("")).args(line.split_whitespace()).output().unwrap()
    }

    /// Returns stdout and stderr of a command that must end with `code`.
    #[track_caller]
    pub fn text(&self, code: i32, principal: &str, line: &str) -> String {
        let output = self.run(principal, line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{principal}: {line}\n{text}");
        text
    }

    /// Returns the JSON result of a command that must end with `code`.
    #[track_caller]
    pub fn json(&self, code: i32, principal: &str, line: &str) -> Value {
        let output = self.run(principal, &format!("--output json {line}"));
        let (out, error) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "{principal}: {line}\n{out}{error}");
        serde_json::from_str(&out).unwrap_or_else(|_| panic!("{line}: {error}"))
    }
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
}

/// The ARN for `user/NAME`, `role/NAME` or `root`.
pub fn iam(name: &str) -> String {
    format!("arn:aws:iam::000000000000:{name}")
}

pub fn policy(statements: impl IntoIterator<Item = Value>) -> Value {
    json!({ "Version": "2012-10-17", "Statement": Value::from_iter(statements) })
}

/// A statement of an identity policy.
pub fn rule(sid: &str, effect: &str, actions: &[&str]) -> Value {
    json!({ "Sid": sid, "Effect": effect, "Action": actions, "Resource": "*" })
}

/// A statement of a key policy.
pub fn key_rule(sid: &str, effect: &str, principals: &[&str], actions: &[&str]) -> Value {
    let mut statement = rule(sid, effect, actions);
    statement["Principal"] =
        json!({ "AWS": Value::from_iter(principals.iter().map(|name| iam(name))) });
    statement
}

/// Lets key administrators manage a key, and lets auditors read the key.
pub fn administration() -> Value {
    key_rule("Manage", "Allow", &["role/key-administrator", "role/auditor"], &["kms:*"])
}

pub fn when(mut statement: Value, operator: &str, key: &str, value: &str) -> Value {
    statement["Condition"] = json!({ operator: { key: value } });
    statement
}
