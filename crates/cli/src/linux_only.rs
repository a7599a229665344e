//! The commands that the client for macOS and Windows lacks, because they run a node or read its
//! files. There, each keeps its name in the help, and says that it needs Linux.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, value_parser};

/// The commands whose variants have `#[cfg(target_os = "linux")]`.
const LINUX_ONLY: [&str; 16] = [
    "backup create",
    "backup import-keys",
    "backup list",
    "backup restore",
    "backup verify",
    "cluster",
    "dev",
    "drill restore",
    "hsm check",
    "hsm create-key",
    "migrate",
    "recover begin",
    "recover inspect",
    "server",
    "standby lost-changes",
    "standby promote",
];

/// Adds each command that this build lacks, with any arguments, so that [`refuse`] can answer.
pub(crate) fn add_missing(mut root: Command) -> Command {
    for path in LINUX_ONLY {
        let (parent, name) = match path.split_once(' ') {
            Some((group, name)) => (root.find_subcommand_mut(group), name),
            None => (Some(&mut root), path),
        };
        if let Some(parent) = parent.filter(|parent| parent.find_subcommand(name).is_none()) {
            let words = Arg::new("words").num_args(0..).value_parser(value_parser!(OsString));
            let words = words.allow_hyphen_values(true).trailing_var_arg(true).hide(true);
            let missing = Command::new(name).about("This command needs Linux").arg(words);
            *parent = std::mem::take(parent).subcommand(missing);
        }
    }
    root
}

/// The usage error for the command `path` on another system, if it needs Linux.
pub(crate) fn refuse(path: &str) -> Option<clap::Error> {
    LINUX_ONLY.contains(&path).then(|| {
        let message = format!(
            "`conclave {path}` needs Linux; run it on a machine with Conclave's Linux package\n"
        );
        clap::Error::raw(ErrorKind::InvalidSubcommand, message)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use regex::Regex;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn the_list_has_exactly_the_variants_that_other_systems_lack() {
        let variant = Regex::new(r#"cfg\(target_os = "linux"\)\]\s+([A-Z]\w+)\("#).unwrap();
        let mut gated = Vec::new();
        for (group, source) in [
            ("", include_str!("args.rs")),
            ("backup ", include_str!("commands/backup/mod.rs")),
            ("drill ", include_str!("commands/drill/args.rs")),
            ("hsm ", include_str!("commands/hsm/mod.rs")),
            ("recover ", include_str!("commands/recover/mod.rs")),
            ("standby ", include_str!("commands/standby/mod.rs")),
        ] {
            let names = variant.captures_iter(source).map(|found| found[1].to_lowercase());
            gated.extend(names.map(|name| format!("{group}{name}")));
        }
        gated.sort();
        assert_eq!(gated, LINUX_ONLY.map(|path| path.replace('-', "")));
        let tree = Cli::command();
        for path in LINUX_ONLY {
            path.split(' ').try_fold(&tree, Command::find_subcommand).expect(path);
        }
    }

    #[test]
    fn a_missing_command_takes_any_arguments_and_is_a_usage_error() {
        let client =
            add_missing(Command::new("conclave").subcommands(["backup", "hsm"].map(Command::new)));
        for line in ["conclave dev", "conclave hsm check -x", "conclave backup restore --from a"] {
            client.clone().try_get_matches_from(line.split(' ')).expect(line);
        }
        let error = refuse("backup restore").unwrap();
        assert!(error.exit_code() == 2 && error.to_string().contains("restore` needs Linux"));
        assert!(refuse("backup journal status").is_none());
    }
}
