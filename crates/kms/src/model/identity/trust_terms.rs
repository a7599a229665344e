//! The part of an issuer's terms that says who approves its trusts.

use std::collections::BTreeSet;
use std::fmt;

use conclave_policy::AccountId;
use conclave_proto::{record, v1};
use serde::{Deserialize, Serialize};

use super::text::{check_plain, require};
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::refusal::invalid::Invalid;

const ACCOUNTS_MAX: usize = 64;
/// Stands in a prefix for the name of the role's account.
const ACCOUNT_VARIABLE: &str = "{account}";

/// Who approves a trust, and the policies of its role. A greater rule is stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TrustRule {
    /// One operator of the role's account.
    OnePerson,
    /// Two marked people of the role's account.
    TwoPerson,
    /// k holders of operator shares.
    #[default]
    ShareHolders,
}

impl TrustRule {
    /// All rules, the strictest first.
    pub const ALL: [Self; 3] = [Self::ShareHolders, Self::TwoPerson, Self::OnePerson];

    /// The name in requests and audit entries.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OnePerson => "one-person",
            Self::TwoPerson => "two-person",
            Self::ShareHolders => "share-holders",
        }
    }
}

/// A rule with its limits. Operators sign the JSON, so its fields are fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrustTerms {
    pub(crate) rule: TrustRule,
    pub(crate) accounts: BTreeSet<String>,
    subject_prefix: String,
}

impl TrustTerms {
    /// Checks the terms.
    ///
    /// # Errors
    /// If a part is malformed, or would have no effect.
    pub fn parse(terms: v1::TrustTerms) -> Result<Self, Refusal> {
        let v1::TrustTerms { rule: name, accounts, subject_prefix } = terms;
        let Some(rule) = TrustRule::ALL.into_iter().find(|rule| rule.name() == name) else {
            let all = TrustRule::ALL.map(TrustRule::name).join(", ");
            return Err(
                Invalid::UnknownEnumValue { field: "rule", value: truncated(&name), all }.into()
            );
        };
        let has_limits = !accounts.is_empty() || !subject_prefix.is_empty();
        require(
            rule != TrustRule::ShareHolders || !has_limits,
            "rule",
            &name,
            "no limit binds the share holders",
        )?;
        check_len("accounts", accounts.len(), 0, ACCOUNTS_MAX, "")?;
        for id in &accounts {
            require(AccountId::parse(id).is_some(), "account", id, "write its 12 digits")?;
        }
        if !subject_prefix.is_empty() {
            check_plain("prefix", &subject_prefix)?;
        }
        let is_literal =
            !subject_prefix.replace(ACCOUNT_VARIABLE, "").contains(['*', '?', '{', '}']);
        require(
            is_literal,
            "prefix",
            &subject_prefix,
            "it has no wildcards, and no variable but {account}",
        )?;
        // Otherwise the prefix of the account `pay` would cover the subjects of `payroll`.
        let is_delimited =
            |rest: &str| rest.starts_with(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        let advice = "{account} needs a delimiter after it, such as : or /";
        require(
            subject_prefix.split(ACCOUNT_VARIABLE).skip(1).all(is_delimited),
            "prefix",
            &subject_prefix,
            advice,
        )?;
        Ok(Self { rule, accounts: accounts.into_iter().collect(), subject_prefix })
    }

    /// The inverse of [`Self::parse`].
    pub fn to_message(&self) -> v1::TrustTerms {
        v1::TrustTerms {
            rule: self.rule.name().to_owned(),
            accounts: self.accounts.iter().cloned().collect(),
            subject_prefix: self.subject_prefix.clone(),
        }
    }

    /// What holds for the account `id`, without a trace of the others. The first account has no `name`.
    pub(crate) fn for_account(&self, id: &str, name: Option<&str>) -> Self {
        let is_listed = self.accounts.is_empty() || self.accounts.contains(id);
        if !is_listed || name.is_none() && self.subject_prefix.contains(ACCOUNT_VARIABLE) {
            return Self::default();
        }
        let subject_prefix =
            self.subject_prefix.replace(ACCOUNT_VARIABLE, name.unwrap_or_default());
        Self { rule: self.rule, accounts: [id.to_owned()].into(), subject_prefix }
    }

    /// The rule for a trust of `subject` in that account. A prefix has no `*`, so a wildcard within
    /// its length never passes.
    pub fn rule_for(&self, id: &str, name: Option<&str>, subject: &str) -> TrustRule {
        let own = self.for_account(id, name);
        if subject.starts_with(&own.subject_prefix) { own.rule } else { TrustRule::ShareHolders }
    }

    pub(crate) fn from_stored(stored: record::TrustDelegation) -> Self {
        let rule =
            if stored.is_for_one_person { TrustRule::OnePerson } else { TrustRule::TwoPerson };
        Self {
            rule,
            accounts: stored.accounts.into_iter().collect(),
            subject_prefix: stored.subject_prefix,
        }
    }

    pub(crate) fn to_stored(&self) -> Option<record::TrustDelegation> {
        let v1::TrustTerms { accounts, subject_prefix, .. } = self.to_message();
        let is_for_one_person = self.rule == TrustRule::OnePerson;
        (self.rule != TrustRule::ShareHolders).then_some(record::TrustDelegation {
            is_for_one_person,
            accounts,
            subject_prefix,
        })
    }
}

/// Whole sentences, for the operators who sign and for listings.
impl fmt::Display for TrustTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rule {
            TrustRule::ShareHolders => return write!(f, "The share holders approve every trust."),
            TrustRule::TwoPerson => write!(f, "Two marked people")?,
            TrustRule::OnePerson => write!(f, "One operator")?,
        }
        match self.accounts.is_empty() {
            true => write!(f, " of any account")?,
            false => write!(
                f,
                " of the accounts {}",
                self.to_message().accounts.join(", ").escape_debug()
            )?,
        }
        match self.subject_prefix.as_str() {
            "" => write!(f, " can give the account's roles to any subject.")?,
            prefix => {
                write!(f, " can give the account's roles to subjects that begin with {prefix:?}.")?
            }
        }
        if self.rule == TrustRule::OnePerson {
            write!(
                f,
                " WARNING: An operator who controls such a subject can read all the account's data alone, unless the access settings name approvers."
            )?;
        }
        Ok(())
    }
}
