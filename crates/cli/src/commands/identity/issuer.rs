//! `conclave issuer`: the issuers of OIDC tokens, with their public keys.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use conclave_analysis::account::CallerAccount;
use conclave_input::{Limit, read_text};
use conclave_inspect::all_pages;
use conclave_kms::identity::{
    IdentityChange, IdentityRefusal, IssuerTerms, KEY_SET_BYTES_MAX, KeySet, TrustRule, TrustTerms,
};
use conclave_proto::Feature;
use conclave_proto::v1::{
    self, EndIssuerSessionsRequest, IssuerInfo, ListAccountsRequest, ListIssuersRequest,
    PutIssuerRequest, RemoveIssuerRequest, UnfollowIssuerRequest,
};
use serde_json::{Value, json};

use super::key_source::{self, KeySourceArgs};
use super::widening::ChangeArgs;
use crate::{
    app::App,
    commands::status::{caller_account, require_feature},
    error::CliError,
    output::{or_dash, printable, table, with_meta},
};

#[derive(Debug, Subcommand)]
pub(crate) enum IssuerCommand {
    /// Register an issuer. Needs the approvals of k operators.
    ///
    /// See docs/integrations/workload-identity.md.
    Add {
        /// A name of your choice, which the audit log shows before each subject.
        name: String,
        /// Exactly the claim iss of the tokens. No node contacts this URL.
        #[arg(long)]
        url: String,
        /// The claim aud that the tokens must have. No other service may accept this audience.
        #[arg(long)]
        audience: String,
        #[command(flatten)]
        keys: KeysArgs,
    },
    /// Replace or follow the keys of an issuer, or change its terms. Needs the approvals of k operators.
    ///
    /// With --keys, credentials that came from a dropped key end at once. With --keys-url, they run
    /// to their expiry.
    SetKeys {
        /// The name of the issuer.
        name: String,
        #[command(flatten)]
        keys: KeysArgs,
    },
    /// List the issuers with their keys.
    List,
    /// Stop fetching the keys of an issuer. Needs no approvals.
    ///
    /// The last keys admit logins until their maximum age, unless you also run end-sessions. Only k
    /// operators can resume, with set-keys.
    Unfollow {
        /// The name of the issuer.
        name: String,
    },
    /// End all credentials from an issuer at once, but keep its trusts. Needs no approvals.
    ///
    /// Also drops the fetched keys. Unless you have run unfollow, the leader fetches them again.
    EndSessions {
        /// The name of the issuer.
        name: String,
    },
    /// Remove an issuer, and end its trusts and credentials at once. Needs no approvals.
    Remove {
        /// The name of the issuer.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    /// Fixed public keys as a JSON Web Key Set: the document at the issuer's jwks_uri.
    #[arg(
        long = "keys",
        value_name = "FILE",
        required_unless_present = "keys_url",
        conflicts_with_all = ["keys_url", "keys_ca", "max_key_age"]
    )]
    jwks: Option<PathBuf>,
    #[command(flatten)]
    source: KeySourceArgs,
    /// Who approves the issuer's trusts, and the policies of their roles. Choose two-person: two marked
    /// people of the role's account. By default the rule stays, and a new issuer has share-holders.
    #[arg(long, value_name = "RULE", value_parser = PossibleValuesParser::new(TrustRule::ALL.map(TrustRule::name)))]
    trusts: Option<String>,
    /// Limit that rule to the account with this id; repeat for several.
    #[arg(long = "trust-account", value_name = "DIGITS", requires = "trusts")]
    trust_accounts: Vec<String>,
    /// Limit that rule to subjects that begin with this text, in which {account} stands for the name of
    /// a further account.
    #[arg(long, value_name = "TEXT", requires = "trusts")]
    subject_prefix: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl KeysArgs {
    async fn read_trust_terms(&self, app: &App) -> Result<Option<TrustTerms>, CliError> {
        let Some(rule) = self.trusts.clone() else { return Ok(None) };
        let subject_prefix = self.subject_prefix.clone().unwrap_or_default();
        let terms = TrustTerms::parse(v1::TrustTerms {
            rule,
            accounts: self.trust_accounts.clone(),
            subject_prefix,
        });
        let terms = terms.map_err(|refusal| CliError::Usage(refusal.to_string()))?;
        require_feature(app, Feature::TrustTerms).await?;
        Ok(Some(terms))
    }
}

pub(crate) async fn run(app: &App, command: IssuerCommand) -> Result<(), CliError> {
    match command {
        IssuerCommand::Add { name, url, audience, keys } => {
            put(app, IssuerInfo { name, url, audience, ..Default::default() }, &keys, "registered")
                .await
        }
        IssuerCommand::SetKeys { name, keys } => {
            put(app, find(app, &name).await?, &keys, "replaced the keys of").await
        }
        IssuerCommand::List => list(app).await,
        IssuerCommand::Unfollow { name } => {
            let request = UnfollowIssuerRequest { name: name.clone() };
            let reply = app.wait("stopping", app.client()?.unfollow_issuer(request)).await?;
            app.show(&with_meta(json!({ "name": name }), &reply), |out| {
                writeln!(out, "stopped following issuer {name}")?;
                writeln!(
                    out,
                    "Its last keys work until their maximum age. If you distrust them, run \
                     `conclave issuer end-sessions {name}`."
                )
            })
        }
        IssuerCommand::EndSessions { name } => {
            let request = EndIssuerSessionsRequest { name: name.clone() };
            let reply = app.wait("ending", app.client()?.end_issuer_sessions(request)).await?;
            app.show(&with_meta(json!({ "name": name }), &reply), |out| {
                writeln!(out, "ended all sessions of issuer {name}")?;
                writeln!(
                    out,
                    "Restart its workloads once `conclave issuer list` shows keys for it."
                )
            })
        }
        IssuerCommand::Remove { name } => remove(app, name).await,
    }
}

async fn remove(app: &App, name: String) -> Result<(), CliError> {
    let accounts = fetch_trusting_accounts(app, &name).await;
    let request = RemoveIssuerRequest { name: name.clone() };
    let reply = app.wait("removing", app.client()?.remove_issuer(request)).await?;
    let json = json!({ "name": name, "affected_accounts": accounts.as_ref().ok() });
    app.show(&with_meta(json, &reply), |out| {
        writeln!(out, "removed issuer {name}; its trusts and credentials have ended")?;
        match &accounts {
            Ok(names) if names.is_empty() => Ok(()),
            Ok(names) => writeln!(
                out,
                "These further accounts have lost trusts: {}",
                printable(&names.join(", "))
            ),
            Err(error) => writeln!(
                out,
                "Not listed: the further accounts that have lost trusts ({}).",
                printable(&error.to_string())
            ),
        }
    })
}

/// The names of the further accounts with a trust of `issuer`. A failure must not stop the removal.
async fn fetch_trusting_accounts(app: &App, issuer: &str) -> Result<Vec<String>, CliError> {
    if !matches!(caller_account(app).await?, CallerAccount::First { .. }) {
        return Ok(Vec::new());
    }
    // An older node would ignore the filter.
    require_feature(app, Feature::Suspensions).await?;
    let client = app.client_without_request_id()?;
    let request = ListAccountsRequest { trusting_issuer: issuer.to_owned(), ..Default::default() };
    let accounts = app.wait("reading the trusts", all_pages(&client, request)).await?.items;
    let mut names: Vec<_> = accounts.into_iter().map(|account| account.name).collect();
    names.sort();
    Ok(names)
}

pub(super) async fn find(app: &App, name: &str) -> Result<IssuerInfo, CliError> {
    let unknown = IdentityRefusal::UnknownIssuer { name: name.to_owned() };
    let found = fetch_all(app).await?.into_iter().find(|issuer| issuer.name == name);
    found.ok_or_else(|| CliError::NotDone(unknown.to_string()))
}

pub(super) fn terms_of(issuer: IssuerInfo) -> Result<IssuerTerms, CliError> {
    IssuerTerms::parse(issuer.name, issuer.url, issuer.audience)
        .map_err(|refusal| CliError::Usage(refusal.to_string()))
}

/// Returns the approved request without its keys, or `None` if the change was saved for later.
async fn approve(
    app: &App,
    issuer: IssuerInfo,
    change: IdentityChange,
    args: &KeysArgs,
) -> Result<Option<PutIssuerRequest>, CliError> {
    let terms = args.read_trust_terms(app).await?;
    let trust_terms = terms.as_ref().map(TrustTerms::to_message);
    let approvals = args.change.collect_or_save(app, &change.with_trust_terms(terms))?;
    let IssuerInfo { name, url, audience, .. } = issuer;
    Ok(approvals.map(|approvals| PutIssuerRequest {
        name,
        url,
        audience,
        approvals,
        trust_terms,
        ..PutIssuerRequest::default()
    }))
}

async fn put(app: &App, issuer: IssuerInfo, args: &KeysArgs, verb: &str) -> Result<(), CliError> {
    let Some(file) = &args.jwks else { return follow(app, issuer, args).await };
    let path = file.display();
    let text = read_text(file, Limit::new("a JSON Web Key Set", KEY_SET_BYTES_MAX))?;
    let set = KeySet::parse(&text).map_err(|error| CliError::Usage(format!("{path}: {error}")))?;
    for problem in &set.skipped {
        app.print_warning(&format!("warning: {path}: {problem}, and is left out"));
    }
    let jwks = set.to_json();
    let change = IdentityChange::PutIssuer { issuer: terms_of(issuer.clone())?, keys: set.keys };
    let Some(request) = approve(app, issuer, change, args).await? else { return Ok(()) };
    let name = request.name.clone();
    let request = PutIssuerRequest { jwks, ..request };
    let reply = app.wait("storing the issuer", app.client()?.put_issuer(request)).await?;
    let json = with_meta(json!({ "name": name, "warnings": set.skipped }), &reply);
    app.show(&json, |out| writeln!(out, "{verb} issuer {name}"))
}

async fn follow(app: &App, issuer: IssuerInfo, args: &KeysArgs) -> Result<(), CliError> {
    let source = args.source.read()?;
    require_feature(app, Feature::FollowedIssuers).await?;
    let key_source = Some(source.to_message());
    let change = IdentityChange::FollowIssuer { issuer: terms_of(issuer.clone())?, source };
    let Some(request) = approve(app, issuer, change, args).await? else { return Ok(()) };
    let name = request.name.clone();
    let request = PutIssuerRequest { key_source, ..request };
    let reply = app.wait("storing the issuer", app.client()?.put_issuer(request)).await?;
    app.show(&with_meta(json!({ "name": name, "warnings": [] }), &reply), |out| {
        writeln!(out, "following the keys of issuer {name}")?;
        writeln!(out, "In a few seconds, `conclave doctor` shows whether the fetch works.")
    })
}

async fn list(app: &App) -> Result<(), CliError> {
    let issuers = fetch_all(app).await?;
    app.show(&json!({ "issuers": issuers.iter().map(to_json).collect::<Value>() }), |out| {
        let mut notes: Vec<_> = issuers
            .iter()
            .filter_map(|it| {
                Some(key_source::describe(&it.name, it.following.as_ref()?, !it.keys.is_empty()))
            })
            .collect();
        for issuer in &issuers {
            match issuer.trust_terms.clone().map(TrustTerms::parse) {
                Some(Ok(terms)) => notes.push(format!("{}: {terms}", issuer.name)),
                Some(Err(_)) => {
                    notes.push(format!("{}: see its terms with --output json", issuer.name))
                }
                None => {}
            }
        }
        let rows = issuers.into_iter().map(|issuer| {
            let ids: Vec<_> = issuer.keys.into_keys().collect();
            [issuer.name, issuer.url, issuer.audience, or_dash(&ids.join(", "))]
        });
        writeln!(out, "{}", table(["NAME", "URL", "AUDIENCE", "KEY IDS"], rows))?;
        notes.iter().try_for_each(|note| writeln!(out, "{}", printable(note)))
    })
}

async fn fetch_all(app: &App) -> Result<Vec<IssuerInfo>, CliError> {
    let client = app.client_without_request_id()?;
    Ok(app.wait("listing", client.list_issuers(ListIssuersRequest {})).await?.value.issuers)
}

fn to_json(IssuerInfo { name, url, audience, keys, following, trust_terms }: &IssuerInfo) -> Value {
    let keys = keys.iter().map(|(kid, thumbprint)| json!({ "kid": kid, "thumbprint": thumbprint }));
    json!({
        "name": name,
        "url": url,
        "audience": audience,
        "trust_terms": trust_terms.as_ref().map(|terms| json!({
            "rule": terms.rule,
            "accounts": terms.accounts,
            "subject_prefix": terms.subject_prefix,
        })),
        "keys": keys.collect::<Value>(),
        "following": following.as_ref().map(key_source::to_json),
    })
}
