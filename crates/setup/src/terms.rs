//! The parts of a description with which `operator init` finishes a cluster: the first accounts, and
//! the terms that need the operator shares.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

use conclave_input::time::{DAY_SECS, parse_duration};
use conclave_kms::Request;
use conclave_kms::access::{EnrolmentRule, LIFETIME_SECONDS, PEOPLE_MAX, TokenKind};
use conclave_kms::identity::{IssuerTerms, TrustRule, TrustTerms};
use conclave_proto::{seal, v1};
use serde::Deserialize;

use crate::lifetimes::DefaultLifetimes;
use crate::text::{SetupError, refuse};

/// The checked tables `issuing_ca`, `issuers` and `accounts`.
#[derive(Clone, Debug)]
pub struct Terms {
    /// Without the fingerprint of the certificate. Its people include the operators of `accounts`.
    pub issuing_ca: Option<seal::EnableIssuingCa>,
    /// Sorted by name.
    pub issuers: Vec<Issuer>,
    /// Sorted by name.
    pub accounts: Vec<v1::CreateAccountRequest>,
    defaults: DefaultLifetimes,
    /// Whether the description names the client lifetime.
    has_client_lifetime: bool,
}

/// An issuer of OIDC tokens.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The name, the URL and the audience.
    pub info: v1::IssuerInfo,
    /// Its paths are relative to the description.
    pub keys: IssuerKeys,
    /// `None`: the share holders approve every trust.
    pub trusts: Option<TrustTerms>,
}

/// Where the public keys of an issuer come from.
#[derive(Clone, Debug)]
pub enum IssuerKeys {
    /// A file with a JSON Web Key Set.
    Fixed(PathBuf),
    /// A source without its CAs, and the file that has them.
    Followed(v1::KeySource, PathBuf),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawIssuingCa {
    client_lifetime: Option<String>,
    node_lifetime: Option<String>,
    enrolment: Option<String>,
    #[serde(default)]
    people: BTreeSet<String>,
    #[serde(default)]
    tokens: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawIssuer {
    url: String,
    audience: String,
    keys: Option<PathBuf>,
    keys_url: Option<String>,
    keys_ca: Option<PathBuf>,
    max_key_age: Option<String>,
    trusts: Option<TrustRule>,
    #[serde(default)]
    trust_accounts: Vec<String>,
    #[serde(default)]
    subject_prefix: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawAccount {
    #[serde(default)]
    id: String,
    operators: Vec<String>,
    keys_max: Option<u32>,
}

/// What the terms can refer to.
pub(crate) struct FirstAccount<'a> {
    pub(crate) id: &'a str,
    /// For each principal, whether it is an operator.
    pub(crate) principals: BTreeMap<&'a str, bool>,
}

impl Terms {
    /// Finds the mistakes that a node would find only after the cluster is initialized.
    pub(crate) fn parse(
        ca: Option<RawIssuingCa>,
        issuers: BTreeMap<String, RawIssuer>,
        accounts: BTreeMap<String, RawAccount>,
        first: &FirstAccount<'_>,
    ) -> Result<Self, SetupError> {
        let mut terms = Self {
            issuing_ca: None,
            issuers: Vec::new(),
            accounts: Vec::new(),
            defaults: DefaultLifetimes::LONG,
            has_client_lifetime: ca.as_ref().is_some_and(|raw| raw.client_lifetime.is_some()),
        };
        let mut ids = BTreeSet::from([first.id.to_owned()]);
        for (name, RawAccount { id, operators, keys_max }) in accounts {
            let key = format!("accounts.{name}");
            if !id.is_empty() && !ids.insert(id.clone()) {
                return refuse(format!("{key}: another account has this id"));
            }
            if let Some(taken) =
                first.principals.keys().find(|it| it.starts_with(&format!("{name}.")))
            {
                return refuse(format!(
                    "{key}: the name {taken} would belong to this account, whose operators create its clients"
                ));
            }
            let request =
                v1::CreateAccountRequest { name, id, operators, keys_max, ..Default::default() };
            Request::try_from(request.clone()).map_err(at(&key))?;
            terms.accounts.push(request);
        }
        terms.issuing_ca = ca.map(|raw| raw.parse(first, terms.operators())).transpose()?;
        let has_people = terms.issuing_ca.as_ref().is_some_and(|ca| !ca.people.is_empty());
        for (name, raw) in issuers {
            let key = format!("issuers.{name}");
            if raw.trusts == Some(TrustRule::TwoPerson) && !has_people {
                return refuse(format!(
                    "{key}: the rule two-person needs `people` in [issuing_ca]"
                ));
            }
            if let Some(id) = raw.trust_accounts.iter().find(|id| !ids.contains(*id)) {
                return refuse(format!(
                    "{key}.trust_accounts: no account of the description has the id {id:?}"
                ));
            }
            terms.issuers.push(raw.parse(name, &key)?);
        }
        Ok(terms)
    }

    /// The lifetimes that apply where the description names none.
    pub fn defaults(&self) -> DefaultLifetimes {
        self.defaults
    }

    pub(crate) fn set_defaults(&mut self, defaults: DefaultLifetimes) {
        self.defaults = defaults;
        if let (Some(ca), false) = (&mut self.issuing_ca, self.has_client_lifetime) {
            ca.client_lifetime_seconds = defaults.client_seconds;
        }
    }

    /// The first operators of all further accounts.
    pub fn operators(&self) -> impl Iterator<Item = &String> {
        self.accounts.iter().flat_map(|account| &account.operators)
    }
}

impl RawIssuingCa {
    fn parse<'a>(
        mut self,
        first: &FirstAccount<'_>,
        of_teams: impl Iterator<Item = &'a String>,
    ) -> Result<seal::EnableIssuingCa, SetupError> {
        let Some(rule) =
            self.enrolment.as_deref().map_or(Some(EnrolmentRule::TwoPerson), EnrolmentRule::parse)
        else {
            return refuse("issuing_ca.enrolment: write two-person or one-person");
        };
        if let Some(name) =
            self.people.iter().find(|name| !first.principals.contains_key(name.as_str()))
        {
            return refuse(format!(
                "issuing_ca.people: {name:?} is neither the operator nor in `clients`. The operators of [accounts] get their marks anyway"
            ));
        }
        if !self.people.is_empty() || !self.tokens.is_empty() {
            let has_operator = self.people.iter().any(|name| first.principals[name.as_str()]);
            if self.people.len() < 2 || !has_operator || rule != EnrolmentRule::TwoPerson {
                return refuse(
                    "issuing_ca: `people` and `tokens` need the rule two-person and at least two people, one of them an operator",
                );
            }
            self.people.extend(of_teams.cloned());
        }
        if self.people.len() > PEOPLE_MAX {
            return refuse(format!(
                "issuing_ca.people: with the operators of [accounts], at most {PEOPLE_MAX} people fit; add the others later"
            ));
        }
        let lifetime = |key: &str, text: Option<String>| match parse_seconds(key, text)? {
            Some(seconds) if !LIFETIME_SECONDS.contains(&seconds) => {
                refuse(format!("{key}: write 10s to 398d"))
            }
            seconds => Ok(seconds),
        };
        Ok(seal::EnableIssuingCa {
            certificate_sha256: Vec::new(),
            client_lifetime_seconds: lifetime("issuing_ca.client_lifetime", self.client_lifetime)?
                .unwrap_or(DefaultLifetimes::LONG.client_seconds),
            node_lifetime_seconds: lifetime("issuing_ca.node_lifetime", self.node_lifetime)?
                .unwrap_or(0),
            enrolment: rule.name().to_owned(),
            people: self.people.into_iter().collect(),
            tokens: TokenKind::parse_list(self.tokens).map_err(at("issuing_ca.tokens"))?,
        })
    }
}

impl RawIssuer {
    fn parse(self, name: String, key: &str) -> Result<Issuer, SetupError> {
        IssuerTerms::parse(name.clone(), self.url.clone(), self.audience.clone())
            .map_err(at(key))?;
        let age_seconds = parse_seconds(&format!("{key}.max_key_age"), self.max_key_age)?;
        let keys = match (self.keys, self.keys_url, self.keys_ca) {
            (Some(file), None, None) if age_seconds.is_none() => IssuerKeys::Fixed(file),
            (None, Some(url), Some(ca_file)) => {
                let age_seconds_max = age_seconds.unwrap_or(DAY_SECS);
                IssuerKeys::Followed(
                    v1::KeySource { url, ca_pem: String::new(), age_seconds_max },
                    ca_file,
                )
            }
            _ => {
                return refuse(format!(
                    "{key}: give either `keys`, or `keys_url` and `keys_ca` with an optional `max_key_age`"
                ));
            }
        };
        let rule = self.trusts.unwrap_or_default().name().to_owned();
        let trusts = v1::TrustTerms {
            rule,
            accounts: self.trust_accounts,
            subject_prefix: self.subject_prefix,
        };
        let trusts = TrustTerms::parse(trusts).map_err(at(&format!("{key}.trusts")))?;
        let info =
            v1::IssuerInfo { name, url: self.url, audience: self.audience, ..Default::default() };
        Ok(Issuer { info, keys, trusts: self.trusts.map(|_| trusts) })
    }
}

fn parse_seconds(key: &str, text: Option<String>) -> Result<Option<u32>, SetupError> {
    let duration = text.as_deref().map(parse_duration).transpose().map_err(at(key))?;
    Ok(duration.map(|it| it.as_secs().try_into().unwrap_or(u32::MAX)))
}

fn at<E: Display>(key: &str) -> impl Fn(E) -> SetupError {
    move |error| SetupError(format!("{key}: {error}"))
}
