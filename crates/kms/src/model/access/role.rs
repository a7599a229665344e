//! Roles: named sets of identity policies. Principals hold roles, and trusted subjects take a role.

use conclave_policy::{IdentityPolicy, Policy, PolicyKind};
use conclave_proto::{record, v1};

use crate::model::principal::check_name;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_len;

const POLICIES_MAX: usize = 10;
/// The limit on all policies of a role together, so the role fits into a record.
const POLICIES_BYTES_MAX: usize = 32 << 10;
const DESCRIPTION_BYTES_MAX: usize = 1000;

/// A role with parsed policies.
#[derive(Debug)]
pub struct Role {
    info: v1::RoleInfo,
    /// In the order of `info.policies`.
    policies: Vec<Policy>,
}

impl Role {
    /// Parses the policies of a role.
    ///
    /// # Errors
    /// [`Refusal`] for an invalid name or policy, or a role beyond the limits.
    pub fn parse(info: v1::RoleInfo) -> Result<Self, Refusal> {
        check_name("role", &info.name)?;
        check_len("description", info.description.len(), 0, DESCRIPTION_BYTES_MAX, "")?;
        check_len("policies", info.policies.len(), 0, POLICIES_MAX, "")?;
        let bytes = info.policies.values().map(String::len).sum();
        check_len("policies", bytes, 0, POLICIES_BYTES_MAX, " bytes together; split the role")?;
        let mut policies = Vec::new();
        for (name, text) in &info.policies {
            check_name("policy", name)?;
            policies.push(Policy::parse(text, PolicyKind::Identity)?);
        }
        Policy::check_limit_count(&policies)?;
        Ok(Self { info, policies })
    }

    /// The name, the description and the texts of the policies.
    pub fn info(&self) -> &v1::RoleInfo {
        &self.info
    }

    /// The policies, for evaluation.
    pub fn identity_policies(&self) -> impl Iterator<Item = IdentityPolicy<'_>> {
        let named = self.info.policies.keys().zip(&self.policies);
        named.map(|(name, policy)| IdentityPolicy {
            role: &self.info.name,
            name,
            policy,
            is_built_in: self.info.built_in,
        })
    }

    pub(crate) fn from_stored(stored: record::Role) -> Result<Self, Refusal> {
        let policies = stored.policies.into_iter().map(|it| (it.key, it.value)).collect();
        let record::Role { name, description, .. } = stored;
        Self::parse(v1::RoleInfo { name, description, policies, ..Default::default() })
    }

    pub(crate) fn to_stored(&self) -> record::Role {
        let v1::RoleInfo { name, description, policies, .. } = self.info.clone();
        let policies =
            policies.into_iter().map(|(key, value)| record::Tag { key, value }).collect();
        record::Role { name, description, policies, ..Default::default() }
    }
}
