//! The `conclave` command.
//!
//! Each command is a module with its arguments and a `run` function. The commands share `app`
//! (clients and printing), `error` (exit codes and hints), `output`, `files` and `values` (parsers
//! for option values).

#![cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "the commands of `linux_only` use the rest")
)]

mod agent;
mod app;
mod args;
mod bench;
mod commands;
#[cfg(target_os = "linux")]
mod dev;
mod error;
#[cfg(target_os = "linux")]
mod expired_node;
mod files;
mod flag_warnings;
mod global;
mod help;
mod key_arg;
mod linux_only;
mod old_syntax;
mod output;
mod reason;
mod recovery_file;
mod reminder;
#[cfg(target_os = "linux")]
mod server;
mod service;
mod start_codes;
mod time;
mod tls_files;
mod values;

use std::process::ExitCode;

use clap::CommandFactory;
use conclave_memory::{PageKind, ProcessHardening};
use conclave_platform::signals::survive_file_size_limit;

use crate::{
    app::App,
    args::{Cli, Command},
    commands::access,
    error::CliError,
    output::Format,
};

#[global_allocator]
static HEAP: conclave_memory::Heap = conclave_memory::HEAP;

const UNLOCKED_SECRETS: &str = if cfg!(windows) {
    "secrets were in memory that could not be locked, and may have been swapped out; this user needs the right to increase a process's working set"
} else {
    "secrets were in memory that could not be locked, and may have been swapped out; raise `ulimit -l`"
};

fn main() -> ExitCode {
    // Only a node starts this command, so it is no part of the command line and its help.
    #[cfg(target_os = "linux")]
    if std::env::args_os().nth(1).is_some_and(|it| it == conclave_key_store::PROCESS_COMMAND) {
        return conclave_key_store::run_store_process();
    }
    let cli = Cli::parse_or_exit();
    if cli.needs_hardening {
        let _ = ProcessHardening::apply();
    }
    if cli.holds_root_key {
        conclave_memory::prepare(PageKind::Secret);
    }
    let app = App::new(cli.global);
    files::skipped::set_format(app.output());
    let mut warnings = cli.warnings;
    warnings.iter().for_each(|warning| app.print_warning(&format!("warning: {warning}")));
    let is_node = cli.command.is_node();
    let done = match cli.command {
        // Both commands build their own runtime. `dev` returns the exit code of `--exec`.
        #[cfg(target_os = "linux")]
        Command::Dev(args) => dev::run(&args),
        #[cfg(target_os = "linux")]
        Command::Server(args) => server::run(&app, &args).map(|()| ExitCode::SUCCESS),
        command => build_runtime(&command)
            .map_err(CliError::Runtime)
            .and_then(|runtime| runtime.block_on(run(&app, command)))
            .map(|()| ExitCode::SUCCESS),
    };
    warnings.extend(files::skipped::warnings());
    // A node reports unlocked secrets in its log.
    if !is_node && conclave_memory::usage().on_heap_total > 0 {
        app.print_warning(&format!("warning: {UNLOCKED_SECRETS}"));
        warnings.push(UNLOCKED_SECRETS.to_owned());
    }
    let code = match done {
        Ok(code) => {
            // Scripts expect at most one JSON object on stderr, and an error has precedence.
            if app.output() == Format::Json && !warnings.is_empty() {
                app.print_note(&serde_json::json!({ "warnings": warnings }).to_string());
            }
            code
        }
        Err(error) => error.report(app.output()),
    };
    conclave_neighbour::stderr::flush_before_exit();
    code
}

fn build_runtime(command: &Command) -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Command::Agent(args) = command
        && let Some(threads) = agent::choose_worker_threads(args)
    {
        builder.worker_threads(threads);
    }
    builder.enable_all().build()
}

async fn run(app: &App, command: Command) -> Result<(), CliError> {
    // The command then removes its partial file.
    survive_file_size_limit();
    // `doctor` has the same line in its report, and a shell runs `completions` at each start.
    let reminds = !matches!(command, Command::Doctor(_) | Command::Completions(_));
    let done = dispatch(app, command).await;
    if reminds {
        reminder::remind_of_renewal(app);
    }
    match done {
        Ok(()) => Ok(()),
        Err(error) => Err(commands::scope::limit_absence(app, error).await),
    }
}

async fn dispatch(app: &App, command: Command) -> Result<(), CliError> {
    match command {
        #[cfg(target_os = "linux")]
        Command::Dev(_) | Command::Server(_) => {
            Err(CliError::Usage("dev and server run by themselves".to_owned()))
        }
        Command::Console(args) => commands::console::run(app, args).await,
        Command::Agent(args) => agent::run(app, args).await,
        #[cfg(target_os = "linux")]
        Command::Cluster(command) => commands::cluster::run(app, &command).await,
        Command::Pki(command) => commands::issue::run(app, command).await,
        Command::Certificate(command) => commands::certificate::run(app, command).await,
        Command::Hsm(command) => commands::hsm::run(app, command).await,
        Command::Operator(command) => commands::operator::run(app, command).await,
        Command::Node(command) => commands::node::run(app, command).await,
        Command::Domain(command) => commands::domain::run(app, command).await,
        Command::Link(command) => commands::link::run(app, command).await,
        Command::Backup(command) => commands::backup::run(app, command).await,
        Command::Upgrade(command) => commands::upgrade::run(app, command).await,
        #[cfg(target_os = "linux")]
        Command::Migrate(args) => commands::migrate::run(app, &args).await,
        Command::Recover(command) => commands::recover::run(app, command).await,
        Command::Standby(command) => commands::standby::run(app, command).await,
        Command::Status => commands::status::run(app).await,
        Command::Doctor(args) => commands::doctor::run(app, &args).await,
        Command::Drill(command) => commands::drill::run(app, command).await,
        Command::Key(command) => commands::key::run(app, command).await,
        Command::Grant(command) => commands::grant::run(app, command).await,
        Command::StoredKey(command) => commands::stored_key::run(app, command).await,
        Command::Service(command) => commands::service::run(app, command).await,
        Command::Alias(command) => commands::alias::run(app, command).await,
        Command::Encrypt(args) => commands::crypto::encrypt::run(app, args).await,
        Command::Decrypt(args) => commands::crypto::decrypt::run(app, args).await,
        Command::ReEncrypt(args) => commands::crypto::re_encrypt::run(app, args).await,
        Command::DataKey(args) => commands::crypto::data_key::run(app, args).await,
        Command::Random(args) => commands::crypto::random::run(app, args).await,
        Command::Account(command) => commands::identity::account::run(app, command).await,
        Command::Whoami => commands::identity::account::whoami(app).await,
        Command::Principal(command) => commands::principal::run(app, command).await,
        Command::Role(command) => access::role::run(app, command).await,
        Command::Issuer(command) => commands::identity::issuer::run(app, command).await,
        Command::Login(args) => commands::identity::login::run(app, args).await,
        Command::Policy(command) => access::policy::run(app, command).await,
        Command::Apply(args) => access::apply::run(app, &args).await,
        Command::Access(command) => access::settings::run(app, command).await,
        Command::Schedule(command) => access::schedule::run(app, command).await,
        Command::Approval(command) => access::approval::run(app, command).await,
        Command::Mfa(command) => access::mfa::run(app, command).await,
        Command::AccessKey(command) => commands::access_key::run(app, command).await,
        Command::Audit(command) => commands::audit::run(app, command).await,
        Command::Residency(command) => commands::residency::run(app, command).await,
        Command::Report(args) => commands::report::run(app, &args).await,
        Command::Bench(args) => bench::run(app, &args).await,
        Command::Completions(args) => commands::completions::run(&args, Cli::command()),
        Command::Options => {
            files::write_output(None, help::global_options_help().as_bytes(), files::PUBLIC)
        }
    }
}
