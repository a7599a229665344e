//! Principals that sign approvals, and the writes of a recovery.

use std::sync::Arc;

use conclave_kms::access::approval_message;
use conclave_pki::Identity;
use conclave_proto::{record, v1};
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message;
use rcgen::{KeyPair, SigningKey};

use super::certificates::{ROOT, identity, start};
use super::{CallResult, Service};

/// A certificate of the offline root, with its key.
pub(crate) struct Signer {
    pub(crate) certificate: Arc<Identity>,
    key: KeyPair,
}

impl Signer {
    pub(crate) fn new(name: &str) -> Self {
        let issued = ROOT.issue_client(&name.parse().unwrap(), 365, start()).unwrap();
        Self::from_pem(&issued.certificate_pem, issued.key_pem.expose())
    }

    pub(crate) fn from_pem(certificate_pem: &str, key_pem: &str) -> Self {
        Self { certificate: identity(certificate_pem), key: KeyPair::from_pem(key_pem).unwrap() }
    }

    pub(crate) fn sign(&self, open: &v1::ApprovalRequestInfo) -> v1::ApproveRequest {
        let signature = self.key.sign(&approval_message(&open.statement)).unwrap();
        v1::ApproveRequest { id: open.id.clone(), signature, ..Default::default() }
    }
}

/// The id of the approval request that a denial names, both in its message and as data.
#[track_caller]
pub(crate) fn approval_id(denial: CallResult) -> String {
    let refusal = denial.reply.unwrap_err();
    let message = refusal.message();
    let id = hex::encode(refusal.approval_id().expect(&message));
    assert!(message.contains(&format!("approval approve {id}")), "{message}");
    id
}

impl Service {
    /// The approval request `id`, if `viewer` may see it.
    pub(crate) fn show_approval(
        &mut self,
        viewer: &str,
        id: &str,
    ) -> Option<v1::ApprovalRequestInfo> {
        let request = v1::ListApprovalsRequest { id: id.to_owned(), ..Default::default() };
        let listed = self.call(viewer, request).reply.unwrap();
        v1::ListApprovalsResponse::try_from(listed).unwrap().requests.pop()
    }

    /// Reads the request as `signer`, and approves it.
    #[track_caller]
    pub(crate) fn sign_approval(&mut self, signer: &Signer, id: &str) {
        let open = self.show_approval(signer.certificate.name(), id).unwrap();
        self.call_with(&signer.certificate, signer.sign(&open)).reply.unwrap();
    }

    /// The write of a recovery, and of the removal of a stolen node.
    pub(crate) fn mark_recovery(&mut self) {
        self.now_ms += 10;
        let id = RecordId::singleton(Kind::Members);
        let members = record::Members::decode(&*self.store.blob(&id).unwrap().unwrap()).unwrap();
        let members = record::Members { theft_ms: self.now_ms, ..members };
        self.store.write(vec![Write::put(id, members.encode_to_vec())]);
    }
}
