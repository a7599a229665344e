//! Warnings about command lines that are accepted, but cannot mean what was written.
//!
//! A release has accepted these command lines, so scripts that use them must go on working.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// Rows of a command, its flags, and the flags of which one must be given for the first flags to
/// have an effect. clap drops a requirement if the required flag conflicts with a given flag.
const ONLY_WITH: [(&str, &[&str], &[&str]); 8] = [
    ("node remove", &["shares", "recipient", "start-code", "start-code-files"], &["compromised"]),
    ("operator approve", &["principal"], &["deal", "give-role"]),
    ("operator approve", &["until"], &["give-role"]),
    ("operator approve", &["to"], &["change-seal"]),
    ("operator approve", &["start-code", "start-code-files"], &["add-node"]),
    ("recover inspect", &["audit-dir"], &["snapshot"]),
    ("recover begin", &["audit-dir"], &["snapshot"]),
    ("bench", &["dir"], &["compare"]),
];

/// The commands that ignore `--request-id`, by their first word.
const WITHOUT_REQUEST_ID: [&str; 5] = ["agent", "console", "dev", "pki", "server"];

/// The warnings for the command line that `root` has parsed into `matches`.
pub(crate) fn find_warnings(root: &Command, matches: &ArgMatches) -> Vec<String> {
    let line = CommandLine::new(root, matches);
    let mut warnings = Vec::new();
    warn_of_ignored_flags(&line, &mut warnings);
    warn_of_pairs(&line, &mut warnings);
    warn_of_values(&line, &mut warnings);
    warnings
}

/// A command with the flags that the user wrote, without defaults and variables.
struct CommandLine {
    /// The words of the command, such as `key import`.
    command: String,
    /// Each use of a flag: the long name and the value.
    flags: Vec<(String, String)>,
}

impl CommandLine {
    fn new(mut command: &Command, mut matches: &ArgMatches) -> Self {
        let mut args: Vec<_> = command.get_arguments().collect();
        let mut words = Vec::new();
        while let Some((name, inner)) = matches.subcommand()
            && let Some(subcommand) = command.find_subcommand(name)
        {
            (command, matches) = (subcommand, inner);
            words.push(name);
        }
        args.retain(|arg| arg.is_global_set());
        args.extend(command.get_arguments().filter(|arg| !arg.is_global_set()));
        let mut flags = Vec::new();
        for arg in args {
            let id = arg.get_id().as_str();
            if let (Some(long), Ok(Some(values))) = (arg.get_long(), matches.try_get_raw(id))
                && matches.value_source(id) == Some(ValueSource::CommandLine)
            {
                flags.extend(
                    values.map(|value| (long.to_owned(), value.to_string_lossy().into_owned())),
                );
            }
        }
        Self { command: words.join(" "), flags }
    }

    fn values<'a>(&'a self, flag: &'a str) -> impl Iterator<Item = &'a str> {
        self.flags.iter().filter(move |(name, _)| name == flag).map(|(_, value)| value.as_str())
    }

    fn has(&self, flag: &str) -> bool {
        self.values(flag).next().is_some()
    }

    fn first_word(&self) -> &str {
        self.command.split(' ').next().unwrap_or_default()
    }
}

fn warn_of_ignored_flags(line: &CommandLine, warnings: &mut Vec<String>) {
    for (command, flags, needed) in ONLY_WITH {
        if line.command == command && !needed.iter().any(|flag| line.has(flag)) {
            for flag in flags.iter().filter(|flag| line.has(flag)) {
                warnings
                    .push(format!("--{flag} has no effect without --{}", needed.join(" or --")));
            }
        }
    }
    let issues_in_cluster = line.command == "pki issue"
        && (line.has("approval") || line.has("share-file"))
        && !line.has("from");
    if line.has("request-id")
        && WITHOUT_REQUEST_ID.contains(&line.first_word())
        && !issues_in_cluster
    {
        warnings.push(format!("--request-id has no effect on `conclave {}`", line.command));
    }
    if line.has("request-id") && line.command == "re-encrypt" && line.has("lines") {
        warnings
            .push("--request-id has no effect with --lines; each line gets its own id".to_owned());
    }
    if line.has("domain-id") && line.command == "dev" {
        warnings.push("--domain-id has no effect on `conclave dev`, which creates a new domain; --domain-name sets the name".to_owned());
    }
    if line.command == "re-encrypt"
        && line.has("to")
        && line.has("context")
        && !line.has("to-context")
    {
        warnings.push("the new ciphertext has no encryption context; to keep the context, repeat each pair with --to-context".to_owned());
    }
}

fn warn_of_pairs(line: &CommandLine, warnings: &mut Vec<String>) {
    for flag in ["context", "to-context", "context-subset", "start-code", "tag"] {
        let mut names = BTreeSet::new();
        for (name, value) in line.values(flag).filter_map(|pair| pair.split_once('=')) {
            // The service refuses a repeated tag of a key, and the other two take every pair.
            if !names.insert(name) && !["key", "policy", "audit"].contains(&line.first_word()) {
                warnings
                    .push(format!("--{flag} has {name:?} twice, and only the last value counts"));
            }
            // The AWS command line reads a=1,b=2 as two pairs.
            if value.split(',').skip(1).any(|part| part.contains('=')) {
                warnings.push(format!("--{flag} takes one pair, so the commas are part of the value of {name:?}; repeat --{flag} for each pair"));
            }
        }
    }
}

fn warn_of_values(line: &CommandLine, warnings: &mut Vec<String>) {
    let command = line.command.as_str();
    let mut recipients = BTreeSet::new();
    for (flag, value) in &line.flags {
        let looks_remote = value.split('/').next().is_some_and(|first| first.contains(':'));
        let problem = match (command, flag.as_str()) {
            (_, "out") if value == "-" => {
                "names a file called -; leave --out out for standard output"
            }
            (_, "recipient") if !recipients.insert(value) => {
                "has the same key twice, so one person gets several shares"
            }
            ("backup create", "to") if looks_remote && !value.contains("://") => {
                "names a directory on this machine, not a remote store; write s3://BUCKET/PREFIX"
            }
            ("pki issue", "host") if value.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => {
                "names an address that no other machine can dial, and covers no other address"
            }
            ("grant create", "retiring" | "name") | ("grant list", "grantee")
                if value.is_empty() =>
            {
                "is empty, and counts as absent"
            }
            _ => continue,
        };
        warnings.push(format!("--{flag} {problem}"));
    }
}
