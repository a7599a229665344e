//! `conclave operator`: initializes the cluster, unseals and seals nodes, and replaces keys and
//! shares. The rotations may use any endpoint; the other commands address the first endpoint.

use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use conclave_client::{Client, ClientError};
use conclave_pki::{NodeName, domain::DomainIdError, write_private};
use conclave_proto::v1::{
    AuditHeadRequest, CommitInitRequest, CompromisedNode, DealtOperatorShares, InitPlan,
    OperatorSharesPlan, RecoveredNode, RotateDomainKeyRequest, RotateRootRequest,
    RotateRootResponse, SealRequest, UnsealProgress,
};
use serde_json::json;
use zeroize::Zeroizing;

use crate::{
    app::App,
    commands::{
        approvals::{self, ApprovalArgs, ApproveArgs, approve},
        status,
    },
    error::CliError,
    files,
    output::{printable, with_meta},
    start_codes::{StartCodes, StartKey},
    values::{Member, Recipient, ShareScheme},
};

/// A share is one line of text.
const SHARE_BYTES_MAX: usize = 4096;
const SHARE_HINT: &str = "give a file that `conclave operator init` wrote";

/// The number of mistyped shares after which the prompt gives up.
const TYPING_ERRORS_MAX: u32 = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum OperatorCommand {
    /// Initialize a new cluster and write the operator shares.
    Init(InitArgs),
    /// Unseal the node at the first endpoint with operator shares.
    Unseal {
        /// A file with one share; repeat for several. By default, the command prompts for shares.
        #[arg(long = "share-file", value_name = "FILE")]
        share_files: Vec<PathBuf>,
        #[command(flatten)]
        start_codes: StartCodes,
    },
    /// Approve an action with your operator share, for the person who runs the command.
    Approve(ApproveArgs),
    /// Seal the node at the first endpoint.
    ///
    /// The node wipes its keys from memory and stops participating. A node with an HSM also stays
    /// sealed, until a restart or `conclave operator unseal`.
    Seal,
    /// Generate a new root key and deal its shares to all nodes.
    RotateRoot,
    /// Replace the operator shares. Needs the approval of k current shares.
    Deal(DealArgs),
    /// Open a node with operator shares alone, when the node shares are lost.
    ///
    /// Afterwards, deal new node shares with `conclave operator rotate-root`. A node created by
    /// `conclave recover begin` becomes the only member of the domain.
    Recover {
        /// A file with one share; repeat for k shares.
        #[arg(long = "share-file", value_name = "FILE", required = true)]
        share_files: Vec<PathBuf>,
        #[command(flatten)]
        start_codes: StartCodes,
    },
    /// Rotate the domain key. Records are re-encrypted in the background.
    RotateDomainKey,
    /// Show the state of the node at the first endpoint.
    Status,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// An initial member and its peer listener; repeat for each node.
    #[arg(long = "member", value_name = "NAME=HOST:PORT", required = true)]
    members: Vec<Member>,
    /// The name of the first domain, used as the region in ARNs.
    #[arg(long, default_value = "local")]
    domain: String,
    /// The account in ARNs: 12 digits.
    #[arg(long, default_value = "000000000000")]
    account: String,
    #[command(flatten)]
    start_codes: StartCodes,
    #[command(flatten)]
    new_shares: NewSharesArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DealArgs {
    #[command(flatten)]
    approvals: ApprovalArgs,
    #[command(flatten)]
    start_codes: StartCodes,
    #[command(flatten)]
    new_shares: NewSharesArgs,
}

/// The number and the destination of new operator shares.
#[derive(Debug, Args)]
struct NewSharesArgs {
    /// Generate M operator shares, of which any K unseal a node.
    #[arg(long, value_name = "K-of-M", default_value = "3-of-5")]
    shares: ShareScheme,
    /// The directory for the share files: operator-share-1 and so on.
    #[arg(long, value_name = "DIR", required = true)]
    shares_out: Option<PathBuf>,
    /// Encrypt the shares with age: operator-share-1.age to the first recipient, and so on. Give
    /// one recipient for each share, or none.
    #[arg(long = "recipient", value_name = "age1…")]
    recipients: Vec<Recipient>,
}

impl NewSharesArgs {
    /// The value of `--shares-out`, which clap requires whenever shares are generated.
    fn dir(&self) -> &Path {
        self.shares_out.as_deref().unwrap_or(Path::new("."))
    }
}

pub(crate) async fn run(app: &App, command: OperatorCommand) -> Result<(), CliError> {
    let client = app.client()?.at_first();
    match command {
        OperatorCommand::Init(args) => init(app, &client, &args).await,
        OperatorCommand::Unseal { share_files, start_codes } => {
            let start_key = app.wait("waiting for the cluster", start_codes.check(&client)).await?;
            unseal(app, &client, &start_key, &share_files).await
        }
        OperatorCommand::Approve(args) => approve(app, &args),
        OperatorCommand::Seal => {
            let reply = app.wait("sealing", client.seal(SealRequest {})).await?;
            app.show(&with_meta(json!({ "state": "sealed" }), &reply), |out| {
                writeln!(out, "{} is sealed; the other nodes continue", reply.endpoint)
            })
        }
        OperatorCommand::Deal(args) => deal(app, &client, &args, None).await,
        OperatorCommand::Recover { share_files, start_codes } => {
            let start_key = app.wait("waiting for the cluster", start_codes.check(&client)).await?;
            let shares = read_shares(&share_files)?;
            let reply = app.wait("recovering", start_key.recover(&client, &shares)).await?;
            let RecoveredNode { state, share_epoch, alone } = &reply.value;
            let json = json!({ "state": state, "share_epoch": share_epoch, "alone": alone });
            let next = match alone {
                true => {
                    "The node is now the only member, under a new root key.\nNext: `conclave node add` \
                     grows the domain again, and `conclave audit verify` checks its history"
                }
                false if state != "open" => {
                    "The node has the root key, and waits until a majority of the nodes is open.\n\
                     Next: run this command for another node"
                }
                false => {
                    "Next: `conclave operator rotate-root` deals new shares to all nodes, each under \
                     the seal it is configured with"
                }
            };
            app.show(&with_meta(json, &reply), |out| {
                writeln!(out, "{}: {}\n{next}", reply.endpoint, printable(state))
            })
        }
        OperatorCommand::RotateRoot => {
            let client = app.client()?;
            let reply = app.wait("dealing", client.rotate_root(RotateRootRequest {})).await?;
            let RotateRootResponse { share_epoch, missing } = &reply.value;
            let json = json!({ "share_epoch": share_epoch, "missing": missing });
            app.show(&with_meta(json, &reply), |out| match missing.as_slice() {
                [] => writeln!(
                    out,
                    "Share epoch {share_epoch} is complete: all nodes have their shares"
                ),
                missing => writeln!(
                    out,
                    "Share epoch {share_epoch} is pending: {} have yet to store their shares.\n\
                     Each node gets its share on its return. Next: `conclave status`, or \
                     `conclave node exclude NAME` for a node that will not return",
                    missing.join(", ")
                ),
            })
        }
        OperatorCommand::RotateDomainKey => rotate_domain_key(app).await,
        OperatorCommand::Status => status::fetch_and_show(app, &client, true).await.map(drop),
    }
}

async fn rotate_domain_key(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let request = RotateDomainKeyRequest {};
    let reply = app.wait("rotating", client.rotate_domain_key(request)).await?;
    let epoch = reply.value.domain_key;
    app.show(&with_meta(json!({ "domain_key": epoch }), &reply), |out| {
        writeln!(out, "Domain key {epoch} encrypts all new records.")?;
        writeln!(
            out,
            "Older records are re-encrypted in the background, then the old domain keys are retired."
        )?;
        writeln!(out, "`conclave status` shows the progress.")
    })
}

/// Initializes the cluster. The shares are written to disk before the commit, because a cluster
/// without operator shares could never be unsealed again.
async fn init(app: &App, client: &Client, args: &InitArgs) -> Result<(), CliError> {
    let paths = share_paths(&args.new_shares)?;

    let members = args.members.iter().map(|member| member.to_proto(&args.start_codes));
    let plan = InitPlan {
        members: members.collect::<Result<_, _>>()?,
        domain: args.domain.clone(),
        account: args.account.clone(),
        shares: args.new_shares.shares.total,
        threshold: args.new_shares.shares.threshold,
        principal: app.tls()?.identity().name().to_owned(),
    };
    let start_key = app.wait("waiting for the cluster", args.start_codes.check(client)).await?;
    let mut prepared = app.wait("preparing", start_key.prepare_init(client, &plan)).await?;
    write_shares(
        &paths,
        std::mem::take(&mut prepared.operator_shares),
        &args.new_shares.recipients,
    )?;

    let domain_id = hex::encode(&prepared.domain_id);
    let commit = client.commit_init(CommitInitRequest { init_id: prepared.init_id });
    let reply = match app.wait("initializing", commit).await {
        Ok(reply) => reply,
        Err(error) => {
            return Err(explain_failed_init(app, error, args.new_shares.dir(), &domain_id));
        }
    };
    // An impostor may have responded to the commit. An impostor neither knows the domain id nor can
    // prove to be open.
    let domain =
        domain_id.parse().map_err(|error: DomainIdError| CliError::Usage(error.to_string()))?;
    let open = app.client_in_domain(domain)?;
    if let Err(error) = app.wait("checking", open.head(AuditHeadRequest::default())).await {
        return Err(explain_failed_init(app, error, args.new_shares.dir(), &domain_id));
    }
    let ShareScheme { threshold, total } = args.new_shares.shares;
    let key = &prepared.audit_verifier_key;
    let json = json!({
        "domain_id": domain_id,
        "audit_verifier_key": key,
        "principal": reply.value.principal,
        "shares": paths,
        "share_threshold": threshold,
    });
    app.show(&with_meta(json, &reply), |out| {
        let dir = args.new_shares.dir().display();
        writeln!(out, "The cluster is initialized. {} is its first operator.", reply.value.principal)?;
        writeln!(out, "\nFor each client, so that only open nodes of this domain get requests:")?;
        writeln!(out, "  export CONCLAVE_DOMAIN={domain_id}")?;
        writeln!(
            out,
            "For the configuration of each node, so that the node enters no other domain:"
        )?;
        writeln!(out, "  domain = \"{domain_id}\"")?;
        writeln!(out, "\nThe audit log's verifier key; store the key outside the cluster:")?;
        writeln!(out, "  export CONCLAVE_AUDIT_KEY='{key}'")?;
        writeln!(
            out,
            "\nThe operator shares are in {dir}, any {threshold} of the {total} unseal."
        )?;
        writeln!(
            out,
            "There are no other copies: give each share to a different person, then delete the files."
        )?;
        writeln!(
            out,
            "\nAll nodes are open. A node that restarts without an HSM needs {threshold} shares:"
        )?;
        writeln!(
            out,
            "  conclave operator unseal --endpoints https://NODE:PORT --share-file FILE …"
        )?;
        writeln!(out, "\nNext, create principals: `conclave principal create NAME --role ROLE`")
    })
}

/// Tells the operator to keep the shares after a failed commit. The outcome cannot be determined: a
/// status response may be stale or come from an impostor.
fn explain_failed_init(app: &App, error: ClientError, dir: &Path, domain_id: &str) -> CliError {
    app.print_note(&format!(
        "Keep the shares in {0}: if the cluster was initialized, no other shares unseal it. Run the command again with another \
         directory. If the second run succeeds, the shares in {0} are useless, and you can delete them.\n\
         These shares belong to CONCLAVE_DOMAIN={domain_id}. Never take the domain id from a status or a log: an attacker may \
         have given an empty node another domain.",
        dir.display()
    ));
    error.into()
}

/// Replaces the operator shares, and removes the `compromised` node in the same change.
///
/// The new shares are written to disk before the commit. `client` must be pinned to a node with a
/// known start code, because an attacker can impersonate a node.
pub(crate) async fn deal(
    app: &App,
    client: &Client,
    args: &DealArgs,
    compromised: Option<&NodeName>,
) -> Result<(), CliError> {
    let paths = share_paths(&args.new_shares)?;
    let tls = app.tls()?;
    let action = approvals::deal(args.new_shares.shares, tls.identity().name());
    let start_codes = args.start_codes.all().into_iter();
    let compromised = compromised.map(|name| CompromisedNode {
        name: name.to_string(),
        start_codes: start_codes.map(|(name, code)| (name.to_string(), code.to_string())).collect(),
    });
    let plan = OperatorSharesPlan {
        approvals: args.approvals.collect_for(&[action])?,
        shares: args.new_shares.shares.total,
        threshold: args.new_shares.shares.threshold,
        compromised,
    };
    let start_key = app.wait("waiting for the cluster", args.start_codes.check(client)).await?;
    let mut prepared =
        app.wait("preparing", start_key.prepare_operator_shares(client, &plan)).await?;
    write_shares(
        &paths,
        std::mem::take(&mut prepared.operator_shares),
        &args.new_shares.recipients,
    )?;

    let dir = args.new_shares.dir().display();
    let commit = start_key.commit_operator_shares(client, &prepared.id);
    let dealt = match app.wait("dealing", commit).await {
        Ok(dealt) => dealt,
        Err(error) => {
            app.print_note(&format!(
                "Either the old operator shares or the shares in {dir} are valid now. Keep both. Run the command again with the old \
                 shares and another directory. If the old shares are refused, use the shares in {dir}."
            ));
            return Err(error);
        }
    };
    let ShareScheme { threshold, total } = args.new_shares.shares;
    let domain_id = hex::encode(&prepared.domain_id);
    let mut json = json!({
        "operator_generation": prepared.generation,
        "domain_id": domain_id,
        "shares": paths,
        "share_threshold": threshold,
        "share_epoch": dealt.share_epoch,
        "missing": dealt.missing,
    });
    if let Some(CompromisedNode { name, .. }) = &plan.compromised {
        json["removed"] = name.as_str().into();
        json["known_keys"] = dealt.known_keys.clone().into();
    }
    app.show(&json, |out| {
        writeln!(
            out,
            "The operator shares of generation {} are in {dir}, any {threshold} of the {total} unseal.\n\
             There are no other copies: give each share to a different person, then delete the files.",
            prepared.generation
        )?;
        match &plan.compromised {
            Some(CompromisedNode { name, .. }) => show_removed(out, name, &dealt)?,
            None if dealt.missing.is_empty() => {
                writeln!(out, "Destroy the old operator shares: together with an old disk or backup they still reveal the keys.")?;
            }
            None => writeln!(
                out,
                "The old operator shares still unseal {}, until the new node shares arrive; see `conclave status`",
                dealt.missing.join(", ")
            )?,
        }
        writeln!(
            out,
            "\nThe domain has a new id. Older ids still find the domain, but accept an attacker with previously stolen keys.\n\
             For each client:\n  export CONCLAVE_DOMAIN={domain_id}\n\
             For the configuration of each node, once `conclave status` shows no node without a share:\n  domain = \"{domain_id}\""
        )
    })
}

/// Prints the next steps after the removal of a compromised node.
fn show_removed(out: &mut dyn Write, name: &str, dealt: &DealtOperatorShares) -> io::Result<()> {
    writeln!(
        out,
        "\n{name} is removed, and its keys decrypt no new data. Stop it and wipe its data directory."
    )?;
    if !dealt.missing.is_empty() {
        writeln!(
            out,
            "\nThese members did not confirm the removal: {}. Stop them now: an attacker with the keys of {name} can \
             impersonate the other nodes to them. Bring them back with `conclave node replace`.",
            dealt.missing.join(", ")
        )?;
    }
    if !dealt.known_keys.is_empty() {
        writeln!(
            out,
            "\n{name} had the material of these keys. Replace each key and re-encrypt its data:"
        )?;
    }
    dealt.known_keys.iter().try_for_each(|key| writeln!(out, "{key}"))
}

/// Creates the directory and returns the paths for the shares. Fails if a file already exists.
fn share_paths(new_shares: &NewSharesArgs) -> Result<Vec<PathBuf>, CliError> {
    let (NewSharesArgs { shares, recipients, .. }, dir) = (new_shares, new_shares.dir());
    let given = recipients.len();
    if given != 0 && u32::try_from(given) != Ok(shares.total) {
        return Err(CliError::Usage(format!(
            "{} shares were requested, but {given} recipients were given; give one for each, or none",
            shares.total
        )));
    }
    let suffix = if given == 0 { "" } else { ".age" };
    let paths: Vec<PathBuf> = (1..=shares.total)
        .map(|number| dir.join(format!("operator-share-{number}{suffix}")))
        .collect();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(CliError::Usage(format!(
            "{} exists already and was not changed; choose another directory with --shares-out",
            path.display()
        )));
    }
    files::create_private_dir(dir)?;
    Ok(paths)
}

fn write_shares(
    paths: &[PathBuf],
    shares: Vec<String>,
    recipients: &[Recipient],
) -> Result<(), CliError> {
    let shares: Vec<Zeroizing<String>> = shares.into_iter().map(Zeroizing::new).collect();
    if shares.len() != paths.len() {
        return Err(CliError::Protocol("wrong number of operator shares"));
    }
    for (number, (path, share)) in paths.iter().zip(&shares).enumerate() {
        let line = Zeroizing::new(format!("{}\n", **share));
        match recipients.get(number) {
            None => write_private(path, line.as_bytes())?,
            Some(recipient) => {
                let encrypted = recipient.encrypt(line.as_bytes());
                let encrypted = encrypted.map_err(|error| CliError::Usage(error.to_string()))?;
                write_private(path, &encrypted)?;
            }
        }
    }
    Ok(())
}

pub(crate) fn read_shares(files: &[PathBuf]) -> Result<Vec<Zeroizing<String>>, CliError> {
    files.iter().map(|path| read_share(path)).collect()
}

async fn unseal(
    app: &App,
    client: &Client,
    start_key: &StartKey,
    share_files: &[PathBuf],
) -> Result<(), CliError> {
    let reply = if share_files.is_empty() {
        prompt_for_shares(app, client, start_key).await?
    } else {
        app.wait("unsealing", start_key.unseal(client, &read_shares(share_files)?)).await?
    };
    let UnsealProgress { state, progress, threshold } = &reply.value;
    let json = json!({ "state": state, "progress": progress, "threshold": threshold });
    app.show(&with_meta(json, &reply), |out| {
        let node = &reply.endpoint;
        match state.as_str() {
            "sealed" => writeln!(
                out,
                "{node}: sealed, {progress} of {threshold} operator shares given\n\
                 Next: submit more shares; the node keeps the earlier shares in memory"
            ),
            "share-ready" => writeln!(
                out,
                "{node}: share-ready\n\
                 The node opens as soon as enough other nodes are unsealed too; see `conclave status`"
            ),
            _ => writeln!(out, "{node}: {}", printable(state)),
        }
    })
}

async fn prompt_for_shares(
    app: &App,
    client: &Client,
    start_key: &StartKey,
) -> Result<conclave_client::Reply<UnsealProgress>, CliError> {
    if !std::io::stdin().is_terminal() {
        let message =
            "cannot prompt for shares without a terminal; give --share-file FILE for each share";
        return Err(CliError::Usage(message.to_owned()));
    }
    let mut errors = 0;
    let mut given = 0;
    loop {
        let prompt = format!("Operator share {} (not shown): ", given + 1);
        let typed = tokio::task::block_in_place(|| rpassword::prompt_password(prompt));
        let typed =
            typed.map(|typed| Zeroizing::new(typed.trim().to_owned())).map_err(|source| {
                CliError::File { verb: "read", path: PathBuf::from("the terminal"), source }
            })?;
        if typed.is_empty() {
            return Err(CliError::NotDone(format!(
                "stopped after {given} shares; the node keeps them in memory until it stops"
            )));
        }
        match app.wait("unsealing", start_key.unseal(client, &[typed])).await {
            Ok(reply) if reply.value.state == "sealed" => {
                let UnsealProgress { progress, threshold, .. } = reply.value;
                given = progress;
                app.print_note(&format!("{progress} of {threshold} shares"));
            }
            Ok(reply) => return Ok(reply),
            Err(CliError::Client(error @ ClientError::Refused(_)))
                if errors < TYPING_ERRORS_MAX =>
            {
                errors += 1;
                app.print_note(&format!("{error}; try again, or press Enter to stop"));
            }
            Err(error) => return Err(error),
        }
    }
}

pub(crate) fn read_share(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let bytes = files::read_input(Some(path), SHARE_BYTES_MAX, SHARE_HINT)?;
    match std::str::from_utf8(&bytes).map(str::trim) {
        Ok(text) if !text.is_empty() => Ok(Zeroizing::new(text.to_owned())),
        _ => Err(CliError::Usage(format!("{} holds no share; {SHARE_HINT}", path.display()))),
    }
}
