//! The residency rules in the files of `conclave apply`, and the stored rules that they replace.

use std::collections::{BTreeMap, BTreeSet};

use conclave_client::Client;
use conclave_kms::{
    KeyId, KeyRef,
    residency::{Regions, ResidencyRefusal, Rule, Rules},
};
use conclave_proto::{record, v1};
use serde::Deserialize;

use crate::{
    calls::{all_pages, retry_throttled},
    error::CliError,
    key_arg::parse_key,
};

/// The table `[residency.NAME]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleTable {
    regions: Vec<String>,
    tag: Option<BTreeMap<String, String>>,
    #[serde(default)]
    keys: Vec<String>,
    #[serde(default)]
    except: Vec<String>,
    #[serde(default)]
    keep_out: bool,
}

/// A checked rule of a file, whose keys still have names instead of ids.
pub(super) struct DeclaredRule {
    /// Without `keys` and `except`.
    pub(super) rule: record::ResidencyRule,
    pub(super) keys: Vec<String>,
    pub(super) except: Vec<String>,
}

impl RuleTable {
    pub(super) fn parse(self, name: &str) -> Result<DeclaredRule, String> {
        let Self { regions, tag, mut keys, mut except, keep_out } = self;
        let mut rule = record::ResidencyRule {
            name: name.to_owned(),
            regions,
            keep_out,
            ..Default::default()
        };
        Rule::parse(&rule).map_err(|error| error.to_string())?;
        let invalid = |problem: &str| format!("residency rule {name}: {problem}");
        match tag.map(Vec::from_iter).as_deref() {
            None if except.is_empty() => {}
            None => return Err(invalid("`except` needs a `tag`")),
            Some([tag]) if !tag.0.is_empty() => (rule.tag_key, rule.tag_value) = tag.clone(),
            Some(_) => {
                return Err(invalid("`tag` takes one name and value; write a rule for each tag"));
            }
        }
        Rule::parse(&rule).map_err(|error| error.to_string())?;
        let mut seen = BTreeSet::new();
        for key in keys.iter_mut().chain(&mut except) {
            let Some(full) = parse_key(key).ok().filter(|full| KeyRef::parse(full).is_ok()) else {
                return Err(invalid(&format!("{key:?} is not a key id, ARN or alias")));
            };
            *key = full;
            if !seen.insert(key.clone()) {
                return Err(invalid(&format!("the key {key} is named twice")));
            }
        }
        Ok(DeclaredRule { rule, keys, except })
    }
}

/// The stored rules, and the facts about the domain that a plan needs.
pub(super) struct StoredRules {
    pub(super) rules: Rules,
    pub(super) allowed: Regions,
    /// The ids behind the names in the files. An unknown name is absent.
    pub(super) key_ids: BTreeMap<String, KeyId>,
    pub(super) destroyed: BTreeSet<KeyId>,
}

impl StoredRules {
    pub(super) async fn read<'a>(
        client: &Client,
        declared: impl IntoIterator<Item = &'a DeclaredRule>,
    ) -> Result<Self, CliError> {
        let names = declared.into_iter().flat_map(|rule| rule.keys.iter().chain(&rule.except));
        let keys = names.cloned().collect::<BTreeSet<_>>().into_iter().collect();
        let request = v1::GetResidencyRulesRequest { keys };
        let call = || client.get_residency_rules(request.clone());
        let response = retry_throttled(client, call).await?.value;
        Self::parse(response).ok_or(CliError::Protocol("the residency rules are invalid"))
    }

    fn parse(response: v1::GetResidencyRulesResponse) -> Option<Self> {
        let residency = response.residency?;
        let key_ids =
            response.key_ids.into_iter().map(|(name, id)| Some((name, KeyId::parse(&id)?)));
        let destroyed = response.destroyed_key_ids.iter().map(|id| KeyId::parse(id));
        Some(Self {
            rules: Rules::parse(residency.version, &residency.rules).ok()?,
            allowed: response.allowed_regions.into_iter().collect(),
            key_ids: key_ids.collect::<Option<_>>()?,
            destroyed: destroyed.collect::<Option<_>>()?,
        })
    }
}

/// The existing keys that violate `rules`, in a domain with the `allowed` regions.
pub(super) async fn list_violations(
    client: &Client,
    rules: &Rules,
    allowed: &Regions,
) -> Result<Vec<v1::ResidencyViolation>, CliError> {
    let rules: Vec<_> =
        rules.iter().filter(|rule| !rule.covers(allowed)).map(Rule::to_record).collect();
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    all_pages(client, async |marker| {
        let request = v1::ListResidencyViolationsRequest { rules: rules.clone(), marker };
        let page = client.list_residency_violations(request).await?.value;
        Ok((page.violations, page.next_marker))
    })
    .await
}

/// The error for files that the domain would refuse.
pub(super) fn refused(refusal: ResidencyRefusal) -> CliError {
    CliError::Usage(refusal.to_string())
}
