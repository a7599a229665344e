//! The tips for unknown commands and flags, over the whole command tree.

use std::ffi::OsString;

use clap::{Command, CommandFactory};

use super::correct_tips;
use super::other_names::{
    HARMLESS_COMMANDS, HARMLESS_SWITCHES, OTHER_COMMANDS, OTHER_FLAGS, RISKY_FLAGS,
};
use super::tests::all_commands;
use crate::args::Cli;

/// Written apart from the lists of harmless names, so that a mistake there shows.
const DESTRUCTIVE_COMMANDS: &str = "apply archive begin deal delete delete-material detach-policy \
    disable distrust drain end-sessions exclude finalize leader migrate promote reject remove replace reset restore \
    retire revoke schedule-deletion seal set-roles suspend untag";
const DESTRUCTIVE_FLAGS: &str = "accept-audit-loss all allow-breaking bypass-lockout-check compromised \
    finalize-upgrade force forget-target keep make-exportable no-approvers none prune replace \
    switched-off without-old-audit yes";

/// The error without its first line, which repeats the unknown word. `None` for a valid line.
fn advice(root: &mut Command, line: &str) -> Option<String> {
    let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
    let mut error = root.try_get_matches_from_mut(&words).err()?;
    correct_tips(root, &words, &mut error);
    assert_eq!(error.exit_code(), 2, "{line}");
    error.to_string().split_once('\n').map(|(_, rest)| rest.to_owned())
}

#[test]
fn a_usual_other_name_leads_to_the_right_one() {
    let mut root = Cli::command();
    for (line, expected) in [
        ("key show k", "`conclave key describe`"),
        ("describe key k", "`conclave key describe`"),
        ("list-keys", "`conclave key list`"),
        ("operator step-down", "until `conclave node undrain`"),
        ("key get k", "`conclave key describe`"),
        ("key ls", "`conclave key list`"),
        ("role describe r", "`conclave role show`"),
        ("key policy show k", "`conclave key policy get`"),
        ("key policy set k", "`conclave key policy put`"),
        ("node status", "`conclave node list`"),
        ("link list", "`conclave link status`"),
        ("node delete n", "`conclave node remove`"),
        ("role remove r", "`conclave role delete`"),
        ("principal add p", "`conclave principal create`"),
        ("key delete k", "`conclave key disable`"),
        ("key restore k", "`conclave key cancel-deletion`"),
        ("unseal", "`conclave operator unseal`"),
        ("restore", "`conclave backup restore`"),
        ("--profile node key show k", "`conclave key describe`"),
        ("--profile=eu key show k", "`conclave key describe`"),
        ("help key show", "`conclave key describe`"),
        ("keys", "'key'"),
        ("key descibe k", "'describe'"),
        ("apply --dry-run", "pass --plan"),
        ("audit archive --dry-run", "pass --check"),
        ("backup restore b --check", "pass --dry-run"),
        ("recover begin --dry-run", "`conclave recover inspect`"),
        ("standby promote --yes", "name them with --switched-off"),
        ("node remove n --dry-run", "has no dry run"),
        ("key list -o json", "--output json"),
        ("encrypt k -o f", "--out for a file"),
        ("encrypt --key-id k", "pass --key"),
        ("key policy put k --policy f", "pass --in"),
        ("--endpoint-url u status", "pass --endpoints"),
        ("key create --alais a", "'--alias'"),
        ("node --forc remove n", "follow its name"),
    ] {
        let advice = advice(&mut root, &format!("conclave {line}")).expect(line);
        assert!(advice.contains(expected), "{line}: {advice}");
        for wrong in ["delete-material", "--force", "as a value"] {
            assert!(!advice.contains(wrong), "{line}: {advice}");
        }
    }
}

#[test]
fn no_other_word_leads_to_a_destructive_command() {
    let mut root = Cli::command();
    let mut lines = Vec::new();
    for (path, group) in all_commands(&root).into_iter().filter(|(_, it)| it.has_subcommands()) {
        let typos = group.get_subcommands().map(|it| format!("{}x", it.get_name()));
        let harmless = "show describe get list status create add enable resume unseal undelete \
            undrain renew repair release reload read detail select"
            .split(' ');
        let words = typos.chain(harmless.map(str::to_owned));
        let unknown = words.filter(|word| group.find_subcommand(word).is_none());
        lines.extend(unknown.map(|word| format!("{path} {word}")));
    }
    assert!(lines.len() > 500, "{}", lines.len());
    for line in lines {
        let advice = advice(&mut root, &line).unwrap();
        for name in DESTRUCTIVE_COMMANDS.split(' ') {
            let is_named =
                advice.contains(&format!("'{name}'")) || advice.contains(&format!(" {name}`"));
            assert!(!is_named, "{line}: {advice}");
        }
    }
}

#[test]
fn no_other_word_leads_to_a_destructive_flag() {
    let mut root = Cli::command();
    let mut lines = Vec::new();
    for (path, command) in all_commands(&root) {
        let flags = command.get_arguments().filter_map(|it| it.get_long());
        for flag in flags.filter(|flag| DESTRUCTIVE_FLAGS.split(' ').any(|it| it == *flag)) {
            lines.extend([format!("{path} --{flag}x"), format!("{path} --no-{flag}")]);
        }
    }
    assert!(lines.len() > 50, "{}", lines.len());
    for line in lines {
        let advice = advice(&mut root, &line).unwrap();
        // clap's tip about a value repeats the unknown flag, and a usage line has the alternatives.
        let mut words = advice.split([' ', '\'', '\n']).filter_map(|word| word.strip_prefix("--"));
        assert!(
            !words.any(|word| DESTRUCTIVE_FLAGS.split(' ').any(|it| it == word)),
            "{line}: {advice}"
        );
    }
}

#[test]
fn the_tables_name_only_what_exists() {
    let mut root = Cli::command();
    root.build();
    let commands = all_commands(&root);
    let find =
        |path: &str| commands.iter().find(|(it, _)| it == path.trim_end()).map(|(_, it)| *it);
    for (group, unknown, advice) in OTHER_COMMANDS {
        let group = find(&format!("conclave {group}")).expect(group);
        for name in unknown.split(' ') {
            assert!(group.find_subcommand(name).is_none(), "{name} is a command");
        }
        for named in advice.split('`').skip(1).step_by(2) {
            assert!(find(named).is_some(), "{named}");
        }
    }
    for name in HARMLESS_COMMANDS.split(' ') {
        assert!(commands.iter().any(|(_, it)| it.find_subcommand(name).is_some()), "{name}");
    }
    let suggested = OTHER_FLAGS.iter().flat_map(|(_, names)| names.iter().copied());
    for name in suggested.chain(HARMLESS_SWITCHES.split(' ')).chain(RISKY_FLAGS.split(' ')) {
        let mut flags = commands.iter().flat_map(|(_, it)| it.get_arguments());
        assert!(flags.any(|flag| flag.get_long() == Some(name)), "--{name}");
    }
}
