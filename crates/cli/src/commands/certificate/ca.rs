//! `conclave certificate ca`: the life cycle of the issuing CA.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use conclave_client::ClientError;
use conclave_input::time::DAY_SECS;
use conclave_kms::access::{EnrolmentRule, enable_ca_action};
use conclave_pki::DAYS_MAX;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::CaState;
use conclave_proto::seal::EnableIssuingCa;
use conclave_proto::v1::{
    CreateIssuingCaRequest, GetIssuingCaRequest, GetIssuingCaResponse, RetireIssuingCaRequest,
};
use conclave_setup::DefaultLifetimes;
use serde_json::json;

use super::enrolments::Note;
use crate::app::App;
use crate::commands::operator::approvals::ApprovalArgs;
use crate::commands::pki::ca_terms::{
    CaTermsArgs, describe_enrolment, describe_lifetimes, explain_other_terms, read_chain, to_flags,
    to_request,
};
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::output::{lines, or_dash, with_meta};
use crate::time::{duration, utc};

const UNKNOWN_TERMS_HINT: &str = "The command keeps the present lifetimes, and so must read them, unless \
    you pass both --client-lifetime and --node-lifetime.";

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Let the domain generate the key of its next CA, and write the request for the offline root.
    ///
    /// The key never leaves the domain. Until `enable`, each repetition writes a request for the same key.
    Request {
        /// The file to write.
        #[arg(long, value_name = "FILE", default_value = "issuing-ca.csr")]
        out: PathBuf,
    },
    /// Start or replace the CA, or change its terms. Needs the approval of k operators.
    ///
    /// An omitted flag keeps the present term, also that of a retired CA.
    Enable {
        /// The certificate from `conclave pki sign-ca`, followed by any intermediates.
        #[arg(long = "in", value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        terms: CaTermsArgs,
        #[command(flatten)]
        approvals: ApprovalArgs,
    },
    /// Show the state, the end and the terms of the CA.
    Status,
    /// Delete the key of the CA. Its certificates stay valid until they expire, but nothing renews them.
    Retire {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

pub(super) async fn run(app: &App, command: CaCommand) -> Result<(), CliError> {
    match command {
        CaCommand::Request { out } => request(app, &out).await,
        CaCommand::Enable { file, terms, approvals } => {
            enable(app, &file, &terms, &approvals).await
        }
        CaCommand::Status => status(app).await,
        CaCommand::Retire { yes } => retire(app, yes).await,
    }
}

async fn request(app: &App, path: &Path) -> Result<(), CliError> {
    let client = app.client()?;
    // An older request is worthless, but a mistyped path may name a certificate or a key.
    let is_request = |text: &str| text.starts_with("-----BEGIN CERTIFICATE REQUEST-----");
    if !(path.is_file() && is_request(&files::read_pem_text(path)?)) {
        files::require_absent(path)?;
    }
    let mut file = AtomicFile::create(path, files::PUBLIC)?;
    let call = client.create_issuing_ca(CreateIssuingCaRequest {});
    let reply = app.wait("generating the key", call).await?;
    file.write(reply.value.request_pem.as_bytes())?;
    file.commit()?;
    // A role may allow the request alone.
    let present = fetch_present(app).await.unwrap_or_else(|error| {
        app.print_warning(&format!("warning: the commands below lack the present terms: {error}"));
        None
    });
    app.show(&with_meta(json!({ "request": path }), &reply), |out| {
        let path = path.display();
        writeln!(out, "{path}  goes to the machine with the CA key")?;
        write!(out, "Next, there: conclave pki sign-ca --request {path} --dir DIR")?;
        writeln!(out, "{}", present.as_ref().map(describe_next_ca).unwrap_or_default())
    })
}

/// The CA whose terms carry over, active or retired. `None` if the domain has never had one.
async fn fetch_present(app: &App) -> Result<Option<GetIssuingCaResponse>, CliError> {
    let client = app.client_without_request_id()?;
    let call = client.get_issuing_ca(GetIssuingCaRequest {});
    let ca = app.wait("reading the present terms", call).await?.value;
    Ok(Some(ca).filter(|ca| !ca.is_in(CaState::Absent)))
}

/// The flags of `pki sign-ca`, and the commands after it, that keep the terms of `present`.
fn describe_next_ca(present: &GetIssuingCaResponse) -> String {
    let nodes = if present.node_lifetime_seconds == 0 { "" } else { " --nodes" };
    let validity = IssuingChain::parse(&present.chain_pem).map(|chain| chain.validity());
    let days = validity.map_or(0, |it| (it.end() - it.start()) / i64::from(DAY_SECS));
    // The end of its root may have cut a shorter CA short.
    let days = match days > i64::from(DefaultLifetimes::SHORT.issuing_ca_days) {
        true => format!(" --days {}", days.min(DAYS_MAX.into())),
        false => String::new(),
    };
    let flags = to_flags(&EnableIssuingCa {
        client_lifetime_seconds: present.client_lifetime_seconds,
        node_lifetime_seconds: present.node_lifetime_seconds,
        enrolment: present.enrolment.clone(),
        ..EnableIssuingCa::default()
    });
    format!(
        "{nodes}{days}\n\
         Then each of k share holders: conclave operator approve --enable-ca issuing-ca.pem {flags}\n\
         Then, with an --approval FILE for each: conclave certificate ca enable --in issuing-ca.pem {flags}"
    )
}

async fn enable(
    app: &App,
    path: &Path,
    args: &CaTermsArgs,
    approvals: &ApprovalArgs,
) -> Result<(), CliError> {
    let client = app.client()?;
    let chain = read_chain(path)?;
    let omitted = args.omitted_lifetimes();
    let present = match fetch_present(app).await {
        Ok(present) => present,
        Err(CliError::Client(ClientError::Refused(_))) if omitted.is_empty() => None,
        Err(error @ CliError::Client(ClientError::Refused(_))) => {
            return Err(CliError::Hinted(Box::new(error), UNKNOWN_TERMS_HINT));
        }
        Err(error) => return Err(error),
    };
    let terms = args.to_terms(path, &chain, present.as_ref())?;
    let mut request = to_request(app, path, &chain, &terms)?;
    request.approvals = approvals.collect_for(&[enable_ca_action(terms.clone())])?;
    let difference = explain_other_terms(path, &terms, &request.approvals);
    let mut enabled = app.wait("enabling the CA", client.enable_issuing_ca(request)).await;
    if let (Err(ClientError::Refused(refusal)), Some(difference)) = (&mut enabled, difference) {
        refusal.message = format!("{}. {difference}", refusal.message);
    }
    let reply = enabled?;
    let kept = if present.is_some() { omitted } else { Vec::new() };
    let mut in_force = terms.clone();
    if let (Some(present), true) = (present, terms.enrolment.is_empty()) {
        in_force.enrolment = present.enrolment;
    }
    let alone = list_lone_enrolments(app, &terms.enrolment).await;
    let json = json!({
        "enrolment": EnrolmentRule::parse(&terms.enrolment).map(EnrolmentRule::name),
        "enrolled_by_one_person": alone.json,
        "state": CaState::Active.as_str(),
        "people": terms.people,
        "tokens": terms.tokens,
        "sha256_fingerprint": hex::encode(chain.fingerprint()),
        "client_lifetime_seconds": terms.client_lifetime_seconds,
        "node_lifetime_seconds": terms.node_lifetime_seconds,
        "kept": kept,
    });
    app.show(&with_meta(json, &reply), |out| {
        writeln!(out, "The issuing CA is active. It renews {}.", describe_lifetimes(&terms))?;
        if !kept.is_empty() || in_force != terms {
            writeln!(
                out,
                "The omitted flags have kept the present terms: {}",
                to_flags(&in_force)
            )?;
        }
        write!(out, "{}\n{}", describe_enrolment(&in_force), alone.text)
    })
}

/// The two-person rule says nothing about the principals that have enrolled before.
async fn list_lone_enrolments(app: &App, rule: &str) -> Note {
    match EnrolmentRule::parse(rule) {
        Some(EnrolmentRule::TwoPerson) => Note::enrolled_by_one_person(app).await,
        _ => Note::default(),
    }
}

/// The command that chooses the rule for enrolment, and keeps the lifetimes.
fn describe_choice(ca: &GetIssuingCaResponse) -> String {
    let nodes = match ca.node_lifetime_seconds {
        0 => String::new(),
        seconds => format!(" --node-lifetime {seconds}s"),
    };
    format!(
        "To require a second person for each enrolment, let k operators approve:\n  conclave \
         certificate ca enable --in issuing-ca.pem --client-lifetime {}s{nodes} --enrolment two-person\n\
         With `--output json`, the field chain_pem of this command has the content of that file.\n",
        ca.client_lifetime_seconds
    )
}

async fn status(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let call = client.get_issuing_ca(GetIssuingCaRequest {});
    let ca = app.wait("waiting for the cluster", call).await?.value;
    let chain = IssuingChain::parse(&ca.chain_pem).ok();
    let fingerprint = chain.map(|chain| hex::encode(chain.fingerprint()));
    let time = |ms: u64| (ms != 0).then(|| utc(ms));
    let alone = list_lone_enrolments(app, &ca.enrolment).await;
    let is_unchosen = ca.is_in(CaState::Active) && ca.enrolment.is_empty();
    let json = json!({
        "enrolment": Some(&ca.enrolment).filter(|rule| !rule.is_empty()),
        "enrolled_by_one_person": alone.json,
        "state": ca.state,
        "requires_marks": ca.requires_marks,
        "tokens": ca.tokens,
        "has_pending_key": ca.has_pending_key,
        "sha256_fingerprint": fingerprint,
        "not_after": time(ca.not_after_ms),
        "changed": time(ca.changed_ms),
        "client_lifetime_seconds": ca.client_lifetime_seconds,
        "node_lifetime_seconds": ca.node_lifetime_seconds,
        "chain_pem": ca.chain_pem,
    });
    let lifetime = |seconds| match seconds {
        1.. if ca.is_in(CaState::Active) => duration(seconds),
        _ => "not renewed".to_owned(),
    };
    let next_key =
        if ca.has_pending_key { "waits for `conclave certificate ca enable`" } else { "-" };
    let text = lines([
        ("state", ca.state.clone()),
        ("since", utc(ca.changed_ms)),
        ("valid until", utc(ca.not_after_ms)),
        ("sha256", or_dash(&fingerprint.unwrap_or_default())),
        ("clients", lifetime(ca.client_lifetime_seconds)),
        ("nodes", lifetime(ca.node_lifetime_seconds)),
        (
            "enrolment",
            if is_unchosen {
                "not chosen: one person suffices".to_owned()
            } else if ca.requires_marks {
                format!("{}, and only marked principals approve", ca.enrolment)
            } else {
                or_dash(&ca.enrolment)
            },
        ),
        ("tokens", or_dash(&ca.tokens.join(", "))),
        ("next key", next_key.to_owned()),
    ]);
    let choice =
        if is_unchosen && ca.offers_enrolment_rule { describe_choice(&ca) } else { String::new() };
    app.show(&json, |out| write!(out, "{text}{choice}{}", alone.text))
}

async fn retire(app: &App, is_confirmed: bool) -> Result<(), CliError> {
    let client = app.client()?;
    if !is_confirmed {
        let text =
            "Renewals and enrolments stop. A new CA needs the offline root and k operators.\n";
        app.show_for_review(text, true)?;
        app.confirm("Retire the issuing CA?")?;
    }
    let reply = app.wait("retiring", client.retire_issuing_ca(RetireIssuingCaRequest {})).await?;
    app.show(&with_meta(json!({ "state": CaState::Retired.as_str() }), &reply), |out| {
        writeln!(out, "The issuing CA is retired. Its certificates work until they expire.")?;
        writeln!(out, "Next: `conclave certificate list` shows how much time is left.")
    })
}
