//! The values of the condition keys.
//!
//! All values of the request come from the request's audit entry. A policy can therefore depend
//! only on facts that an auditor sees too.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::net::SocketAddr;

use conclave_audit::parameters::{KEY_VERSION, REPLICA_REGION, ROLES};
use conclave_audit::subject::session_role;
use conclave_policy::{ConditionKey, Context, without_role_path};
use conclave_proto::audit::{Entry, Pair};

use super::settings::Settings;
use crate::model::action::{Action, RE_ENCRYPT_TO};
use crate::model::key_ref::DomainInfo;

/// The name of [`Facts::member_region`] among the recorded values of a check.
pub const MEMBER_REGION: &str = "(region of the member)";

/// The facts for one check of a request.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The domain that decides, with the account of the caller.
    pub domain: &'a DomainInfo,
    /// The request, with the action and the resource of each check.
    pub entry: &'a Entry,
    /// The region in the member record of the deciding node, if the entry has another region.
    pub member_region: Option<&'a str>,
    /// The action of the check, such as `kms:ReEncryptFrom`.
    pub action: &'a str,
    /// The tags of the caller.
    pub principal_tags: &'a [(String, String)],
    /// `None` if the resource is not an existing key.
    pub key: Option<KeyFacts<'a>>,
    /// For the schedules.
    pub settings: &'a Settings,
    /// The number of valid approvals.
    pub approvals: u32,
    /// `None` without a second factor.
    pub mfa_age_seconds: Option<u64>,
}

/// The properties of a key, with the names of the AWS API.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names are standard")]
pub struct KeyFacts<'a> {
    pub account: &'a str,
    pub spec: &'a str,
    pub usage: &'a str,
    pub origin: &'a str,
    pub multi_region: bool,
    pub is_replica: bool,
    pub tags: &'a [(String, String)],
    pub aliases: &'a [String],
    /// Whole days since the creation.
    pub age_days: u64,
    /// Whole days since the last use. `None` if the key was never used.
    pub days_since_use: Option<u64>,
}

type Pairs<'a> = Vec<(&'a str, &'a str)>;

impl<'a> Facts<'a> {
    /// Resolves the given condition keys.
    pub fn context(&self, keys: &BTreeSet<&ConditionKey>) -> Context {
        let mut context = Context::default();
        for key in keys.iter().filter(|key| key.applies_to(self.action)) {
            context.insert((*key).clone(), self.values(key));
        }
        if let Some(region) = self.member_region {
            context.insert_alternative(ConditionKey::NodeRegion, region.to_owned());
        }
        for key in [ConditionKey::GranteePrincipal, ConditionKey::RetiringPrincipal] {
            let [given] = context.get(&key) else { continue };
            let (given, arn) = (given.clone(), without_role_path(given).into_owned());
            // Otherwise an Allow for role/app-* would cover role/app-x/admin, the role admin.
            if arn != given {
                context.insert(key.clone(), vec![arn]);
                context.insert_alternative(key, given);
            }
        }
        // These keys end in a name, and match all names that differ only in case.
        let families: [fn(String) -> ConditionKey; 4] = [
            ConditionKey::PrincipalTag,
            ConditionKey::ResourceTag,
            ConditionKey::RequestTag,
            ConditionKey::EncryptionContext,
        ];
        for key_of in families {
            let family = key_of(String::new());
            if !keys.iter().any(|key| discriminant(*key) == discriminant(&family)) {
                continue;
            }
            for (name, value) in self.pairs(&family) {
                let key = key_of(name.to_lowercase());
                if keys.contains(&key) && key.applies_to(self.action) {
                    let values = [context.get(&key), &[value.to_owned()]].concat();
                    context.insert(key, values);
                }
            }
        }
        context
    }

    /// The encryption context for the check's key, sorted by name.
    pub fn encryption_context(&self) -> Vec<(String, String)> {
        sorted(self.context_pairs())
    }

    /// The parameters whose names begin with `prefix`, without the prefix and sorted by name.
    pub fn parameters(&self, prefix: &str) -> Vec<(String, String)> {
        sorted(with_prefix(&self.entry.parameters, prefix))
    }

    /// The items of a parameter that is a list.
    pub fn list(&self, name: &str) -> Vec<String> {
        let items = self.parameter(name).unwrap_or_default().split_terminator(',');
        items.map(str::to_owned).collect()
    }

    /// Whether the request would exempt a key with these `tags`, or its new replica, from the
    /// deletion protection.
    pub(crate) fn exempts_key(&self, tags: &[(String, String)]) -> bool {
        let Some(exception) = self.settings.protection_exception() else { return false };
        let present: Pairs<'_> =
            tags.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        exception.is_gained(self.action, &present, &with_prefix(&self.entry.parameters, "Tag."))
    }

    fn values(&self, key: &ConditionKey) -> Vec<String> {
        let names = |pairs: Pairs<'_>| pairs.iter().map(|(name, _)| (*name).to_owned()).collect();
        match key {
            ConditionKey::TagKeys => names(with_prefix(&self.entry.parameters, "Tag.")),
            ConditionKey::EncryptionContextKeys => names(self.context_pairs()),
            ConditionKey::ResourceAliases => {
                self.key.map_or(Vec::new(), |key| key.aliases.to_vec())
            }
            ConditionKey::GrantOperations => self.list("Operations"),
            ConditionKey::GrantConstraintType => {
                ["EncryptionContextEquals", "EncryptionContextSubset"]
                    .into_iter()
                    .filter(|kind| !with_prefix(&self.entry.parameters, kind).is_empty())
                    .map(str::to_owned)
                    .collect()
            }
            ConditionKey::Roles => self.list(ROLES),
            ConditionKey::Schedules => self.settings.open_schedules(self.entry.time_ms),
            single => self.value(single).into_iter().collect(),
        }
    }

    fn value(&self, key: &ConditionKey) -> Option<String> {
        use ConditionKey as K;
        let (entry, domain) = (self.entry, self.domain);
        let parameter = |name| self.parameter(name).map(str::to_owned);
        // CreateKey has the properties of the new key as parameters.
        let property =
            |of_key: Option<&str>, name| of_key.map(str::to_owned).or_else(|| parameter(name));
        let is_multi_region =
            || self.key.map_or(self.parameter("MultiRegion").is_some(), |key| key.multi_region);
        Some(match key {
            K::CurrentTime | K::EpochTime => (entry.time_ms / 1000).to_string(),
            K::SourceIp => source_ip(&entry.source_address)?,
            K::SecureTransport => true.to_string(),
            K::RequestedRegion => domain.name.clone(),
            K::NodeRegion => entry.region.clone(),
            K::PrincipalArn => match session_role(entry) {
                Some(role) => domain.role_arn(role),
                None => domain.principal_arn(&entry.principal),
            },
            K::PrincipalAccount | K::CallerAccount => domain.account.clone(),
            K::ResourceAccount => self.key.map_or(&*domain.account, |key| key.account).to_owned(),
            K::PrincipalType => session_role(entry).map_or("User", |_| "AssumedRole").to_owned(),
            // A pattern for the names of principals must not match a subject.
            K::Username => session_role(entry).is_none().then(|| entry.principal.clone())?,
            K::Approvals => self.approvals.to_string(),
            K::MultiFactorAuthPresent => self.mfa_age_seconds.is_some().to_string(),
            K::MultiFactorAuthAge => self.mfa_age_seconds?.to_string(),
            K::MfaAge => self.mfa_age_seconds.unwrap_or(u32::MAX.into()).to_string(),
            K::KeySpec => property(self.key.map(|key| key.spec), "KeySpec")?,
            K::KeyUsage => property(self.key.map(|key| key.usage), "KeyUsage")?,
            K::KeyOrigin => property(self.key.map(|key| key.origin), "Origin")?,
            K::MultiRegion => is_multi_region().to_string(),
            K::MultiRegionKeyType if self.key.is_some_and(|key| key.is_replica) => {
                "REPLICA".to_owned()
            }
            K::MultiRegionKeyType => is_multi_region().then(|| "PRIMARY".to_owned())?,
            K::DaysSinceLastUse => self.key?.days_since_use?.to_string(),
            K::DaysUnusedBeforeExemption => {
                self.key.filter(|key| self.exempts_key(key.tags))?.days_since_use?.to_string()
            }
            K::TrailingDaysWithoutKeyUsage => {
                self.key?.days_since_use.unwrap_or(self.key?.age_days).to_string()
            }
            K::RequestAlias => {
                let (_, name) = self.parameter_of_key("KeyId")?.split_once(":alias/")?;
                format!("alias/{name}")
            }
            K::ReEncryptOnSameKey => {
                matches!(&entry.checks[..], [from, to] if from.resource == to.resource).to_string()
            }
            K::EncryptionAlgorithm => self
                .parameter_of_key("EncryptionAlgorithm")
                .unwrap_or("SYMMETRIC_DEFAULT")
                .to_owned(),
            // Nothing re-encrypts a stored key, so a retired version must still open it. Its entry
            // gets the version only after the decision, and a replay must not see it either.
            K::KeyVersion if entry.action == Action::GetStoredKey.name() => return None,
            K::KeyVersion => self.parameter_of_key(KEY_VERSION)?.to_owned(),
            // Each limit has a count of its own.
            K::UsesInHour => return None,
            K::SigningAlgorithm => parameter("SigningAlgorithm")?,
            K::MessageType => parameter("MessageType")?,
            K::MacAlgorithm => parameter("MacAlgorithm")?,
            K::KeyAgreementAlgorithm => parameter("KeyAgreementAlgorithm")?,
            K::DataKeyPairSpec => parameter("KeyPairSpec")?,
            K::GranteePrincipal => domain.identity_arn(self.parameter("GranteePrincipal")?),
            K::RetiringPrincipal => domain.identity_arn(self.parameter("RetiringPrincipal")?),
            K::GrantIsForAwsResource => false.to_string(),
            K::BypassPolicyLockoutSafetyCheck => {
                self.parameter("BypassPolicyLockoutSafetyCheck").is_some().to_string()
            }
            K::RotationPeriodInDays => parameter("RotationPeriodInDays")?,
            K::ScheduleKeyDeletionPendingWindowInDays => parameter("PendingWindowInDays")?,
            K::ExpirationModel => parameter("ExpirationModel")?,
            K::ValidTo => (self.parameter("ValidTo")?.parse::<u64>().ok()? / 1000).to_string(),
            K::WrappingAlgorithm => parameter("WrappingAlgorithm")?,
            K::WrappingKeySpec => parameter("WrappingKeySpec")?,
            K::ReplicaRegion => parameter(REPLICA_REGION)?,
            K::PrimaryRegion => parameter("PrimaryRegion")?,
            K::XksPrincipalArn => parameter("XksPrincipalArn")?,
            K::XksViaService => parameter("XksViaService")?,
            K::XksKeyArn => parameter("XksKeyArn")?,
            K::XksOperation => parameter("XksOperation")?,
            K::XksSourceVpc => parameter("XksSourceVpc")?,
            K::XksSourceVpce => parameter("XksSourceVpce")?,
            // `values` and `context` resolve these keys.
            K::TagKeys
            | K::EncryptionContextKeys
            | K::ResourceAliases
            | K::GrantOperations
            | K::GrantConstraintType
            | K::Roles
            | K::Schedules
            | K::PrincipalTag(_)
            | K::ResourceTag(_)
            | K::RequestTag(_)
            | K::EncryptionContext(_) => return None,
        })
    }

    fn pairs(&self, family: &ConditionKey) -> Pairs<'a> {
        let borrowed = |pairs: &'a [(String, String)]| {
            pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
        };
        match family {
            ConditionKey::PrincipalTag(_) => borrowed(self.principal_tags),
            ConditionKey::ResourceTag(_) => borrowed(self.key.map_or(&[], |key| key.tags)),
            // UntagResource has the names of tags, but no values.
            ConditionKey::RequestTag(_) if self.entry.action != Action::UntagResource.name() => {
                with_prefix(&self.entry.parameters, "Tag.")
            }
            ConditionKey::EncryptionContext(_) => self.context_pairs(),
            _ => Vec::new(),
        }
    }

    fn context_pairs(&self) -> Pairs<'a> {
        match self.action {
            RE_ENCRYPT_TO => with_prefix(&self.entry.parameters, "DestinationEncryptionContext."),
            "kms:CreateGrant" => ["EncryptionContextEquals.", "EncryptionContextSubset."]
                .map(|constraint| with_prefix(&self.entry.parameters, constraint))
                .concat(),
            _ => with_prefix(&self.entry.encryption_context, ""),
        }
    }

    fn parameter(&self, name: &str) -> Option<&'a str> {
        self.entry.parameters.iter().find(|pair| pair.name == name).map(|pair| pair.value.as_str())
    }

    /// A parameter that ReEncrypt has twice, for the source and for the destination.
    fn parameter_of_key(&self, name: &str) -> Option<&'a str> {
        match self.action {
            "kms:ReEncryptFrom" => self.parameter(&format!("Source{name}")),
            RE_ENCRYPT_TO => self.parameter(&format!("Destination{name}")),
            _ => self.parameter(name),
        }
    }
}

fn with_prefix<'a>(pairs: &'a [Pair], prefix: &str) -> Pairs<'a> {
    let stripped = |pair: &'a Pair| Some((pair.name.strip_prefix(prefix)?, pair.value.as_str()));
    pairs.iter().filter_map(stripped).collect()
}

fn sorted(mut pairs: Pairs<'_>) -> Vec<(String, String)> {
    pairs.sort_unstable();
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The address in `host:port`. A dual-stack socket shows IPv4 clients as IPv4-mapped addresses.
fn source_ip(address: &str) -> Option<String> {
    Some(address.parse::<SocketAddr>().ok()?.ip().to_canonical().to_string())
}
