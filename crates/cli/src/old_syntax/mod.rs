//! The command lines of release b0f2417 that today's commands spell differently.
//!
//! The old spellings form a second grammar with the same argument ids, which is tried only after
//! today's grammar has refused a line. So help texts, completions and usage errors show only
//! today's spelling, and no line of a later release changes its meaning.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};

use crate::bench::ECHO_PROGRAM;

/// How the old release spelled an argument.
#[derive(Clone, Copy)]
enum Spelling {
    /// A flag with this name.
    Flag(&'static str),
    /// A value after the other positional arguments.
    Positional,
    /// Several values after the other positional arguments.
    Positionals,
    /// A flag without a value, which stands for this value.
    Switch(&'static str),
}

/// Rows of a command, the id of an argument, and the old spelling of the argument.
const OLD_SPELLINGS: [(&str, &str, Spelling); 11] = [
    ("key import", "file", Spelling::Positional),
    ("key tag", "tags", Spelling::Positionals),
    ("key untag", "tags", Spelling::Positionals),
    ("key update-description", "description", Spelling::Positional),
    ("key policy put", "file", Spelling::Flag("file")),
    ("grant retire", "grant", Spelling::Positional),
    ("grant revoke", "grant", Spelling::Positional),
    ("pki bundle", "files", Spelling::Positionals),
    ("pki inspect", "file", Spelling::Positional),
    ("bench", "api", Spelling::Flag("face")),
    ("bench", "compare", Spelling::Switch(ECHO_PROGRAM)),
];

/// Parses `words` with today's grammar from `build`, or else with the old spellings. Also returns
/// the grammar that has matched.
///
/// # Errors
/// The error of today's grammar, which may be a request for help.
pub(crate) fn parse(
    build: impl Fn() -> Command,
    words: &[OsString],
) -> Result<(Command, ArgMatches), clap::Error> {
    let parse_with = |mut command: Command| {
        command.try_get_matches_from_mut(words).map(|matches| (command, matches))
    };
    match parse_with(build()) {
        Err(error) if error.use_stderr() => parse_with(respell_all(build())).map_err(|_| error),
        matches_or_help => matches_or_help,
    }
}

fn respell_all(mut root: Command) -> Command {
    for (path, id, spelling) in OLD_SPELLINGS {
        let command = path.split(' ').try_fold(&mut root, Command::find_subcommand_mut);
        let command = command.expect("the tests parse a line of each row");
        *command = respell(std::mem::take(command), id, spelling);
    }
    root
}

fn respell(command: Command, id: &str, spelling: Spelling) -> Command {
    match spelling {
        Spelling::Flag(name) => command.mut_arg(id, |arg| arg.long(name)),
        Spelling::Switch(value) => {
            command.mut_arg(id, |arg| arg.num_args(0..=1).default_missing_value(value))
        }
        Spelling::Positional => make_positional(command, id, |arg| arg),
        Spelling::Positionals => make_positional(command, id, |arg| arg.num_args(1..)),
    }
}

fn make_positional(command: Command, id: &str, adjust: fn(Arg) -> Arg) -> Command {
    // clap allows no optional positional argument before a required one.
    let is_required = command.get_arguments().any(|it| it.get_id() == id && it.is_required_set());
    command
        .mut_args(|arg| if arg.is_positional() { arg.required(is_required) } else { arg })
        // `mut_arg` also moves the argument to the end.
        .mut_arg(id, |arg| adjust(arg.long(None)))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;
    use crate::args::Cli;

    fn parse_line(line: &str) -> Result<String, String> {
        let words: Vec<_> =
            ["conclave"].into_iter().chain(line.split(' ')).map(Into::into).collect();
        let (_, matches) = parse(Cli::command, &words).map_err(|error| error.to_string())?;
        Ok(format!("{:?}", Cli::from_arg_matches(&matches).unwrap()))
    }

    #[test]
    fn every_old_command_line_keeps_its_meaning() {
        let recipient = age::x25519::Identity::generate().to_public().to_string();
        let lines = include_str!("b0f2417.txt").replace("RECIPIENT", &recipient);
        for line in lines.lines().filter(|line| !line.starts_with('#')) {
            if let Some((old, cause)) = line.split_once(" refused: ") {
                assert!(parse_line(old).unwrap_err().contains(cause), "{line}");
                continue;
            }
            let (old, today) = line.split_once(" means: ").unwrap_or((line, line));
            assert_eq!(parse_line(old).expect(old), parse_line(today).expect(today), "{line}");
        }
    }

    #[test]
    fn errors_and_help_show_only_todays_spelling() {
        for (line, expected) in [
            ("key import k", "--in <FILE>"),
            ("key import k a --in b", "unexpected argument 'a'"),
            ("key import --key k a", "cannot be used with"),
            ("key policy put k --file a --in b", "unexpected argument '--file'"),
            ("grant retire k", "--grant <ID>"),
            ("bench --help", "--api"),
        ] {
            let text = parse_line(line).unwrap_err();
            assert!(text.contains(expected) && !text.contains("--face"), "{line}: {text}");
        }
    }
}
