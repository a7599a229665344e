//! The top level of the command line: the commands and their help texts.

use std::io::Write;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::global::{GlobalOptions, choose_domain_variable, find_ignored_domain_variable};
use crate::reason::find_reason;
use crate::{
    agent::AgentArgs, bench::BenchArgs, commands, flag_warnings::find_warnings, help, linux_only,
    old_syntax, output,
};

/// The commands that allow core dumps and tracing. Every other command may hold a share, a private
/// key or a plaintext. `dev` has only throw-away secrets, and the user's program under `--exec` would
/// inherit the limit for core files.
const UNHARDENED: [&str; 1] = ["dev"];

/// The commands that compute the root key from shares. Like a node, they keep secrets on
/// `memfd_secret` pages. All other commands let a laptop hibernate.
const WITH_ROOT_KEY: [&str; 7] = [
    "backup import-keys",
    "backup restore",
    "drill restore",
    "migrate",
    "recover begin",
    "standby lost-changes",
    "standby promote",
];

/// A replicated key management service.
#[derive(Debug, Parser)]
#[command(name = "conclave", version = env!("CONCLAVE_BUILD_VERSION"), subcommand_required = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The flags that cannot mean what was written.
    #[arg(skip)]
    pub(crate) warnings: Vec<String>,
    /// Whether the process must forbid core dumps and tracing before it reads any input.
    #[arg(skip)]
    pub(crate) needs_hardening: bool,
    /// Whether the command is one of [`WITH_ROOT_KEY`], or `pki issue --from`.
    #[arg(skip)]
    pub(crate) holds_root_key: bool,
}

impl Cli {
    /// Parses the arguments of the process. Exits after printing help or a usage error.
    pub(crate) fn parse_or_exit() -> Self {
        let build = || choose_domain_variable(linux_only::add_missing(Self::command()));
        let words: Vec<_> = std::env::args_os().collect();
        let is_named = |command: &clap::Command| {
            let mut names = command.get_all_aliases().chain([command.get_name()]);
            names.any(|name| words.iter().any(|word| word == name))
        };
        let parsed = old_syntax::parse(|| help::lay_out(build(), &is_named), &words);
        let (command, matches) = parsed.unwrap_or_else(|mut error| {
            if error.use_stderr() {
                help::correct_tips(&Self::command(), &words, &mut error);
            }
            exit_with(&error)
        });
        let path = command_path(&matches);
        if let Some(error) = linux_only::refuse(&path).filter(|_| !cfg!(target_os = "linux")) {
            exit_with(&error);
        }
        let mut cli = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        cli.global.reason = find_reason(&matches);
        let mut warnings = find_warnings(&command, &matches);
        warnings.extend(find_ignored_domain_variable());
        let needs_hardening = matches.subcommand_name().is_none_or(needs_hardening);
        let holds_root_key = WITH_ROOT_KEY.contains(&path.as_str())
            || matches!(&cli.command, Command::Pki(command) if command.opens_backup());
        Self { warnings, needs_hardening, holds_root_key, ..cli }
    }
}

/// The names of the given command and its subcommands, such as `key policy put`.
fn command_path(matches: &ArgMatches) -> String {
    let levels = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
    levels.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

fn needs_hardening(command: &str) -> bool {
    !UNHARDENED.contains(&command)
}

/// Prints help or a usage error. clap's own output would pass on the escape sequences of an argument.
fn exit_with(error: &clap::Error) -> ! {
    if !error.use_stderr() {
        error.exit();
    }
    // If stderr fails, the exit code still reports the error.
    let _ = write!(output::stderr(), "{error}");
    std::process::exit(error.exit_code())
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a throw-away cluster on this machine.
    #[cfg(target_os = "linux")]
    Dev(crate::dev::DevArgs),
    /// Run one node.
    #[cfg(target_os = "linux")]
    Server(crate::server::ServerArgs),
    /// Serve AWS KMS, Kubernetes, transit, PKCS#11 and KMIP, with the client certificate.
    Agent(AgentArgs),
    /// Serve the web console.
    Console(commands::console::ConsoleArgs),
    /// Set up the machines of a cluster from a short description.
    #[command(subcommand)]
    #[cfg(target_os = "linux")]
    Cluster(commands::cluster::ClusterCommand),
    /// Create a certificate authority (CA) and issue certificates.
    #[command(subcommand)]
    Pki(commands::issue::PkiCommand),
    /// List, revoke and renew certificates, and enrol new clients.
    #[command(subcommand)]
    Certificate(commands::certificate::CertificateCommand),
    /// Connect key stores, and prepare and try an HSM or a TPM.
    #[command(subcommand)]
    Hsm(commands::hsm::HsmCommand),
    /// Initialize the cluster, unseal and seal nodes, and replace shares.
    #[command(subcommand)]
    Operator(commands::operator::OperatorCommand),
    /// Add, remove, drain and list nodes.
    #[command(subcommand)]
    Node(commands::node::NodeCommand),
    /// Set and show the allowed regions and the survival goal.
    #[command(subcommand)]
    Domain(commands::domain::DomainCommand),
    /// Link this domain to other domains, for multi-region keys.
    #[command(subcommand)]
    Link(commands::link::LinkCommand),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(commands::backup::BackupCommand),
    /// Follow and finish an upgrade to a new version.
    #[command(subcommand)]
    Upgrade(commands::upgrade::UpgradeCommand),
    /// Migrate a data directory of version 0.1 (format 1) to a new node, offline.
    #[cfg(target_os = "linux")]
    Migrate(commands::migrate::MigrateArgs),
    /// Recover a cluster that has lost its majority, from one disk or a snapshot.
    #[command(subcommand)]
    Recover(commands::recover::RecoverCommand),
    /// Promote a standby after the loss of a site, or resume fenced nodes.
    #[command(subcommand)]
    Standby(commands::standby::StandbyCommand),
    /// Show the health of the cluster and its nodes.
    Status,
    /// Find problems and name the next steps; compare the cluster before and after a change.
    Doctor(commands::doctor::DoctorArgs),
    /// Rehearse a failover on the live cluster, or the restore of a backup.
    #[command(subcommand)]
    Drill(commands::drill::DrillCommand),
    /// Create and manage keys; sign and verify.
    #[command(subcommand)]
    Key(commands::key::KeyCommand),
    /// Manage grants, which allow a principal or role to use one key.
    #[command(subcommand)]
    Grant(commands::grant::GrantCommand),
    /// Manage stored keys: the data keys that the domain keeps for KMIP clients.
    #[command(subcommand)]
    StoredKey(commands::stored_key::StoredKeyCommand),
    /// Manage the aliases of keys.
    #[command(subcommand)]
    Alias(commands::alias::AliasCommand),
    /// Give a service a managed key, such as alias/aws/s3.
    #[command(subcommand)]
    Service(commands::service::ServiceCommand),
    /// Encrypt data of any size.
    ///
    /// Up to 4096 bytes, the cluster encrypts the data. Larger data is encrypted on this machine
    /// under a data key, in the message format of the AWS Encryption SDK.
    Encrypt(commands::crypto::encrypt::EncryptArgs),
    /// Decrypt a ciphertext from `encrypt`, `re-encrypt`, `data-key` or the AWS Encryption SDK.
    ///
    /// The key is optional. If a key is given, ciphertexts of other keys are refused.
    Decrypt(commands::crypto::decrypt::DecryptArgs),
    /// Encrypt small ciphertexts again, or under another key, inside the cluster.
    ReEncrypt(commands::crypto::re_encrypt::ReEncryptArgs),
    /// Generate a data key, to encrypt any amount of data locally.
    DataKey(commands::crypto::data_key::DataKeyArgs),
    /// Generate random bytes.
    Random(commands::crypto::random::RandomArgs),
    /// Give teams their own principals, roles and keys.
    #[command(subcommand)]
    Account(commands::identity::account::AccountCommand),
    /// Show your principal, your account and your roles.
    Whoami,
    /// Manage principals and their roles.
    #[command(subcommand)]
    Principal(commands::principal::PrincipalCommand),
    /// Manage roles: sets of identity policies that principals hold.
    #[command(subcommand)]
    Role(commands::access::role::RoleCommand),
    /// Register the issuers of OIDC tokens, such as a Kubernetes cluster.
    #[command(subcommand)]
    Issuer(commands::identity::issuer::IssuerCommand),
    /// Exchange an OIDC token for temporary credentials of a role.
    ///
    /// The endpoints must be SigV4 listeners. Later commands use the credentials with --session-file.
    Login(commands::identity::login::LoginArgs),
    /// Check policies, and simulate, explain and replay decisions.
    #[command(subcommand)]
    Policy(commands::access::policy::PolicyCommand),
    /// Make roles, principals, keys and access settings match a directory of files.
    ///
    /// Prints a plan and asks before the first change. Never deletes a key.
    Apply(commands::access::apply::ApplyArgs),
    /// Manage the access settings of the domain, and request a role for a limited time.
    #[command(subcommand)]
    Access(commands::access::settings::AccessCommand),
    /// Manage weekly schedules, for the condition key conclave:Schedules.
    #[command(subcommand)]
    Schedule(commands::access::schedule::ScheduleCommand),
    /// Review, approve and reject requests that need approvals.
    #[command(subcommand)]
    Approval(commands::access::approval::ApprovalCommand),
    /// Enroll and present a second factor (TOTP).
    #[command(subcommand)]
    Mfa(commands::access::mfa::MfaCommand),
    /// Manage access keys, for AWS clients without a certificate.
    #[command(subcommand)]
    AccessKey(commands::access_key::AccessKeyCommand),
    /// Read, export and verify the audit log.
    #[command(subcommand)]
    Audit(commands::audit::AuditCommand),
    /// Show where keys could have been, from the audit log.
    #[command(subcommand)]
    Residency(commands::residency::ResidencyCommand),
    /// Write the evidence for an auditor into one HTML file.
    Report(commands::report::ReportArgs),
    /// Measure the throughput and latency of the cluster.
    ///
    /// Without a key, the command creates a key and schedules its deletion afterwards.
    Bench(BenchArgs),
    /// Print completions for a shell.
    Completions(commands::completions::CompletionsArgs),
    /// Show the options that every command accepts.
    Options,
}

impl Command {
    pub(crate) fn is_node(&self) -> bool {
        cfg_select! {
            target_os = "linux" => matches!(self, Self::Server(_)),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The options that name a file with a share, key material, a plaintext, a PIN or a private key.
    const SECRET_INPUTS: [&str; 4] = ["share-file", "in", "pin-file", "tls-key"];

    /// Whether `command`, or a command below it, has the option.
    fn has_option(command: &clap::Command, option: &str) -> bool {
        command.get_arguments().any(|argument| argument.get_long() == Some(option))
            || command.get_subcommands().any(|below| has_option(below, option))
    }

    #[test]
    fn every_command_that_reads_a_secret_is_hardened() {
        let tree = Cli::command();
        for option in SECRET_INPUTS {
            assert!(has_option(&tree, option), "no command has --{option}");
            for command in tree.get_subcommands().filter(|it| has_option(it, option)) {
                assert!(needs_hardening(command.get_name()), "{} --{option}", command.get_name());
            }
        }
        for name in UNHARDENED {
            assert!(tree.find_subcommand(name).is_some(), "there is no command {name}");
        }
    }

    #[test]
    fn the_commands_with_the_root_key_exist_and_take_shares() {
        let tree = Cli::command();
        for path in WITH_ROOT_KEY {
            let command =
                path.split(' ').try_fold(&tree, clap::Command::find_subcommand).expect(path);
            assert!(!command.has_subcommands() && has_option(command, "share-file"), "{path}");
        }
    }

    #[test]
    fn a_flag_that_cannot_mean_what_was_written_gets_a_warning() {
        let recipient = format!("--recipient {}", age::x25519::Identity::generate().to_public());
        let approve = "operator approve --share-file s";
        for (line, warning) in [
            ("encrypt k --context a=1,2 --context b=x=y --out o", ""),
            ("encrypt k --context a=1 --context a=2", "only the last value"),
            ("decrypt --context a=1,b=2", "takes one pair"),
            ("key tag k --tag a=1,b=2", "takes one pair"),
            ("decrypt --out -", "a file called -"),
            ("re-encrypt --to k --context a=1 --to-context a=1", ""),
            ("re-encrypt --to k --lines --request-id a", "no effect with --lines"),
            ("re-encrypt --to k --context a=1", "no encryption context"),
            ("re-encrypt --context a=1", ""),
            ("grant list k --grantee=", "counts as absent"),
            ("backup create --to s3://bucket/a", ""),
            ("backup create --to s3:/bucket/a", "a directory on this machine"),
            ("pki issue node n --dir d --host 0.0.0.0", "no other machine can dial"),
            ("pki issue client c --dir d --request-id a", "--request-id has no effect"),
            ("pki issue client c --dir d --request r --approval a --request-id a", ""),
            ("node remove n", ""),
            ("node remove n --compromised --shares-out d --shares 2-of-3", ""),
            ("node remove n --shares 2-of-3", "--shares has no effect without --compromised"),
            (&format!("{approve} --add-node n --principal p"), "without --deal or --give-role"),
            (&format!("{approve} --deal 2-of-3 --principal p --until 1h"), "--until has no effect"),
            (&format!("{approve} --add-node n --to pkcs11"), "--to has no effect"),
            (&format!("operator deal --shares-out d {recipient} {recipient}"), "several shares"),
            ("recover inspect --data-dir d --audit-dir a", "without --snapshot"),
            ("bench --dir d", "without --compare"),
            ("--request-id 0123456789abcdef0123456789abcdef agent --socket s", "--request-id has"),
        ] {
            let mut command = Cli::command();
            let words = ["conclave"].into_iter().chain(line.split(' '));
            let matches = command.try_get_matches_from_mut(words).expect(line);
            let found = find_warnings(&command, &matches);
            assert_eq!(found.len(), usize::from(!warning.is_empty()), "{line}: {found:?}");
            assert!(found.concat().contains(warning), "{line}: {found:?}");
        }
    }
}
