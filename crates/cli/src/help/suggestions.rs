//! The tip in the error about an unknown command or flag.
//!
//! clap suggests names by their spelling alone, and would answer `key delete` with
//! `delete-material`. So a usual other name gets its own tip, and a similar spelling never leads to
//! a destructive name. A tip is no alias: the command line is still refused.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

use super::other_names::{
    DRY_RUN_FLAGS, FORMAT_FLAGS, HARMLESS_COMMANDS, HARMLESS_SWITCHES, OTHER_COMMANDS, OTHER_FLAGS,
    RISKY_FLAGS, SAME_VERBS,
};

/// Replaces the tips in an error of `root` about the command line `words`.
pub(crate) fn correct_tips(root: &Command, words: &[OsString], error: &mut clap::Error) {
    let known = KnownCommand::find(root, words);
    let text_of = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let tip = known.advise_on_command(&text_of(ContextKind::InvalidSubcommand));
            if let Some(ContextValue::Strings(mut names)) =
                error.remove(ContextKind::SuggestedSubcommand)
            {
                names.retain(|name| tip.is_none() && known.is_harmless_command(name));
                if !names.is_empty() {
                    error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
                }
            }
            tip
        }
        ErrorKind::UnknownArgument => {
            let tip = known.advise_on_flag(&text_of(ContextKind::InvalidArg));
            let similar = text_of(ContextKind::SuggestedArg);
            if !similar.is_empty() && (tip.is_some() || !known.is_harmless_flag(&similar)) {
                error.remove(ContextKind::SuggestedArg);
                // The usage line has the suggested flag too.
                error.remove(ContextKind::Usage);
            }
            tip
        }
        _ => return,
    };
    if let Some(tip) = tip {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

/// The last known command or group of a command line.
struct KnownCommand<'a> {
    root: &'a Command,
    command: &'a Command,
    /// The words after `conclave`.
    path: Vec<&'a str>,
}

impl<'a> KnownCommand<'a> {
    fn find(root: &'a Command, words: &[OsString]) -> Self {
        let mut known = Self { root, command: root, path: Vec::new() };
        let mut words = words.iter().skip(1).map(|word| word.to_string_lossy());
        while let Some(word) = words.next() {
            if let Some(flag) = word.strip_prefix("--") {
                let (name, value) = flag.split_once('=').unzip();
                let Some(found) = known.find_flag(name.unwrap_or(flag)) else { break };
                if value.is_none() && found.get_action().takes_values() {
                    words.next();
                }
            } else if word != "help" {
                let Some(below) = known.command.find_subcommand(&*word) else { break };
                known.command = below;
                known.path.push(below.get_name());
            }
        }
        known
    }

    /// A flag of the command, or a global one.
    fn find_flag(&self, name: &str) -> Option<&'a Arg> {
        let mut flags = self.command.get_arguments().chain(self.root.get_arguments());
        flags.find(|flag| flag.get_long() == Some(name))
    }

    fn advise_on_command(&self, unknown: &str) -> Option<String> {
        let group = self.path.join(" ");
        let row = OTHER_COMMANDS.iter().find(|(of, names, _)| *of == group && has(names, unknown));
        if let Some((_, _, advice)) = row {
            return Some((*advice).to_owned());
        }
        let unknown = if unknown == "ls" { "list" } else { unknown };
        let same = SAME_VERBS.iter().find(|verbs| verbs.contains(&unknown))?;
        let mut verbs = [&unknown].into_iter().chain(same.iter());
        let verb = verbs.find(|verb| self.command.find_subcommand(**verb).is_some())?;
        Some(format!("use `conclave {}`", [&self.path[..], &[*verb]].concat().join(" ")))
    }

    fn advise_on_flag(&self, unknown: &str) -> Option<String> {
        let first_of = |names: &[&'static str]| {
            names.iter().copied().find(|name| self.find_flag(name).is_some())
        };
        let mut rows = OTHER_FLAGS.iter().filter(|(others, _)| has(others, unknown));
        let same = rows.find_map(|(_, names)| first_of(names));
        if has(FORMAT_FLAGS, unknown) {
            let for_file = same.map(|name| format!(", or --{name} for a file")).unwrap_or_default();
            return Some(format!("pass --output json for JSON{for_file}"));
        }
        if same.is_none() && self.command.has_subcommands() {
            // This also replaces clap's tip about a similar flag of a later word.
            return unknown
                .starts_with('-')
                .then(|| "name a command first; its flags follow its name".to_owned());
        }
        if self.path == ["standby", "promote"] && has("--yes -y", unknown) {
            let tip = "the command asks only if writes may be lost; make sure that the silent \
                       members are switched off, and then name them with --switched-off";
            return Some(tip.to_owned());
        }
        if !has(DRY_RUN_FLAGS, unknown) {
            return same.map(|name| format!("pass --{name}"));
        }
        Some(match (first_of(&["dry-run", "plan", "check"]), &self.path[..]) {
            (Some(name), _) => format!("pass --{name}"),
            (None, ["recover", "begin"] | ["standby", "promote"]) => {
                "`conclave recover inspect` shows the state of a disk, and changes nothing"
                    .to_owned()
            }
            (None, ["key", "policy", "put"] | ["role", "create" | "attach-policy"]) => {
                "`conclave policy check` checks a policy, and changes nothing".to_owned()
            }
            (None, _) => {
                "this command has no dry run: without the flag, it takes effect".to_owned()
            }
        })
    }

    /// A group does nothing by itself.
    fn is_harmless_command(&self, name: &str) -> bool {
        has(HARMLESS_COMMANDS, name)
            || self.command.find_subcommand(name).is_some_and(Command::has_subcommands)
    }

    fn is_harmless_flag(&self, flag: &str) -> bool {
        let name = flag.trim_start_matches('-');
        match self.find_flag(name).is_some_and(|it| it.get_action().takes_values()) {
            true => !has(RISKY_FLAGS, name),
            false => has(HARMLESS_SWITCHES, name),
        }
    }
}

/// Whether `name` is one of the words of `names`.
fn has(names: &str, name: &str) -> bool {
    names.split(' ').any(|word| word == name)
}
