//! The option `--reason` of the commands that use a key.

use clap::{Arg, ArgMatches, value_parser};
use conclave_proto::CallerReason;

const ID: &str = "caller_reason";

/// The option. It is not global, because other commands have a `--reason` of their own.
pub(crate) fn reason_option() -> Arg {
    Arg::new(ID).long("reason").value_name("TEXT").value_parser(value_parser!(CallerReason)).help(
        "Why you use the key, such as a ticket's number, for the audit log; at most 128 bytes",
    )
}

/// The value of the option, if the command has it.
pub(crate) fn find_reason(matches: &ArgMatches) -> Option<CallerReason> {
    match matches.subcommand() {
        Some((_, below)) => find_reason(below),
        None => matches.try_get_one(ID).ok().flatten().cloned(),
    }
}
