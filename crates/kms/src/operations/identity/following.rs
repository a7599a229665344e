//! The operators' changes of a following: k operators start it, and one can stop it or end the
//! issuer's sessions.

use conclave_audit::parameters::KEYS_URL;
use conclave_proto::record;

use super::common::{describe_issuer, find_issuer, put_issuer, random_id};
use crate::model::identity::issuer::Issuer;
use crate::model::identity::key_source::{KeySource, ca_fingerprints};
use crate::model::identity::text::check_issuer_name;
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

pub(super) fn describe_source(audit: &mut AuditFields<'_>, source: &KeySource) {
    audit.put(KEYS_URL, &source.url);
    audit.put("CaFingerprints", &ca_fingerprints(&source.ca_pem).join(","));
    audit.put("KeyAgeSecondsMax", &source.age_seconds_max.to_string());
}

/// Sets the approved terms. The present keys serve until the first fetch, so no login fails.
pub(super) fn start_following(txn: &mut TxnBuilder<'_>, issuer: &mut Issuer, source: &KeySource) {
    let KeySource { url, ca_pem, age_seconds_max } = source.clone();
    // Fixed keys had no limit so far, and count as fetched now.
    let fetched_ms = if issuer.keys.is_empty() { 0 } else { txn.now_ms };
    let old = issuer.following.take();
    let old = old.unwrap_or(record::Following { fetched_ms, ..Default::default() });
    let id = random_id(txn);
    issuer.following =
        Some(record::Following { url, ca_pem, age_seconds_max, id, stopped: false, ..old });
}

#[derive(Debug)]
pub(crate) struct UnfollowIssuer {
    name: String,
}

impl UnfollowIssuer {
    pub(crate) fn parse(request: v1::UnfollowIssuerRequest) -> Result<Self, Refusal> {
        check_issuer_name(&request.name)?;
        Ok(Self { name: request.name })
    }
}

impl Operation for UnfollowIssuer {
    fn action(&self) -> Action {
        Action::UnfollowIssuer
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_issuer(audit, &self.name);
    }
}

impl WriteOperation for UnfollowIssuer {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::FollowedIssuers)?;
        let mut issuer = find_issuer(txn, &self.name)?.duplicate();
        let Some(following) = &mut issuer.following else {
            return Err(IdentityRefusal::NotFollowed { name: self.name.clone() }.into());
        };
        // The maximum age stays, because one operator must not make a fetched key permanent.
        following.stopped = true;
        issuer.changed_ms = issuer.changed_ms.max(txn.now_ms);
        put_issuer(txn, &issuer);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UnfollowIssuer(v1::UnfollowIssuerResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct EndIssuerSessions {
    name: String,
}

impl EndIssuerSessions {
    pub(crate) fn parse(request: v1::EndIssuerSessionsRequest) -> Result<Self, Refusal> {
        check_issuer_name(&request.name)?;
        Ok(Self { name: request.name })
    }
}

impl Operation for EndIssuerSessions {
    fn action(&self) -> Action {
        Action::EndIssuerSessions
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_issuer(audit, &self.name);
    }
}

impl WriteOperation for EndIssuerSessions {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::FollowedIssuers)?;
        let mut issuer = find_issuer(txn, &self.name)?.duplicate();
        match &mut issuer.following {
            // The holder of a fetched key would log in again, so only a later fetch counts.
            Some(following) => {
                issuer.keys.clear();
                following.departed.clear();
                following.id = random_id(txn);
            }
            None => {
                for key in &mut issuer.keys {
                    key.id = random_id(txn);
                }
            }
        }
        put_issuer(txn, &issuer);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::EndIssuerSessions(v1::EndIssuerSessionsResponse {})
    }
}
