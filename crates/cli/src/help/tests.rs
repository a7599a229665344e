//! The groups of the help, and the page of the manual that is generated from the help.

use std::fmt::Write;
use std::fs;
use std::sync::LazyLock;

use clap::{Arg, Command, CommandFactory};
use regex::{Captures, Regex};

use super::GROUPS;
use super::examples::find_examples;
use crate::args::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
const BEGIN: &str = "<!-- The test `help::tests` generates the rest of this page. -->\n";

/// `root` and all visible groups and commands below it, each with its words from `conclave` on.
pub(super) fn all_commands(root: &Command) -> Vec<(String, &Command)> {
    let mut found = vec![(root.get_name().to_owned(), root)];
    for below in root.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
        let commands = all_commands(below).into_iter();
        found.extend(commands.map(|(path, it)| (format!("{} {path}", root.get_name()), it)));
    }
    found
}

#[test]
fn every_command_is_in_exactly_one_group() {
    let command = Cli::command();
    let mut all: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
    let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
    all.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, all);
}

#[test]
fn the_manual_has_every_command() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(BEGIN).unwrap();
    let expected = format!("{introduction}{BEGIN}{}", render_commands());
    if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
        return fs::write(PAGE, expected).unwrap();
    }
    assert!(
        page == expected,
        "commands.md is out of date; run this test with CONCLAVE_UPDATE_DOCS=1"
    );
}

#[test]
fn the_help_uses_the_words_of_the_manual() {
    let other_words = Regex::new(r"(?i).*\b((sub)?folders?|thief|thieves|txns?)\b.*").unwrap();
    let help = render_commands();
    let lines: Vec<_> = other_words.find_iter(&help).map(|line| line.as_str()).collect();
    assert!(lines.is_empty(), "write directory, attacker and transaction: {lines:#?}");
}

fn render_commands() -> String {
    let mut root = Cli::command();
    root.build();
    let mut text = "\n## Overview\n\n| topic | commands |\n|---|---|\n".to_owned();
    for (heading, names) in GROUPS {
        let links: Vec<_> =
            names.iter().map(|name| format!("[`{name}`](#conclave-{name})")).collect();
        writeln!(text, "| {heading} | {} |", links.join(", ")).unwrap();
    }
    text += "\n## Global options\n";
    text += &render_arguments(root.get_arguments().filter(|it| it.is_global_set()));
    for (heading, names) in GROUPS {
        writeln!(text, "\n## {heading}").unwrap();
        for name in names {
            for (path, command) in all_commands(root.find_subcommand(name).unwrap()) {
                text += &render_command(&format!("conclave {path}"), command);
            }
        }
    }
    text
}

fn render_command(path: &str, command: &Command) -> String {
    let level = if path.split(' ').count() == 2 { "###" } else { "####" };
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let mut text = format!("\n{level} {path}\n\n{}\n", to_markdown(&about.to_string()));
    if command.has_subcommands() {
        return text;
    }
    let usage = command.clone().render_usage().to_string();
    writeln!(text, "\n```text\n{}\n```", usage.trim_start_matches("Usage: ")).unwrap();
    text += &render_arguments(command.get_arguments().filter(|it| !it.is_global_set()));
    let examples = find_examples(path);
    if !examples.is_empty() {
        writeln!(text, "\n```sh\n{}\n```", examples.join("\n")).unwrap();
    }
    text
}

fn render_arguments<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut text = String::new();
    for argument in arguments.filter(|it| !it.is_hide_set() && it.get_id() != "help") {
        let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string);
        let help = to_markdown(&help.unwrap_or_default()).replace("\n\n", " ");
        let short = argument.get_short().map(|it| format!("`-{it}`, ")).unwrap_or_default();
        write!(text, "\n- {short}`{argument}`: {help}").unwrap();
        if !argument.get_action().takes_values() {
            continue;
        }
        let mut values = argument.get_possible_values();
        values.retain(|value| !value.is_hide_set());
        if !values.is_empty() {
            let values = values.iter().map(|value| match value.get_help() {
                Some(help) => {
                    let help = to_markdown(&help.to_string());
                    format!("`{}` ({})", value.get_name(), help.trim_end_matches('.'))
                }
                None => format!("`{}`", value.get_name()),
            });
            write!(text, " Values: {}.", values.collect::<Vec<_>>().join(", ")).unwrap();
        }
        if let [default] = argument.get_default_values() {
            write!(text, " Default: `{}`.", default.display()).unwrap();
        }
        if let Some(variable) = argument.get_env() {
            write!(text, " Variable: `{}`.", variable.display()).unwrap();
        }
    }
    if text.is_empty() { text } else { text + "\n" }
}

/// Escapes a help text outside its code spans, sets its flags and URLs as code, and restores the
/// period that clap drops.
fn to_markdown(help: &str) -> String {
    static MARKUP: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"`[^`]*`|\B--[a-z][a-z0-9-]*|\b[a-z0-9]+://[^\s,;)]*[^\s,;).]|[<*\[\\]")
            .unwrap()
    });
    let text = MARKUP
        .replace_all(help.trim(), |found: &Captures<'_>| match &found[0] {
            span if span.starts_with('`') => span.to_owned(),
            special if special.len() == 1 => format!("\\{special}"),
            word => format!("`{word}`"),
        })
        .into_owned();
    if text.ends_with(['.', '…']) { text } else { text + "." }
}
