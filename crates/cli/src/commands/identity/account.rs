//! `conclave account` and `conclave whoami`.

use clap::{Args, Subcommand};
use conclave_analysis::account::account_json;
use conclave_inspect::all_pages;
use conclave_kms::access::BuiltInRole;
use conclave_pki::PrincipalName;
use conclave_policy::AccountId;
use conclave_proto::Feature;
use conclave_proto::v1::{
    AddAccountOperatorRequest, CreateAccountRequest, CreateEnrolmentTokenRequest,
    GetCallerIdentityRequest, ListAccountsRequest, RemoveAccountRequest, UpdateAccountRequest,
};
use serde_json::{Value, json};

use super::suspension::{self, SuspendArgs};
use crate::commands::principal::marked_name;
use crate::{
    app::App,
    commands::certificate::token_file::TokenFile,
    commands::status::require_feature,
    error::CliError,
    output::{lines, or_dash, table, with_meta},
    time::utc,
    values::parse_fingerprint,
};

#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// Create an account with its own principals, roles, keys and aliases.
    Create(CreateArgs),
    /// List the further accounts.
    List,
    /// Change the quota of an account.
    Update {
        /// The name of the account.
        name: String,
        /// The most keys that the account may have.
        #[arg(long, value_name = "NUMBER")]
        keys_max: u32,
    },
    /// Give an account a new operator, for example after it has lost its own.
    ///
    /// The operator gets a certificate from the offline CA. The account's auditors see the change.
    AddOperator {
        /// The name of the account.
        name: String,
        /// A new name that begins with the account's name and a dot.
        #[arg(long, value_name = "PRINCIPAL")]
        operator: PrincipalName,
    },
    /// Stop an account's credentials and the use of its keys at once, and pause its deletions.
    ///
    /// The command first names the keys that are shared or seal a node. The account's people can still
    /// renew and revoke credentials.
    Suspend(SuspendArgs),
    /// End the suspension of an account.
    Resume {
        /// The name of the account.
        name: String,
    },
    /// Remove an account that has no keys. Its name and its id stay taken.
    ///
    /// The account must have no principals, or have been suspended for the last seven days.
    Remove {
        /// The name of the account.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Lower-case letters, digits and '-'. The names of all its principals begin with NAME and a dot.
    name: String,
    /// A new principal with the role operator, such as NAME.ada; pass at least two.
    ///
    /// Write PRINCIPAL=FINGERPRINT, with the output of that person's `conclave certificate enrol
    /// --new-key`, to get the file PRINCIPAL.token. Otherwise the operators need the offline CA.
    #[arg(long = "operator", value_name = "PRINCIPAL", required = true, value_parser = parse_operator)]
    operators: Vec<FirstOperator>,
    /// The 12 digits in the account's ARNs; random by default.
    #[arg(long, value_name = "DIGITS", value_parser = parse_account_id)]
    id: Option<String>,
    /// The most keys that the account may have; 1000 by default.
    #[arg(long, value_name = "NUMBER")]
    keys_max: Option<u32>,
}

#[derive(Clone, Debug)]
struct FirstOperator {
    name: String,
    key_sha256: Option<Vec<u8>>,
}

fn parse_operator(text: &str) -> Result<FirstOperator, String> {
    let (name, key_sha256) = match text.split_once('=') {
        Some((name, fingerprint)) => (name, Some(parse_fingerprint(fingerprint)?.to_vec())),
        None => (text, None),
    };
    let name = name.parse::<PrincipalName>().map_err(|error| error.to_string())?.to_string();
    Ok(FirstOperator { name, key_sha256 })
}

pub(crate) async fn run(app: &App, command: AccountCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        AccountCommand::Create(args) => create(app, args).await,
        AccountCommand::List => list(app).await,
        AccountCommand::Suspend(args) => suspension::suspend(app, args).await,
        AccountCommand::Resume { name } => suspension::resume(app, name).await,
        AccountCommand::Update { name, keys_max } => {
            let call = client.update_account(UpdateAccountRequest { name: name.clone(), keys_max });
            let reply = app.wait("changing the account", call).await?;
            app.show(&with_meta(json!({ "name": name, "keys_max": keys_max }), &reply), |out| {
                writeln!(out, "{name} may have {keys_max} keys")
            })
        }
        AccountCommand::AddOperator { name, operator } => {
            let operator = operator.to_string();
            let json = json!({ "name": name, "operator": operator });
            let text = format!(
                "{operator} is an operator of {name}.\n{}",
                next_step(std::slice::from_ref(&operator))
            );
            let call = client.add_account_operator(AddAccountOperatorRequest { name, operator });
            let reply = app.wait("adding the operator", call).await?;
            app.show(&with_meta(json, &reply), |out| writeln!(out, "{text}"))
        }
        AccountCommand::Remove { name } => {
            let call = client.remove_account(RemoveAccountRequest { name: name.clone() });
            let reply = app.wait("removing the account", call).await?;
            app.show(&with_meta(json!({ "name": name }), &reply), |out| {
                writeln!(out, "{name} is removed. Its name and its id stay taken")
            })
        }
    }
}

/// Shows the caller as the cluster sees it.
pub(crate) async fn whoami(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let reply = app.wait("asking", client.get_caller_identity(GetCallerIdentityRequest {})).await?;
    let identity = &reply.value;
    let principal =
        identity.principal.as_ref().ok_or(CliError::Protocol("the principal is missing"))?;
    let temporary: Vec<_> = principal.temporary_roles.iter().map(|it| it.role.clone()).collect();
    let account_name = Some(&identity.account_name).filter(|name| !name.is_empty());
    let json = json!({
        "principal": principal.name,
        "arn": identity.arn,
        "account": identity.account,
        "account_name": account_name,
        "roles": principal.roles,
        "marked": principal.marked,
        "temporary_roles": temporary,
        "suspended_ms": Some(principal.suspended_ms).filter(|ms| *ms != 0),
    });
    let account = match account_name {
        Some(name) => format!("{name} ({})", identity.account),
        None => identity.account.clone(),
    };
    let text = lines([
        ("principal", marked_name(principal)),
        ("arn", identity.arn.clone()),
        ("account", account),
        ("roles", or_dash(&[principal.roles.clone(), temporary].concat().join(", "))),
    ]);
    app.show(&with_meta(json, &reply), |out| write!(out, "{text}"))
}

pub(crate) fn parse_account_id(text: &str) -> Result<String, &'static str> {
    AccountId::parse(text).map(|_| text.to_owned()).ok_or("an account has 12 digits")
}

async fn create(app: &App, args: CreateArgs) -> Result<(), CliError> {
    let operators: Vec<_> = args.operators.iter().map(|it| it.name.clone()).collect();
    let mut paths = Vec::new();
    let mut tokens = Vec::new();
    for FirstOperator { name, key_sha256 } in args.operators {
        let Some(person_key_sha256) = key_sha256 else { continue };
        let path = format!("{name}.token");
        let roles = vec![BuiltInRole::Operator.name().to_owned()];
        let request =
            CreateEnrolmentTokenRequest { name, roles, person_key_sha256, ..Default::default() };
        tokens.push((TokenFile::create(app, path.as_ref())?, request));
        paths.push(path);
    }
    if !tokens.is_empty() {
        require_feature(app, Feature::TokenKinds).await?;
    }
    let request = CreateAccountRequest {
        name: args.name,
        id: args.id.unwrap_or_default(),
        operators: operators.clone(),
        keys_max: args.keys_max,
        operator_keys_sha256: tokens.iter().map(|(_, it)| it.person_key_sha256.clone()).collect(),
        ..Default::default()
    };
    let reply = app.wait("creating the account", app.client()?.create_account(request)).await?;
    let account =
        reply.value.account.as_ref().ok_or(CliError::Protocol("the account is missing"))?;
    let client = app.client_without_request_id()?;
    for (file, request) in tokens {
        let advice = "The account exists. Fetch each missing token with `conclave certificate token PRINCIPAL --role operator --person FINGERPRINT`.";
        file.fill(app, &client, request).await.inspect_err(|_| app.print_note(advice))?;
    }
    let next = match paths[..] {
        [] => next_step(&operators),
        _ => format!(
            "Next: send {} to their owners, who run `conclave certificate enrol --in FILE --dir DIR` within 7 days.",
            paths.join(" and ")
        ),
    };
    let mut json = account_json(account);
    json["operators"] = json!(operators);
    json["token_files"] = json!(paths);
    let text = lines([
        ("account", format!("{} ({})", account.name, account.id)),
        ("keys max", account.keys_max.to_string()),
    ]);
    app.show(&with_meta(json, &reply), |out| writeln!(out, "{text}{next}"))
}

/// For operators without a token.
fn next_step(operators: &[String]) -> String {
    let whom = match operators {
        [only] => format!("{only} a certificate"),
        several => format!("{} certificates", several.join(" and ")),
    };
    format!("Next: give {whom} from the offline CA, with `conclave pki issue client NAME`.")
}

async fn list(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let listing = all_pages(&client, ListAccountsRequest::default());
    let mut accounts = app.wait("listing", listing).await?.items;
    accounts.sort_by(|a, b| a.name.cmp(&b.name));
    app.show(&json!({ "accounts": accounts.iter().map(account_json).collect::<Value>() }), |out| {
        let rows = accounts.iter().map(|it| {
            let keys = format!("{} of {}", it.keys, it.keys_max);
            [
                it.name.clone(),
                it.id.clone(),
                keys,
                it.principals.to_string(),
                utc(it.created_ms),
                utc(it.suspended_ms),
            ]
        });
        writeln!(
            out,
            "{}",
            table(["NAME", "ID", "KEYS", "PRINCIPALS", "CREATED", "SUSPENDED"], rows)
        )
    })
}
