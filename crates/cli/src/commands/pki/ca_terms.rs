//! The terms that operators approve for an issuing CA: its certificate, the lifetimes, and the rule
//! for enrolment.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use clap::builder::PossibleValuesParser;
use conclave_kms::access::{
    CLIENT_LIFETIME_SECONDS_DEFAULT, EnrolmentRule, LIFETIME_SECONDS, TokenKind, enable_ca_action,
};
use conclave_pki::issuing::IssuingChain;
use conclave_pki::{PrincipalName, check_ca_chain};
use conclave_proto::seal::{Approval, EnableIssuingCa, SignedApproval};
use conclave_proto::v1::{EnableIssuingCaRequest, GetIssuingCaResponse};
use conclave_seal::approval::Action;
use prost::Message;

use crate::app::App;
use crate::error::CliError;
use crate::files;
use crate::output::printable;
use crate::time::{duration, parse_seconds};

#[derive(Debug, Args)]
pub(crate) struct CaTermsArgs {
    /// The lifetime of the client certificates of the issuing CA, 10s to 398d. By default, `enable`
    /// keeps the present one. A first CA, and `operator approve`, take 30d.
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    client_lifetime: Option<u32>,
    /// Let open nodes renew their own certificates, with this lifetime; 0 ends that. By default, `enable`
    /// keeps the present one. A first CA, and `operator approve`, take 0.
    #[arg(long, value_name = "DURATION", value_parser = lifetime_or_zero)]
    node_lifetime: Option<u32>,
    /// Who must agree to an enrolment token. Choose two-person: a token then needs the approval of
    /// another operator or key administrator. By default, the domain keeps its rule.
    #[arg(long, value_name = "RULE", value_parser = PossibleValuesParser::new(EnrolmentRule::ALL.map(EnrolmentRule::name)))]
    enrolment: Option<String>,
    /// A principal who gets the mark of a person; repeat for up to 20. From then on, only marked
    /// principals can approve, in every account, and that cannot be undone. Requires --enrolment two-person.
    #[arg(long = "person", value_name = "PRINCIPAL", requires = "enrolment")]
    people: Vec<PrincipalName>,
    /// The further kinds of enrolment tokens that two marked people can make: any of first-operators,
    /// machines, replacements and successors, joined by commas, or none. By default, the domain keeps its list.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', requires = "enrolment")]
    tokens: Vec<String>,
}

impl CaTermsArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.client_lifetime.is_some()
            || self.node_lifetime.is_some()
            || self.enrolment.is_some()
            || !self.people.is_empty()
    }

    /// The lifetimes whose flags are missing, by their names in JSON.
    pub(crate) fn omitted_lifetimes(&self) -> Vec<&'static str> {
        let lifetimes = [
            ("client_lifetime_seconds", self.client_lifetime),
            ("node_lifetime_seconds", self.node_lifetime),
        ];
        lifetimes.into_iter().filter(|(_, given)| given.is_none()).map(|(name, _)| name).collect()
    }

    /// The action of enabling the CA in `path`. Shows the terms that the operator is about to sign.
    pub(crate) fn review(&self, app: &App, path: &Path) -> Result<Action, CliError> {
        let chain = read_chain(path)?;
        let terms = self.to_terms(path, &chain, None)?;
        app.print_note(&format!(
            "You approve that the domain issues {}, with the CA whose SHA-256 fingerprint is {}. \
             Compare the fingerprint with the output of `conclave pki sign-ca`.\n{}",
            describe_lifetimes(&terms),
            hex::encode(chain.fingerprint()),
            describe_enrolment(&terms)
        ));
        if !self.omitted_lifetimes().is_empty() {
            app.print_note(
                "This command cannot see the present lifetimes. To keep them, pass both \
                 --client-lifetime and --node-lifetime, as `conclave certificate ca request` prints them.",
            );
        }
        Ok(enable_ca_action(terms))
    }

    /// The terms for `chain`, which is from `path`. An omitted lifetime stays that of the `present` CA.
    pub(crate) fn to_terms(
        &self,
        path: &Path,
        chain: &IssuingChain,
        present: Option<&GetIssuingCaResponse>,
    ) -> Result<EnableIssuingCa, CliError> {
        let client_lifetime = self.client_lifetime.or(present.map(|ca| ca.client_lifetime_seconds));
        let node_lifetime = self.node_lifetime.or(present.map(|ca| ca.node_lifetime_seconds));
        let node_lifetime_seconds = node_lifetime.unwrap_or(0);
        if node_lifetime_seconds != 0 && !chain.may_issue_nodes() {
            return Err(CliError::Usage(format!(
                "{} is only for clients, but the nodes would renew with it, for {}; sign with \
                 `conclave pki sign-ca --nodes`, or pass --node-lifetime 0, and no node renews",
                path.display(),
                duration(node_lifetime_seconds)
            )));
        }
        let people: BTreeSet<_> = self.people.iter().map(ToString::to_string).collect();
        Ok(EnableIssuingCa {
            certificate_sha256: chain.fingerprint().to_vec(),
            client_lifetime_seconds: client_lifetime.unwrap_or(CLIENT_LIFETIME_SECONDS_DEFAULT),
            node_lifetime_seconds,
            enrolment: self.enrolment.clone().unwrap_or_default(),
            people: people.into_iter().collect(),
            tokens: TokenKind::parse_list(self.tokens.clone())
                .map_err(|error| CliError::Usage(format!("--tokens: {error}")))?,
        })
    }
}

/// Reads the certificate of an issuing CA, with its intermediates.
pub(crate) fn read_chain(path: &Path) -> Result<IssuingChain, CliError> {
    IssuingChain::parse(&files::read_pem_text(path)?)
        .map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

/// The flags with which `operator approve` and `certificate ca enable` both arrive at `terms`.
pub(crate) fn to_flags(terms: &EnableIssuingCa) -> String {
    let nodes = match terms.node_lifetime_seconds {
        0 => "0".to_owned(),
        seconds => duration(seconds),
    };
    let clients = duration(terms.client_lifetime_seconds);
    let mut flags = vec![format!("--client-lifetime {clients} --node-lifetime {nodes}")];
    if !terms.enrolment.is_empty() {
        flags.push(format!("--enrolment {}", terms.enrolment));
    }
    flags.extend(terms.people.iter().map(|name| format!("--person {name}")));
    if !terms.tokens.is_empty() {
        flags.push(format!("--tokens {}", terms.tokens.join(",")));
    }
    printable(&flags.join(" "))
}

/// Says how `approvals` differ from `terms`, for the CA in `path`. `None` if none of them does.
pub(crate) fn explain_other_terms(
    path: &Path,
    terms: &EnableIssuingCa,
    approvals: &[SignedApproval],
) -> Option<String> {
    let mut differences = BTreeSet::new();
    for signed in approvals {
        let Some(approved) = approved_terms(signed).filter(|it| it != terms) else { continue };
        let subject = match approved.certificate_sha256 == terms.certificate_sha256 {
            true => format!("`{}`", to_flags(&approved)),
            false => "another certificate".to_owned(),
        };
        differences.insert(format!("Share {} has approved {subject}.", signed.operator));
    }
    (!differences.is_empty()).then(|| {
        format!(
            "{} Pass approved terms to this command, or let the holders run `conclave operator \
             approve --enable-ca {} {}`",
            Vec::from_iter(differences).join(" "),
            path.display(),
            to_flags(terms)
        )
    })
}

/// The terms in an approval, whose signature is not checked. `None` for any other action.
fn approved_terms(signed: &SignedApproval) -> Option<EnableIssuingCa> {
    match Approval::decode(&signed.approval[..]).ok()?.action? {
        Action::EnableIssuingCa(terms)
        | Action::EnableIssuingCaWithRule(terms)
        | Action::EnableIssuingCaWithPeople(terms)
        | Action::EnableIssuingCaWithTokens(terms) => Some(terms),
        _ => None,
    }
}

/// The request without its approvals. Checks that the caller's CA file trusts `chain`, which is from `path`.
pub(crate) fn to_request(
    app: &App,
    path: &Path,
    chain: &IssuingChain,
    terms: &EnableIssuingCa,
) -> Result<EnableIssuingCaRequest, CliError> {
    let chain_pem = chain.to_pem();
    let ca_file = files::read_pem(&app.tls_files()?.ca)?;
    check_ca_chain(&ca_file, &chain_pem, terms.node_lifetime_seconds != 0)
        .map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))?;
    Ok(EnableIssuingCaRequest {
        chain_pem,
        client_lifetime_seconds: terms.client_lifetime_seconds,
        node_lifetime_seconds: terms.node_lifetime_seconds,
        enrolment: terms.enrolment.clone(),
        people: terms.people.clone(),
        tokens: terms.tokens.clone(),
        approvals: Vec::new(),
    })
}

/// The object of a sentence such as "The CA renews …".
pub(crate) fn describe_lifetimes(terms: &EnableIssuingCa) -> String {
    let clients = duration(terms.client_lifetime_seconds);
    match terms.node_lifetime_seconds {
        0 => format!("client certificates for {clients}, and no node certificates"),
        nodes => format!(
            "client certificates for {clients}, and node certificates for {}",
            duration(nodes)
        ),
    }
}

/// What the rule for enrolment in `terms` allows, in whole sentences.
pub(crate) fn describe_enrolment(terms: &EnableIssuingCa) -> String {
    let mut lines = vec![describe_rule(terms)];
    for kind in TokenKind::ALL.into_iter().filter(|_| !terms.tokens.is_empty()) {
        let verb = if kind.is_in(&terms.tokens) { "can" } else { "cannot" };
        lines.push(match kind {
            TokenKind::FirstOperators => format!("Two people of the first account {verb} enrol the operators of an account that they create."),
            TokenKind::Machines => format!("Two people {verb} enrol further machines for a service, with one token."),
            TokenKind::Replacements => format!("Two people {verb} bind the name of a colleague who is no approver to a new key."),
            TokenKind::Successors => format!("The last person of a team {verb} enrol a successor, with an operator of the first account."),
        });
    }
    lines.join("\n")
}

fn describe_rule(terms: &EnableIssuingCa) -> String {
    let alone = "one operator alone can enrol a new principal with any role, and so read all data, \
                 unless the access settings name approvers";
    match EnrolmentRule::parse(&terms.enrolment) {
        Some(EnrolmentRule::TwoPerson) if !terms.people.is_empty() => format!(
            "These principals get the mark of a person: {}. Each must belong to another person. From now on, \
             only marked principals approve, and two of them are needed for an enrolment token, a further mark, \
             a new account, an account's new operator, and the mode aws. That is permanent, and covers all \
             accounts: one without two marked people can enrol nobody until the share holders give marks.",
            terms.people.join(", ")
        ),
        Some(EnrolmentRule::TwoPerson) => "An enrolment token needs the approval of a second operator or key \
            administrator, and so does a change to the mode aws; if earlier terms have named people, only marked \
            principals count. A switch to this rule ends all open tokens."
            .to_owned(),
        Some(EnrolmentRule::OnePerson) => format!("WARNING: Under the rule one-person, {alone}."),
        None => format!(
            "WARNING: These terms have no rule for enrolment. Unless the domain has the rule two-person \
             already, {alone}. To prevent that, add --enrolment two-person."
        ),
    }
}

fn lifetime(text: &str) -> Result<u32, String> {
    let seconds = parse_seconds(text)?;
    let is_allowed = LIFETIME_SECONDS.contains(&seconds);
    is_allowed.then_some(seconds).ok_or("write 10s to 398d".to_owned())
}

fn lifetime_or_zero(text: &str) -> Result<u32, String> {
    match parse_seconds(text)? {
        0 => Ok(0),
        _ => lifetime(text),
    }
}
