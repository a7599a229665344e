//! The layout of the help texts, their examples, and the tips after an unknown name.

mod examples;
mod other_names;
#[cfg(test)]
mod suggestion_tests;
mod suggestions;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use clap::{Args, Command};

use self::examples::find_examples;
pub(crate) use self::suggestions::correct_tips;
use crate::global::GlobalOptions;

/// The headings of `conclave --help`, each with its commands. clap has only a single list.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Commands to run Conclave", &["dev", "server", "agent"]),
    (
        "Commands for keys and data",
        &[
            "key",
            "alias",
            "grant",
            "stored-key",
            "service",
            "encrypt",
            "decrypt",
            "re-encrypt",
            "data-key",
            "random",
        ],
    ),
    (
        "Commands for access",
        &[
            "whoami",
            "account",
            "principal",
            "role",
            "policy",
            "apply",
            "access",
            "schedule",
            "approval",
            "mfa",
            "access-key",
            "issuer",
            "login",
            "certificate",
        ],
    ),
    (
        "Commands to set up and change a cluster",
        &["cluster", "pki", "hsm", "operator", "node", "domain", "link", "upgrade", "migrate"],
    ),
    (
        "Commands to watch a cluster",
        &["status", "console", "doctor", "audit", "residency", "report", "bench"],
    ),
    ("Commands for disasters", &["backup", "drill", "recover", "standby"]),
    ("Commands for help", &["options", "completions"]),
];

const OPTIONS_POINTER: &str =
    "For endpoints, certificates, JSON output and timeouts, see `conclave help options`.";

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the service refused the request, or `policy`, `apply`, `doctor`, `drill`, `residency` or `hsm check` found a problem
  2  usage: wrong flags, or a local file that cannot be read or written
  3  no node accepted the request: unreachable, sealed or without a quorum; nothing was changed
  4  outcome unknown: the request was sent and may have been applied
  5  verification failed
  6  no quorum: `status` or `doctor` found that the domain cannot serve

With --output json, results are one JSON object on stdout and errors are one JSON object on stderr:
  {\"error\":{\"name\":…,\"message\":…,\"request_id\":…,\"hint\":…}}";

/// Groups the commands at the top level, and shows the global options on a page of their own.
///
/// Laying out all commands takes longer than a short command, so only the subcommands for which
/// `is_wanted` holds get their examples.
pub(crate) fn lay_out(command: Command, is_wanted: &dyn Fn(&Command) -> bool) -> Command {
    let groups = render_groups(&command);
    let name = command.get_name().to_owned();
    add_footers(command, &name, is_wanted)
        .help_template(format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}Options:\n{{options}}{{after-help}}"
        ))
        .after_help(format!(
            "`conclave help COMMAND` describes a command.\n{OPTIONS_POINTER}\n\n{EXIT_CODES}"
        ))
        .mut_subcommand("options", |options| match is_wanted(&options) {
            true => options.override_help(global_options_help()),
            false => options,
        })
}

/// The text of `conclave help options`.
pub(crate) fn global_options_help() -> String {
    GlobalOptions::augment_args(Command::new("options"))
        .disable_help_flag(true)
        .next_line_help(true)
        .help_template("Every command accepts these options.\n\n{all-args}")
        .render_help()
        .to_string()
}

fn render_groups(command: &Command) -> String {
    let width = command.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "{heading}:");
        for found in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = found.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {:width$}  {about}", found.get_name());
        }
        text.push('\n');
    }
    text
}

/// Ends the help of a whole command tree with the examples, and with [`OPTIONS_POINTER`] in place of
/// the global options. `path` has the words of `command`.
fn add_footers(command: Command, path: &str, is_wanted: &dyn Fn(&Command) -> bool) -> Command {
    let examples = if command.has_subcommands() { Vec::new() } else { find_examples(path) };
    let footer = match examples.is_empty() {
        true => OPTIONS_POINTER.to_owned(),
        false => format!("Examples:\n  {}\n\n{OPTIONS_POINTER}", examples.join("\n  ")),
    };
    command
        .mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg })
        .after_help(footer)
        .mut_subcommands(|below| {
            if !is_wanted(&below) {
                return below;
            }
            let path = format!("{path} {}", below.get_name());
            add_footers(below, &path, is_wanted)
        })
}
