//! The columns of the table: how each control is applied, and how its effect is found out.

use std::sync::Arc;

use conclave_kms::identity::IdentityChange;
use conclave_kms::{Caller, Plan};
use conclave_proto::{seal, v1};
use conclave_seal::approval;
use conclave_store::{Kind, RecordId, View, Write};
use serde_json::json;

use super::kinds::CredentialKind;
use super::trial::{ALLOW_ALL, Condition, OFFICE, Presented, ROLE, SUBJECT, Setting, Trial};
use crate::account_admin::{TEAM, suspend};
use crate::authorization::identity::{distrust, remove_issuer};
use crate::authorization::suspension;
use crate::certificates::{revoke, set_roles};
use crate::common::{Service, pairs};

#[derive(Debug, Clone, Copy)]
pub(super) enum Control {
    /// For a subject the removal of its trust, and for a domain that of its link.
    RemovedPrincipal,
    /// Of the owner's first certificate. For a subject the removal of its issuer, for share holders
    /// new shares, and for a domain the suspension of its link.
    Revocation,
    /// For a subject the deletion of the role.
    RemovedRole,
    /// A Deny in the owner's role, for requests with fewer than two approvals.
    Approvals,
    /// A Deny in the owner's role, for requests without a second factor.
    SecondFactor,
    /// A Deny in the owner's role, for requests from outside the office.
    Network,
    /// Of a backup that is newer than the credential.
    Restore,
    /// Of a backup that is older than the credential.
    OlderRestore,
    /// Of the further account.
    Suspension,
    /// Of the owner.
    SuspendedPrincipal,
    /// The same suspension, and its end.
    ResumedPrincipal,
}

/// What a control does to a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The control does not reach the credential.
    Works,
    /// The request is refused. If the control is a condition, the credential cannot meet it.
    Refused,
    /// Each request must meet the condition.
    AtUse,
    /// The request that has created the credential must have met the condition, and the use need not.
    AtCreation,
}

/// The rate limit that a request spends after the revocation of its credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// That of the sender, whose own credential is valid. Each refusal has an audit entry.
    Ordinary,
    /// A limit apart from the owner's. The refusals share one audit entry a minute.
    Apart,
    /// The listener recognizes nobody, so the limit for unauthenticated clients applies.
    Anonymous,
}

impl Control {
    /// The verdict on the trial's credential, and the refusal after the control, if any.
    pub(super) fn judge(self, trial: &mut Trial) -> (Verdict, String) {
        let presented = begin(trial);
        self.apply(trial);
        let Err(reason) = present(trial, &presented, None) else {
            return (Verdict::Works, String::new());
        };
        let Some(condition) = self.condition() else { return (Verdict::Refused, reason) };
        if present(trial, &presented, Some(condition)).is_ok() {
            return (Verdict::AtUse, reason);
        }
        trial.reset();
        self.apply(trial);
        let presented = trial.create(Some(condition));
        match present(trial, &presented, None) {
            Ok(()) => (Verdict::AtCreation, reason),
            Err(reason) => (Verdict::Refused, reason),
        }
    }

    /// Whether the control consists of a request, which another account's operator could send too.
    pub(super) fn is_request(self, kind: CredentialKind) -> bool {
        !matches!(
            (self, kind),
            (Self::Restore | Self::OlderRestore, _)
                | (Self::Revocation, CredentialKind::ShareSignatures)
        )
    }

    fn condition(self) -> Option<Condition> {
        match self {
            Self::Approvals => Some(Condition::TwoApprovals),
            Self::SecondFactor => Some(Condition::SecondFactor),
            Self::Network => Some(Condition::Network),
            _ => None,
        }
    }

    fn apply(self, trial: &mut Trial) {
        use CredentialKind::{LinkedDomain, Session, ShareSignatures, WebIdentityToken};
        trial.service.now_ms += 1_000;
        let owner = Arc::clone(trial.without_rights.as_ref().unwrap_or(&trial.owner.certificate));
        match (self, trial.kind) {
            (Self::RemovedPrincipal, WebIdentityToken | Session) => {
                let request = v1::RemoveTrustRequest { role: ROLE.to_owned(), ..distrust(SUBJECT) };
                trial.administer(request);
            }
            (Self::RemovedPrincipal, LinkedDomain) => remove_link(trial),
            (Self::RemovedPrincipal, _) => {
                trial.administer(v1::DeletePrincipalRequest { name: owner.name().to_owned() });
            }
            (Self::Revocation, WebIdentityToken | Session) => trial.administer(remove_issuer()),
            (Self::Revocation, ShareSignatures) => replace_operator_key(&mut trial.service),
            (Self::Revocation, LinkedDomain) => {
                trial.administer(v1::SuspendLinkRequest { name: "eu".to_owned() });
            }
            (Self::Revocation, _) => trial.administer(revoke(&owner)),
            (Self::RemovedRole, WebIdentityToken | Session) => {
                trial.administer(v1::DeleteRoleRequest { name: ROLE.to_owned() });
            }
            (Self::RemovedRole, _) => trial.administer(set_roles(owner.name(), &[])),
            (Self::Approvals, _) => {
                deny(trial, json!({ "NumericLessThan": { "conclave:Approvals": 2 } }));
            }
            (Self::SecondFactor, _) => {
                deny(trial, json!({ "NumericGreaterThan": { "conclave:MfaAge": 300 } }));
            }
            (Self::Network, _) => {
                deny(trial, json!({ "NotIpAddress": { "aws:SourceIp": OFFICE } }));
            }
            (Self::Restore, _) => trial.service.mark_recovery(),
            (Self::Suspension, _) => trial.administer(suspend("team")),
            (Self::SuspendedPrincipal, _) => trial.administer(suspension::suspend(owner.name())),
            (Self::ResumedPrincipal, _) => {
                trial.administer(suspension::suspend(owner.name()));
                trial.administer(suspension::resume(owner.name()));
            }
            (Self::OlderRestore, _) => {
                trial.service.store = trial.earlier.clone();
                trial.service.mark_recovery();
            }
        }
    }
}

/// The limit that the trial's credential spends after its revocation. Before, it spends its owner's.
pub(super) fn judge_rate_limit(trial: &mut Trial) -> Limit {
    let presented = begin(trial);
    Control::Revocation.apply(trial);
    let Some(caller) = trial.authenticate(&presented) else { return Limit::Anonymous };
    let plan = decide(trial, &caller, &presented);
    assert!(plan.reply.is_err(), "{:?}", trial.kind);
    let limit = if plan.refuses_credential { Limit::Apart } else { Limit::Ordinary };

    // The denial of a valid credential spends the owner's limit, and keeps its audit entry. Only a
    // token that does not enrol and a certificate without rights are no credentials at all.
    let presented = begin(trial);
    Control::Network.apply(trial);
    let caller = trial.authenticate(&presented).unwrap();
    let is_none = trial.without_rights.is_some()
        || matches!(trial.kind, CredentialKind::EnrolmentToken | CredentialKind::ReplacementToken);
    let plan = decide(trial, &caller, &presented);
    assert_eq!(plan.refuses_credential, is_none, "{:?}", trial.kind);
    limit
}

/// Creates the credential, and shows that it works. Commits nothing, because some work only once.
fn begin(trial: &mut Trial) -> Presented {
    trial.reset();
    let presented = trial.create(None);
    let caller = trial.authenticate(&presented).unwrap();
    let reply = decide(trial, &caller, &presented).reply;
    match trial.without_rights.clone() {
        None => assert!(reply.is_ok(), "{:?}: {reply:?}", trial.kind),
        Some(certificate) => {
            assert!(reply.is_err());
            trial.admit_to_status(&certificate).unwrap();
        }
    }
    presented
}

fn decide(trial: &mut Trial, caller: &Caller, presented: &Presented) -> Plan {
    trial.service.decide(caller, &presented.request)
}

fn present(
    trial: &mut Trial,
    presented: &Presented,
    condition: Option<Condition>,
) -> Result<(), String> {
    if let Some(certificate) = trial.without_rights.clone() {
        return trial.admit_to_status(&certificate);
    }
    let caller = trial.authenticate(presented).ok_or("the listener recognizes nobody")?;
    let reply = trial.send(&caller, &presented.request, condition).reply;
    reply.map(drop).map_err(|refusal| refusal.message())
}

/// Denies all but the proof of a second factor. The role has a trust, so the share holders sign.
fn deny(trial: &mut Trial, condition: serde_json::Value) {
    let statement = json!({ "Effect": "Deny", "NotAction": "conclave:VerifyMfa", "Resource": "*", "Condition": condition });
    let policy = json!({ "Statement": statement }).to_string();
    let attach = pairs(&[("all", ALLOW_ALL), ("limit", &policy)]);
    let change = IdentityChange::UpdateRole { role: ROLE.to_owned(), policies: attach.clone() };
    let change =
        if trial.setting == Setting::FirstAccount { change } else { change.in_account(TEAM) };
    let approvals = trial.service.approve_identity(&change);
    let name = ROLE.to_owned();
    trial.administer(v1::UpdateRoleRequest { name, attach, approvals, ..Default::default() });
}

fn remove_link(trial: &mut Trial) {
    let name = "eu".to_owned();
    let removal = seal::RemoveLink { name: name.clone() };
    let approvals = trial.service.operator_approvals(&approval::Action::RemoveLink(removal));
    trial.administer(v1::RemoveLinkRequest { name, approvals });
}

/// The write with which the server deals new operator shares.
fn replace_operator_key(service: &mut Service) {
    let record = RecordId::singleton(Kind::OperatorKey);
    let other = Service::of_domain("eu", 2).store.blob(&record).unwrap().unwrap();
    service.store.write(vec![Write::put(record, other.to_vec())]);
}
