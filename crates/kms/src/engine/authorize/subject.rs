//! The caller of a request, with everything that gives the caller rights.

use std::sync::Arc;

use conclave_crypto::sha256;
use conclave_policy::IdentityPolicy;
use conclave_proto::audit::{Entry, Pair};

use crate::engine::plan::DecideError;
use crate::engine::reads::Reads;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::access::{BuiltInRole, Role, Settings};
use crate::model::account::Account;
use crate::model::key_ref::DomainInfo;
use crate::model::records::PrincipalRecord;

/// How long a TOTP code counts as a second factor. Policies can demand a shorter time.
pub(crate) const MFA_SESSION_MS: u64 = 3_600_000;

pub(super) struct Subject {
    pub(super) principal: Arc<PrincipalRecord>,
    /// The account of the principal and of its roles.
    pub(super) account: Account,
    /// `None` if `account` is the caller's. An approver can be in another account.
    other_domain: Option<DomainInfo>,
    pub(super) settings: Arc<Settings>,
    /// The names of `roles`.
    pub(super) role_names: Vec<String>,
    /// The permanent and the temporary roles, without deleted roles.
    roles: Vec<Arc<Role>>,
    pub(super) mfa_age_seconds: Option<u64>,
    /// Whether the caller has temporary credentials.
    pub(super) is_session: bool,
}

impl Subject {
    /// Reads the caller. A caller with a deleted access key counts as unknown.
    pub(super) fn read(txn: &mut TxnBuilder<'_>) -> Result<Option<Self>, DecideError> {
        let signer = txn.caller.access_key_id;
        let principal = match &txn.caller.session {
            Some(session) => Some(
                PrincipalRecord::of_subject(&txn.caller.principal, &session.content.role).into(),
            ),
            None => txn.reads.principal(&txn.caller.principal)?,
        };
        let Some(principal) =
            principal.filter(|it| signer.is_none_or(|id| it.access_key(id).is_some()))
        else {
            return Ok(None);
        };
        let mfa_age_seconds = mfa_age_seconds(txn, &principal);
        let is_session = txn.caller.session.is_some();
        let subject = Self::with_roles(txn, txn.account(), principal, Reads::role_in)?;
        Ok(Some(Self { mfa_age_seconds, is_session, ..subject }))
    }

    /// Reads a principal of any account other than the caller, without a second factor.
    pub(super) fn read_other(
        txn: &mut TxnBuilder<'_>,
        name: &str,
    ) -> Result<Option<Self>, DecideError> {
        let principal = txn.reads.any_principal(name)?;
        principal
            .map(|principal| {
                Self::with_roles(txn, principal.account, principal, Reads::role_of_other)
            })
            .transpose()
    }

    fn with_roles<'a>(
        txn: &mut TxnBuilder<'a>,
        account: Account,
        principal: Arc<PrincipalRecord>,
        read_role: impl Fn(&mut Reads<'a>, Account, &str) -> Result<Option<Arc<Role>>, DecideError>,
    ) -> Result<Self, DecideError> {
        let mut roles = Vec::new();
        for name in principal.role_names(txn.now_ms) {
            roles.extend(read_role(&mut txn.reads, account, name)?);
        }
        Ok(Self {
            settings: txn.reads.settings()?,
            principal,
            account,
            other_domain: (account != txn.account()).then(|| txn.domain_of(account).into_owned()),
            role_names: roles.iter().map(|role| role.info().name.clone()).collect(),
            roles,
            mfa_age_seconds: None,
            is_session: false,
        })
    }

    /// The parts of the subject's ARNs, given those of the caller's.
    pub(super) fn domain<'a>(&'a self, of_caller: &'a DomainInfo) -> &'a DomainInfo {
        self.other_domain.as_ref().unwrap_or(of_caller)
    }

    pub(super) fn has_from_operators(&self, role: BuiltInRole, now_ms: u64) -> bool {
        self.principal.has_from_operators(role, now_ms)
    }

    /// Adds the caller's roles to the audit entry.
    pub(super) fn describe(&self, entry: &mut Entry) {
        entry.roles.clone_from(&self.role_names);
        for temporary in self.principal.temporary_roles(entry.time_ms) {
            let (name, value) = (temporary.role.clone(), temporary.reason.clone());
            entry.temporary_roles.push(Pair { name, value });
        }
    }

    /// The number of approvers other than the caller. Any approver could be behind a session.
    pub(super) fn approvals_max(&self) -> u32 {
        if self.is_session {
            return 0;
        }
        let approvers = self.settings.info().approvers.iter();
        approvers.filter(|name| **name != self.principal.name).count() as u32
    }

    pub(super) fn identity_policies(&self) -> Vec<IdentityPolicy<'_>> {
        let of_roles = self.roles.iter().flat_map(|role| role.identity_policies());
        of_roles.chain([self.settings.identity_policy()]).collect()
    }
}

/// The time since the caller proved a TOTP code with the certificate of this request.
fn mfa_age_seconds(txn: &TxnBuilder<'_>, principal: &PrincipalRecord) -> Option<u64> {
    let (_, totp) = principal.totp.as_ref()?;
    let certificate = sha256(&[txn.caller.certificate.as_ref()?.certificate()]);
    let session = totp.sessions.iter().find(|it| it.certificate_sha256 == certificate)?;
    let age_ms = txn.now_ms.saturating_sub(session.verified_ms);
    (age_ms < MFA_SESSION_MS).then_some(age_ms / 1000)
}
