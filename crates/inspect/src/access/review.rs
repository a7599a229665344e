//! Reviews the policies in the cluster, with the caller's own rights. A policy that came through the
//! API has seen no warning.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::collections::BTreeSet;

use conclave_analysis::access::{Kinds, Manifest, Model};
use conclave_analysis::account::CallerAccount;
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_kms::{Action, access::deny_meaning, any_environment};
use conclave_policy::{ConditionKey, Environment, Policy, PolicyKind, Warning};
use conclave_proto::v1::{GetKeyPolicyRequest, StatusRequest};
use futures::{StreamExt, stream};

use super::load::{load, name_further_accounts};
use crate::{
    calls::{ACCESS_DENIED, NOT_FOUND, except, retry_throttled},
    error::InspectError,
    key_pages::{KeyPages, ListedPolicy},
};

/// The keys of a review with a limit.
const KEYS_MAX: usize = 1000;
/// Concurrent reads share a commit of their audit entries.
const CONCURRENT_READS: usize = 8;

/// The result of a review.
#[derive(Default)]
pub struct Review {
    pub policies: Vec<ReviewedPolicy>,
    /// The policies that were not read, each time with the reason.
    pub gaps: Vec<String>,
    /// The review covers no other account.
    pub account: CallerAccount,
    /// The principals, the roles and the settings that the review has read.
    pub model: Option<Model>,
}

/// A policy with warnings.
pub struct ReviewedPolicy {
    /// The ARN of a key, or `role NAME, policy NAME`.
    pub place: String,
    pub kind: PolicyKind,
    pub warnings: Vec<Warning>,
}

/// Reviews the policies of all roles, and of the keys. `has_limit` ends the review after 1,000 keys.
pub async fn review(client: &Client, has_limit: bool) -> Result<Review, InspectError> {
    let mut model = load(client, Kinds::default(), &Manifest::default()).await?;
    name_further_accounts(client, &mut model).await?;
    let mut review = Review { account: model.account.clone(), ..Review::default() };
    let environment = model.environment();
    if !model.known.roles {
        review.gaps.push("the policies of roles, which need conclave:ListRoles".to_owned());
    }
    for owner in model.roles.values().flat_map(|role| role.identity_policies()) {
        let place = format!("role {}, policy {}", owner.role, owner.name);
        review.add(place, owner.policy, &environment);
    }
    review.add_keys(client, &model, has_limit).await?;
    Ok(Review { model: Some(model), ..review })
}

impl Review {
    fn add(&mut self, place: String, policy: &Policy, environment: &Environment) {
        let warnings = policy.warnings(environment);
        if !warnings.is_empty() {
            self.policies.push(ReviewedPolicy { place, kind: policy.kind, warnings });
        }
    }

    async fn add_keys(
        &mut self,
        client: &Client,
        model: &Model,
        has_limit: bool,
    ) -> Result<(), InspectError> {
        const NO_RIGHT: &str = "the key policies, which need kms:ListKeys and kms:GetKeyPolicy";
        // A call that is certain to be denied would only put a denial into the audit log.
        if model.denial_of_caller("kms:ListKeys", "*").is_some() {
            self.gaps.push(NO_RIGHT.to_owned());
            return Ok(());
        }
        let mut environment = model.environment();
        let mut unreadable = 0_u64;
        let keys_max = if has_limit { KEYS_MAX } else { usize::MAX };
        let mut pages = KeyPages::new(&[Action::GetKeyPolicy], keys_max);
        while pages.has_more() {
            let Some(page) = except(ACCESS_DENIED, pages.read_next(client).await)? else {
                self.gaps.push(NO_RIGHT.to_owned());
                break;
            };
            let Some(page) = page else {
                self.gaps.push(format!("the key policies after the first {KEYS_MAX} keys"));
                break;
            };
            if !page.details.is_empty() {
                let policies = ListedPolicy::parse_all(page.policies)?;
                for (key, details) in page.keys.into_iter().zip(&page.details) {
                    environment.key_arn = Some(key.key_arn.clone());
                    match ListedPolicy::find(&policies, details)? {
                        Some(listed) => self.add(key.key_arn, &listed.policy, &environment),
                        None => unreadable += 1,
                    }
                }
                continue;
            }
            let mut arns: Vec<_> = page.keys.into_iter().map(|key| key.key_arn).collect();
            let listed = arns.len();
            arns.retain(|arn| model.denial_of_caller("kms:GetKeyPolicy", arn).is_none());
            unreadable += (listed - arns.len()) as u64;
            let reads = arns.into_iter().map(|arn| async move { (read(client, &arn).await, arn) });
            let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
            while let Some((result, arn)) = reads.next().await {
                match except(ACCESS_DENIED, except(NOT_FOUND, result))? {
                    Some(Some(policy)) => {
                        environment.key_arn = Some(arn.clone());
                        self.add(arn, &policy, &environment);
                    }
                    Some(None) => {} // The key was destroyed meanwhile.
                    None => unreadable += 1,
                }
            }
        }
        if unreadable > 0 {
            self.gaps
                .push(format!("{unreadable} of the key policies, which need kms:GetKeyPolicy"));
        }
        Ok(())
    }
}

async fn read(client: &Client, arn: &str) -> Result<Policy, InspectError> {
    let request = GetKeyPolicyRequest { key_id: arn.to_owned(), ..Default::default() };
    let reply = retry_throttled(client, || client.get_key_policy(request.clone())).await?;
    Policy::parse(&reply.value.policy, PolicyKind::Key)
        .map_err(|_| InspectError::Protocol("a key policy is invalid"))
}

/// Reads only the facts that matter for the policies, because most reads are audited.
pub async fn read_environment(
    client: &Client,
    policies: &[(String, Policy)],
) -> Result<Environment, InspectError> {
    let any = |test: fn(&Policy) -> bool| policies.iter().any(|(_, policy)| test(policy));
    let mut environment = match any(Policy::names_objects) {
        true => load(client, Kinds::default(), &Manifest::default()).await?.environment(),
        false => any_environment(now_ms()),
    };
    let reads_nodes = any(|policy| policy.reads(&ConditionKey::NodeRegion));
    if reads_nodes
        || any(|policy| policy.depends_on_meaning() || policy.reads(&ConditionKey::RequestedRegion))
    {
        let request = StatusRequest { local_only: !reads_nodes };
        let status = client.only_open().status(request).await?.value;
        environment.meaning = deny_meaning(status.feature_level);
        environment.region = Some(status.domain);
        if reads_nodes {
            let regions: BTreeSet<_> = status.nodes.into_iter().map(|node| node.region).collect();
            environment.values.insert(ConditionKey::NodeRegion, Vec::from_iter(regions));
        }
    }
    Ok(environment)
}
