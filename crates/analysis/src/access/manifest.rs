//! The desired configuration of a domain, and the stored residency rules that it replaces.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use conclave_kms::{
    KeyId,
    access::{Role, Settings},
    key_stores::{ObjectLabel, StoreName},
    residency::{Regions, ResidencyRefusal, Rules},
};
use conclave_pki::RegionName;
use conclave_proto::{record, v1};
use serde::Deserialize;

use super::model::Kinds;

/// Why no caller could apply a desired configuration.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPlan(pub String);

/// The desired configuration: the merged content of all files in a folder.
#[derive(Default)]
pub struct Manifest {
    /// The kinds that have a table in a file. `--prune` deletes objects of these kinds only.
    pub kinds: Kinds,
    pub settings: Option<Arc<Settings>>,
    pub roles: BTreeMap<String, Arc<Role>>,
    /// By role. A role whose table lacks `trusts` keeps those that it has.
    pub trusts: BTreeMap<String, Vec<v1::TrustInfo>>,
    pub principals: BTreeMap<String, PrincipalTable>,
    /// By the identifying alias, with `alias/`.
    pub keys: BTreeMap<String, KeyTable>,
    /// `None` if no file has the table `residency`.
    pub residency: Option<BTreeMap<String, DeclaredRule>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PrincipalTable {
    pub roles: BTreeSet<String>,
    pub tags: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyTable {
    pub spec: Option<String>,
    pub usage: Option<String>,
    /// Somebody knows the material of an imported key, so the files must accept the key explicitly.
    pub imported: bool,
    pub multi_region: bool,
    /// The name of the key store that every use needs.
    pub hsm: Option<String>,
    /// The key's own object in that store: a pair, or a secret for this key alone.
    pub hsm_key: Option<String>,
    /// The other domains that must have a copy.
    pub replicas: BTreeSet<String>,
    /// The id of a key that another domain has replicated to this domain.
    pub replica_of: Option<String>,
    pub description: String,
    pub tags: BTreeMap<String, String>,
    pub rotation_days: Option<i32>,
    /// Without the identifying alias.
    pub aliases: Vec<String>,
    pub policy: Option<PathBuf>,
    /// The content of the file `policy`, which many keys may share.
    #[serde(skip)]
    pub policy_text: Option<Arc<str>>,
}

/// A checked rule of a file, whose keys still have names instead of ids.
pub struct DeclaredRule {
    /// Without `keys` and `except`.
    pub rule: record::ResidencyRule,
    pub keys: Vec<String>,
    pub except: Vec<String>,
}

/// The stored rules, and the facts about the domain that a plan needs.
pub struct StoredRules {
    pub rules: Rules,
    pub allowed: Regions,
    /// The ids behind the names in the files. An unknown name is absent.
    pub key_ids: BTreeMap<String, KeyId>,
    pub destroyed: BTreeSet<KeyId>,
}

impl Manifest {
    /// All aliases of all keys.
    pub fn aliases(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().flat_map(|(alias, key)| [alias].into_iter().chain(&key.aliases))
    }
}

impl KeyTable {
    /// Checks the fields of a key in a store, and completes `hsm_key` to a whole label.
    pub fn parse_store(&mut self) -> Result<(), String> {
        let Some(name) = &self.hsm else {
            return match self.hsm_key {
                Some(_) => Err("`hsm_key` needs `hsm`, the name of the key store".to_owned()),
                None => Ok(()),
            };
        };
        let store = StoreName::parse(name).map_err(|refusal| refusal.to_string())?;
        if self.imported || self.multi_region {
            return Err("a key with `hsm` can be neither imported nor multi-region".to_owned());
        }
        let is_symmetric = self.spec.as_deref().is_none_or(|spec| spec == "SYMMETRIC_DEFAULT");
        match &mut self.hsm_key {
            Some(object) => {
                let label = ObjectLabel::parse_in(&store, object);
                *object = label.map_err(|refusal| refusal.to_string())?.to_string();
            }
            None if is_symmetric => {}
            None => {
                return Err("this `spec` needs `hsm_key`, the name of a pair in the store".into());
            }
        }
        Ok(())
    }

    /// Checks the fields of a multi-region key, and reduces `replica_of` to a key id.
    pub fn parse_copies(&mut self) -> Result<(), String> {
        for name in &self.replicas {
            if name.parse::<RegionName>().is_err() {
                return Err(format!("{name:?} in `replicas` is not the name of a domain"));
            }
        }
        let Some(given) = &self.replica_of else {
            return match self.multi_region || self.replicas.is_empty() {
                true => Ok(()),
                false => Err("`replicas` needs `multi_region = true`".to_owned()),
            };
        };
        if !self.replicas.is_empty() || self.rotation_days.is_some() {
            return Err("the files of the primary have `replicas` and `rotation_days`; remove them from a table with `replica_of`".to_owned());
        }
        let id = given.split_once(":key/").map_or(given.as_str(), |(_, id)| id);
        let id = KeyId::parse(id).filter(|_| id.starts_with("mrk-")).ok_or_else(|| {
            format!(
                "`replica_of` needs the id (mrk-…) or the ARN of a multi-region key, not {given:?}"
            )
        })?;
        (self.replica_of, self.multi_region) = (Some(id.to_string()), true);
        Ok(())
    }
}

impl StoredRules {
    pub fn parse(response: v1::GetResidencyRulesResponse) -> Option<Self> {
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

/// The error for files that the domain would refuse.
pub(super) fn refused(refusal: ResidencyRefusal) -> InvalidPlan {
    InvalidPlan(refusal.to_string())
}
