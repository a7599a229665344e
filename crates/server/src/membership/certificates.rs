//! What a change of the members does to the certificates of nodes.
//!
//! A join token and any certificate of its name make a member. So a domain whose first issuing CA has
//! renewed nodes revokes the certificates of a node that leaves, or returns with another key. The
//! revocation is part of the transaction that removes the node, or that admits its successor.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::error::{ErrorKind, RequestError, precondition, unavailable};
use conclave_kms::certificates::{
    CertificateStatus, CertificateWrites, read_certificates, record_recovered_node, revoke_node,
    revokes_removed_nodes,
};
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::v1::InitMember;
use tokio::time::timeout;

use crate::admin::procedure::AdminProcedure;
use crate::certificates::check::local_status;
use crate::certificates::inventory::flush_uses;
use crate::execute::decide::look_up;

/// The node has just been called, so a longer wait would only delay the error.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

impl AdminProcedure<'_> {
    /// The revocation of the certificates that the node `name` has used. Empty in a domain that
    /// revokes none, and if the `successor` is the same machine with a new disk.
    pub(super) async fn prepare_revocation(
        &self,
        name: &str,
        successor: Option<&Identity>,
    ) -> Result<CertificateWrites, RequestError> {
        let hosted = self.hosted;
        if !look_up(hosted, revokes_removed_nodes)? {
            return Ok(CertificateWrites::default());
        }
        flush_uses(self.node).await;
        self.refresh().await?;
        let now_ms = hosted.best_time_ms();
        let kind = IdentityKind::Node.to_string();
        let (mut inventory, mut after) = (Vec::new(), None);
        loop {
            let (page, next) = look_up(hosted, |ctx| {
                ctx.now_ms = now_ms;
                read_certificates(ctx, after.as_ref())
            })?;
            inventory.extend(page.into_iter().filter(|it| it.kind == kind && it.name == name));
            after = next;
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        look_up(hosted, |ctx| {
            ctx.now_ms = now_ms;
            revoke_node(ctx, &inventory, successor)
        })
    }

    /// Records the use of an admitted node's certificate at once, so that an early removal revokes it.
    pub(super) async fn record_first_use(&self, certificate: Identity) -> Result<(), RequestError> {
        if look_up(self.hosted, revokes_removed_nodes)? {
            self.node.certificate_log.note_use(&Arc::new(certificate));
            flush_uses(self.node).await;
        }
        Ok(())
    }

    /// The records of this recovering node's certificates, if the source lacks them.
    pub(super) async fn prepare_own_record(&self) -> Result<CertificateWrites, RequestError> {
        let certificates = &self.node.certificates;
        let active = certificates.active().material.identity().clone();
        let configured = certificates.configured_identity().await;
        let configured = configured.map_err(|error| unavailable(error.to_string()))?;
        let now_ms = self.hosted.replica.own_clock_ms();
        look_up(self.hosted, |ctx| {
            ctx.now_ms = now_ms;
            record_recovered_node(ctx, &configured, &active)
        })
    }

    /// Makes `error` final if the node `new` seems silent only because this domain refuses its
    /// certificate. The records here must be current.
    pub(super) async fn explain_silence(
        &self,
        new: &InitMember,
        error: RequestError,
    ) -> RequestError {
        let InitMember { name, peer, .. } = new;
        if error.kind != ErrorKind::Unavailable {
            return error;
        }
        let fetched = timeout(HANDSHAKE_TIMEOUT, self.node.dialer.fetch_any_identity(name, peer));
        let Ok(Ok(certificate)) = fetched.await else { return error };
        let problem = match local_status(self.node, &certificate) {
            Ok(CertificateStatus::Revoked)
                if matches!(look_up(self.hosted, revokes_removed_nodes), Ok(true)) =>
            {
                "is revoked, as after a removal"
            }
            Ok(CertificateStatus::Unrecorded) if certificate.lineage().generation() == 0 => {
                "has no record here, because it is from --from, or a restore has lost its issuance"
            }
            _ => return error,
        };
        precondition(format!(
            "the certificate {} of {name} {problem}. Create a new key with `conclave pki request {name}`, and get its certificate with `conclave pki issue node {name} --request {name}.csr`, from the share holders (--save-change) or from the offline CA",
            certificate.serial()
        ))
    }
}
