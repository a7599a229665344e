//! The remedy after the theft of an open node: a node with the root key in memory.
//!
//! The attacker has all keys of the stolen node, and can pose as every node with a stolen TLS key. The
//! attacker can also hide the removal from members. So one change removes the node and replaces all
//! keys:
//!
//! - The operators get new Shamir shares. The attacker may have read the old shares when operators
//!   unsealed the stolen node.
//! - Each member's share of the new root key is encrypted to the in-memory *start key* of one
//!   process. An operator has read the *start code*, a hash of this key, on the member's machine.
//! - A member that does not store the new share at once must be replaced.
//!
//! `operator_shares` calls `prepare_stolen_removal` and later `remove_stolen_node`. The second call
//! commits the removal with the *dealing* (the sharing of the new root key), rotates the domain key
//! that encrypts the records, and waits until a majority proves to hold the new root key. Last,
//! the call retires the issuing CA and deletes all access keys, because the attacker has their secrets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_api::error::{ErrorKind, RequestError, precondition, unavailable, unfinished};
use conclave_audit::parameters::{COMPROMISED, Step};
use conclave_kms::Request;
use conclave_kms::certificates::CertificateWrites;
use conclave_proto::record::Member;
use conclave_proto::v1::{CompromisedNode, DealtOperatorShares, InitMember};
use conclave_seal::dealing::NewOperators;
use conclave_seal::{DealingState, EpochNumber, RaftId};
use conclave_store::{Kind, ReadError, RecordId, View};
use futures::future::join_all;
use tracing::warn;

use crate::admin::dealing::TheftDealing;
use crate::admin::domain_key::{current_domain_key, rotate_domain_key_while};
use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::audit::read::audit_hash_at;
use crate::execute::commit::read_barrier;
use crate::execute::decide::look_up;
use crate::membership::known_keys::add_known_keys;
use crate::membership::verify::{VerifiedNode, verify_node};
use crate::node::pending::StolenNode;
use crate::status::fetch_member_status;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl AdminProcedure<'_> {
    /// Compares the start codes of the open members with their processes.
    ///
    /// # Errors
    /// If the code of an open member is not given, or another process answers in place of a member.
    pub(crate) async fn prepare_stolen_removal(
        &self,
        stolen: &CompromisedNode,
    ) -> Result<StolenNode, RequestError> {
        let AdminProcedure { node, hosted, .. } = *self;
        let CompromisedNode { name, start_codes } = stolen;
        if *name == node.name {
            // The attacker may read the memory of this node, and so the new root key.
            return Err(unavailable(format!(
                "{name} cannot carry out its own removal; send the command to another node"
            )));
        }
        let mut members = self.roster()?.voters().to_vec();
        members.retain(|member| member.name != *name);
        // A member with a known start code gets a share, also over a slow connection.
        let calls = members.iter().map(async |member| {
            let is_expected = member.name == node.name || start_codes.contains_key(&member.name);
            let is_open = is_expected
                || fetch_member_status(node, hosted, member)
                    .await
                    .is_some_and(|(_, is_proven)| is_proven);
            is_open.then_some(member)
        });
        let open: Vec<&Member> = join_all(calls).await.into_iter().flatten().collect();
        let mut start_keys = BTreeMap::new();
        for member in open {
            let (name, peer) = (member.name.clone(), member.peer.clone());
            let start_code = start_codes.get(&name).cloned().ok_or_else(|| {
                precondition(format!(
                    "the start code of {name} is not known, and without it {name} would get no share; read it on that machine, in /run/conclave/start-code or the configured start_code_file, and give --start-code {name}=CODE"
                ))
            })?;
            let verified = verify_node(node, &InitMember { name, peer, start_code }).await;
            let VerifiedNode { description, start_key, .. } = match verified {
                // The node is down. An operator must replace the node later.
                Err(error) if error.kind == ErrorKind::Unavailable => continue,
                verified => verified?,
            };
            if (description.raft_id, &description.enrolment_key)
                != (member.raft_id, &member.enrolment_key)
            {
                return Err(precondition(format!(
                    "the records name another machine as {}: a stolen node has changed them. Recover the domain from a copy of the time before",
                    member.name
                )));
            }
            start_keys.insert(RaftId(member.raft_id), start_key);
        }
        Ok(StolenNode { name: name.clone(), start_keys })
    }

    /// Removes the stolen node, and waits until the stolen keys can decrypt no new record.
    pub(crate) async fn remove_stolen_node(
        &self,
        stolen: StolenNode,
        operators: NewOperators,
    ) -> Result<DealtOperatorShares, RequestError> {
        let StolenNode { name, start_keys } = stolen;
        let hosted = self.hosted;
        // Setting `theft_ms` invalidates all earlier approvals of the operators. The attacker may have
        // an unused join token with such approvals, or may have changed the date in the record.
        let (mut members, members_guard) = self.roster_with_guard()?;
        members.set_theft_ms(hosted.replica.own_clock_ms());
        let id = RecordId::singleton(Kind::Members);
        let (guards, writes) = (BTreeMap::from([(id, members_guard)]), vec![members.to_write()]);
        let parameters = [Step::Begin.to_parameter(), (COMPROMISED, true.to_string())];
        let begun = self.commit_step(guards, writes, &parameters, &[&name]).await?.log_index.0;
        let applied = hosted.replica.wait_applied(begun, Instant::now() + STEP_TIMEOUT).await;
        applied.map_err(|error| unavailable(error.to_string()))?;

        // A stolen node must leave at once, even with the only complete copy of the audit history.
        let theft = Some(TheftDealing { start_keys, operators });
        // Nor may a record that the attacker has damaged keep it in.
        let revoked = self.prepare_revocation(&name, None).await.unwrap_or_else(|error| {
            warn!(
                name,
                reason = error.message,
                "the stolen node's certificates stay valid: run `conclave certificate revoke`"
            );
            CertificateWrites::default()
        });
        let epoch = self.remove_member(&name, theft, true, revoked).await?;
        self.confirm_removal(&name, epoch).await.map_err(|error| {
            unfinished(unavailable(format!(
                "{error}. The attacker may still use all access keys: delete each key of `conclave access-key list --all`. If the domain has an issuing CA, run `conclave certificate ca retire`"
            )))
        })
    }

    /// The steps after the commit of the removal, which has dealt the share epoch `epoch`.
    async fn confirm_removal(
        &self,
        name: &str,
        epoch: EpochNumber,
    ) -> Result<DealtOperatorShares, RequestError> {
        let hosted = self.hosted;
        if hosted.is_member_or_admitted(name)? || !self.records_match_dealing(epoch)? {
            return Err(unavailable(
                "this node has not applied the removal, or the records changed in the meantime; run the command again",
            ));
        }
        // The attacker can read every record under the present domain key, also from later copies of
        // disks.
        let deadline = Instant::now() + STEP_TIMEOUT;
        let known = current_domain_key(hosted)?;
        rotate_domain_key_while(
            hosted,
            |hosted| Ok(current_domain_key(hosted)? == known),
            deadline,
        )
        .await?;
        let missing = self.wait_for_proofs(deadline).await?;
        self.retire_issuing_ca().await?;
        let deleted_access_keys = self.delete_access_keys().await?;
        let mut dealt = DealtOperatorShares {
            share_epoch: epoch.0,
            missing,
            deleted_access_keys,
            ..Default::default()
        };
        add_known_keys(&mut dealt, |after, limit| {
            hosted.replica.view().list(Kind::Key, after.as_ref(), limit)
        })
        .await;
        Ok(dealt)
    }

    /// Deletes the keys of the issuing CA, if any. The attacker can no longer write records, so a CA
    /// that the attacker has planted ends too.
    async fn retire_issuing_ca(&self) -> Result<(), RequestError> {
        read_barrier(self.hosted, Instant::now() + STEP_TIMEOUT).await?;
        if let Some(request) = look_up(self.hosted, Request::retire_stolen_ca)? {
            self.commit(&request, None).await?;
        }
        Ok(())
    }

    /// Deletes all access keys, and returns the names of their principals. The attacker can no longer
    /// write records, so access keys that the attacker has planted are deleted too.
    async fn delete_access_keys(&self) -> Result<Vec<String>, RequestError> {
        read_barrier(self.hosted, Instant::now() + STEP_TIMEOUT).await?;
        let principals = self.hosted.replica.view().list(Kind::Principal, None, usize::MAX);
        let mut names = Vec::new();
        for record in principals {
            let found =
                look_up(self.hosted, |ctx| Request::delete_stolen_access_keys(ctx, record))?;
            if let Some((name, request)) = found {
                self.commit(&request, None).await?;
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Whether the records contain the dealing of this node and no other dealing. The attacker may
    /// have led the domain during the commit, and may have written other records.
    fn records_match_dealing(&self, epoch: EpochNumber) -> Result<bool, ReadError> {
        let hosted = self.hosted;
        let (Some(dealings), Some(operators)) = (hosted.dealings()?, hosted.operator_key()?) else {
            return Ok(false);
        };
        let DealingState { epochs, last_dealt, .. } = dealings;
        let is_alone = epochs.pending.is_none() && last_dealt == epoch;
        let holds_root = hosted.credentials.roots().contains(epoch);
        let seal = hosted.seal();
        let is_dealt = seal.dealing(epoch).is_some_and(|dealing| {
            (epochs.complete.number, epochs.complete.root_check) == (epoch, dealing.root_check)
        });
        Ok(is_alone
            && holds_root
            && is_dealt
            && seal.matches_signed_operator(epoch, &operators) == Some(true))
    }

    /// Waits until a majority has proved to hold the new root key, and all members that answer have
    /// the audit history of this node. Returns the silent members. The attacker may lead these
    /// members.
    async fn wait_for_proofs(&self, deadline: Instant) -> Result<Vec<String>, RequestError> {
        let AdminProcedure { node, hosted, .. } = *self;
        let rotated_at = hosted.replica.view().state().head().size;
        loop {
            let roster = hosted.roster()?;
            let members = roster.voters();
            let others = members.iter().filter(|member| member.name != node.name);
            let calls = others.map(async |member| {
                // `None` is a good member. The flag tells a member with a shorter or different
                // audit log (true) from a member without a proof (false).
                let Some((report, true)) = fetch_member_status(node, hosted, member).await else {
                    return Some((member.name.clone(), false));
                };
                let is_behind = report.audit_size < rotated_at
                    || audit_hash_at(hosted, report.audit_size).await.ok()
                        != Some(report.audit_head);
                is_behind.then(|| (member.name.clone(), true))
            });
            let missing: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
            let is_majority = missing.len() * 2 < members.len();
            let is_any_behind = missing.iter().any(|(_, is_behind)| *is_behind);
            let missing: Vec<String> = missing.into_iter().map(|(name, _)| name).collect();
            if is_majority && !is_any_behind {
                return Ok(missing);
            }
            if Instant::now() >= deadline {
                return Err(unavailable(format!(
                    "the node is removed, but {} did not prove possession of the new root key: an attacker may be delaying their connections. The removal is complete when `conclave status` shows them open",
                    missing.join(", ")
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
