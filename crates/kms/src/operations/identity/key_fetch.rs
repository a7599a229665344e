//! UpdateIssuerKeys and ConfirmIssuerKeys, with which the leader commits a fetched key set.
//!
//! A fetch can be slow, and its node can lose the lead. So the result counts only if no operator
//! and no other fetch has changed the following since the fetch began.

use std::sync::Arc;
use std::time::Duration;

use conclave_audit::parameters::KEYS_URL;
use serde_json::Value;
use url::Url;

use super::common::{describe_issuer, put_issuer, random_id};
use crate::engine::context::RequestContext;
use crate::engine::request::{Request, RequestKind};
use crate::model::identity::issuer::Issuer;
use crate::model::identity::key_set::{Jwk, KeySet};
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

/// An unchanged set is committed again after this part of the maximum age. A new leader thus knows
/// the age closely enough, and the audit log gets ten entries in that time instead of one a fetch.
const CONFIRMATIONS_PER_AGE: u32 = 10;

/// A fetch that is about to begin.
#[derive(Debug, Clone)]
pub struct KeyFetch {
    /// The address of the key set.
    pub url: Url,
    /// The only CAs that may vouch for its server.
    pub ca_pem: String,
    /// Changes when operators set the terms or drop the keys, which calls for a fetch at once.
    pub following_id: u64,
    /// The recorded age of the keys is renewed by the first fetch after this time.
    pub confirm_after: Duration,
    issuer: String,
    commits: u64,
    began_ms: u64,
}

/// What a fetched document means for the records.
#[derive(Debug)]
pub struct FetchVerdict {
    /// The change to commit, if any.
    pub request: Option<Request>,
    /// Why the document is unusable, so that the fetch counts as failed.
    pub problem: Option<String>,
    /// A sentence about each key that was left out of a usable set.
    pub skipped: Vec<String>,
}

impl KeyFetch {
    /// The next fetch for the issuer `name`, or `None` if it is not followed.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn plan(ctx: &mut RequestContext<'_>, name: &str) -> Result<Option<Self>, DecideError> {
        let began_ms = ctx.now_ms;
        let issuer = TxnBuilder::new(ctx).reads.issuer(name)?.filter(|it| it.is_followed());
        let following = issuer.as_ref().and_then(|issuer| issuer.following.as_ref());
        Ok(following.and_then(|following| {
            let age_max = Duration::from_secs(following.age_seconds_max.into());
            Some(Self {
                url: following.url.parse().ok()?,
                ca_pem: following.ca_pem.clone(),
                following_id: following.id,
                confirm_after: age_max / CONFIRMATIONS_PER_AGE,
                issuer: name.to_owned(),
                commits: following.commits,
                began_ms,
            })
        }))
    }

    /// Compares the fetched `document` with the node's records. `None` if the fetch is outdated.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn judge(
        &self,
        ctx: &mut RequestContext<'_>,
        document: &FetchedKeys,
    ) -> Result<Option<FetchVerdict>, DecideError> {
        let Some(issuer) = self.find_unchanged(&mut TxnBuilder::new(ctx))? else { return Ok(None) };
        let known: Vec<Jwk> = issuer.keys.iter().map(|key| key.jwk.clone()).collect();
        let mut verdict = FetchVerdict { request: None, problem: None, skipped: Vec::new() };
        let keys = match document {
            FetchedKeys::Usable(set) => {
                verdict.skipped.clone_from(&set.skipped);
                set.keys.clone()
            }
            FetchedKeys::Unusable { problem, listed_kids } => {
                verdict.problem = Some(problem.clone());
                let stays =
                    |key: &&Jwk| listed_kids.as_ref().is_none_or(|kids| kids.contains(&key.kid));
                known.iter().filter(stays).cloned().collect()
            }
        };
        let renews_age = verdict.problem.is_none();
        let fetched_ms = issuer.following.as_ref().map_or(0, |following| following.fetched_ms);
        let age = Duration::from_millis(self.began_ms.saturating_sub(fetched_ms));
        let is_change = keys != known;
        if is_change || (renews_age && age >= self.confirm_after) {
            let operation = CommitKeys { fetch: self.clone(), keys, is_change, renews_age };
            verdict.request = Some(Request::internal(RequestKind::Scheduled(Box::new(operation))));
        }
        Ok(Some(verdict))
    }

    fn find_unchanged(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<Arc<Issuer>>, DecideError> {
        Ok(txn.reads.issuer(&self.issuer)?.filter(|issuer| {
            issuer.following.as_ref().is_some_and(|now| {
                !now.stopped && now.id == self.following_id && now.commits == self.commits
            })
        }))
    }
}

/// The document that the issuer's server has sent.
#[derive(Debug)]
pub enum FetchedKeys {
    /// It has at least one key for signatures.
    Usable(KeySet),
    /// It adds no key, and does not renew the age of the others.
    Unusable {
        /// For the operators.
        problem: String,
        /// The ids in its list of keys, if it has a list. An issuer may withdraw its only key
        /// before it has another, so the keys outside the list depart.
        listed_kids: Option<Vec<String>>,
    },
}

impl FetchedKeys {
    /// Parses the body of a response.
    pub fn parse(body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let problem = match KeySet::parse(&text) {
            Ok(set) => return Self::Usable(set),
            Err(refusal) => refusal.to_string(),
        };
        let document: Value = serde_json::from_str(&text).unwrap_or_default();
        let kid = |key: &Value| key["kid"].as_str().unwrap_or_default().to_owned();
        let listed_kids = document["keys"].as_array().map(|keys| keys.iter().map(kid).collect());
        Self::Unusable { problem, listed_kids }
    }
}

#[derive(Debug)]
struct CommitKeys {
    fetch: KeyFetch,
    keys: Vec<Jwk>,
    is_change: bool,
    renews_age: bool,
}

impl Operation for CommitKeys {
    fn action(&self) -> Action {
        if self.is_change { Action::UpdateIssuerKeys } else { Action::ConfirmIssuerKeys }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        /// Keeps 16 ids within one parameter.
        const KID_CHARS_MAX: usize = 100;
        describe_issuer(audit, &self.fetch.issuer);
        if self.is_change {
            let kids = self.keys.iter().map(|key| format!("{:.KID_CHARS_MAX$}", key.kid));
            let thumbprints: Vec<_> = self.keys.iter().map(Jwk::thumbprint).collect();
            audit.put(KEYS_URL, self.fetch.url.as_str());
            audit.put("Kids", &kids.collect::<Vec<_>>().join(","));
            audit.put("Thumbprints", &thumbprints.join(","));
        }
    }
}

impl ReadOperation for CommitKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let Some(issuer) = self.fetch.find_unchanged(txn)? else {
            return Err(IdentityRefusal::OutdatedFetch { name: self.fetch.issuer.clone() }.into());
        };
        // `changed_ms` stays, so a rotation voids no approval that the operators are collecting.
        let mut issuer = issuer.duplicate();
        issuer.adopt_keys(&self.keys, || random_id(txn));
        if let Some(following) = &mut issuer.following {
            following.commits += 1;
            if self.renews_age {
                following.fetched_ms = self.fetch.began_ms;
            }
        }
        put_issuer(txn, &issuer);
        Ok(Response::Done)
    }
}
