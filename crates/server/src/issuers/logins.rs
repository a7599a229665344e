//! What a node does for a token whose key it lacks.

use std::time::Instant;

use conclave_api::error::{RequestError, unavailable};
use conclave_kms::identity::{KeyFetch, MissingKey};
use conclave_proto::peer::FetchIssuerKeysResponse;
use futures::future::join_all;

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;

/// Counts the token, and waits until the leader has fetched the keys of the followed issuers.
pub(crate) async fn seek_keys(
    hosted: &HostedDomain,
    missing: &[MissingKey],
) -> Result<(), RequestError> {
    let mut followed = Vec::new();
    for MissingKey { issuer, kid, can_fetch } in missing {
        let slot = hosted.issuers.slot(issuer);
        slot.count_unknown_key(kid.clone());
        if *can_fetch {
            followed.push(slot);
        }
    }
    let fetches: Vec<_> = followed.iter().map(|slot| slot.await_fetch()).collect();
    if join_all(fetches).await.contains(&None) { Err(no_fetch()) } else { Ok(()) }
}

/// Answers a follower at which logins are waiting.
pub(crate) async fn fetch_for_follower(
    hosted: &HostedDomain,
    issuer: &str,
) -> Result<FetchIssuerKeysResponse, RequestError> {
    let arrived = Instant::now();
    if !is_open_leader(hosted) || look_up(hosted, |ctx| KeyFetch::plan(ctx, issuer))?.is_none() {
        return Err(unavailable("this node is not the leader, or does not follow the issuer"));
    }
    let slot = hosted.issuers.slot(issuer);
    let began = slot.await_fetch().await.ok_or_else(no_fetch)?;
    let waited = began.saturating_duration_since(arrived);
    Ok(FetchIssuerKeysResponse { waited_ms: u32::try_from(waited.as_millis()).unwrap_or(0) })
}

fn no_fetch() -> RequestError {
    unavailable("the issuer's keys were not fetched in time")
}
