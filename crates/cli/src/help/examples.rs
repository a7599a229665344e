//! The examples in the help of each command. `examples.txt` has one command line on each line, and
//! a comment belongs to the line below it.

const EXAMPLES: &str = include_str!("examples.txt");

/// The lines for the command with the words `path`, such as `conclave key create`, with comments.
pub(super) fn find_examples(path: &str) -> Vec<&'static str> {
    let mut found = Vec::new();
    let mut comment = None;
    for line in EXAMPLES.lines() {
        if line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')) {
            found.extend(comment);
            found.push(line);
        }
        comment = line.starts_with('#').then_some(line);
    }
    found
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;
    use crate::args::Cli;
    use crate::flag_warnings::find_warnings;
    use crate::help::lay_out;
    use crate::help::tests::all_commands;

    /// Splits like a shell that knows only double quotes.
    fn split_words(line: &str) -> Vec<&str> {
        let mut words = Vec::new();
        for (number, part) in line.split('"').enumerate() {
            match number % 2 {
                0 => words.extend(part.split_whitespace()),
                _ => words.push(part),
            }
        }
        words
    }

    #[test]
    fn every_example_parses_without_a_warning() {
        let mut root = Cli::command();
        let mut faults = Vec::new();
        for line in EXAMPLES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            assert!(line.starts_with("conclave "), "{line}");
            let parsed = root.try_get_matches_from_mut(split_words(line));
            match parsed.and_then(|matches| Cli::from_arg_matches(&matches).map(|_| matches)) {
                Ok(matches) => faults.extend(find_warnings(&root, &matches)),
                Err(error) => faults.push(format!("{line}: {error}")),
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }

    #[test]
    fn the_help_of_every_command_has_an_example() {
        let root = lay_out(Cli::command(), &|_| true);
        let mut without = Vec::new();
        for (path, command) in all_commands(&root) {
            let help = command.get_after_help().unwrap().to_string();
            if !command.has_subcommands() && !help.contains(&format!("\n  {path}")) {
                without.push(path);
            }
        }
        assert_eq!(without, ["conclave options"]);
    }
}
