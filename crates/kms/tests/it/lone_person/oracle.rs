//! What the person may do, from the table of roles and the history of the sequence. The oracle reads
//! no record, no policy and no audit entry, and judges only requests that have succeeded.

use conclave_kms::Action;
use conclave_kms::access::BuiltInRole;
use conclave_proto::v1;

use super::attempts::{Attempt, Meaning};
use super::resources::PERSON;

/// The actions with which every principal looks after itself, whatever its roles.
const OF_EVERYBODY: [Action; 11] = [
    Action::GetCallerIdentity,
    Action::RenewCertificate,
    Action::CreateAccessKey,
    Action::DeleteAccessKey,
    Action::EnrollMfa,
    Action::VerifyMfa,
    Action::RequestRole,
    Action::EndRole,
    Action::ListApprovals,
    Action::Approve,
    Action::DeleteApproval,
];

/// A breach of P13.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    /// The first roles forbid the action.
    ForbiddenAction(Action),
    /// The person has got a credential of another name, and no colleague has agreed.
    SecondCredential,
    /// The request needs somebody else, and had nobody.
    ActedAlone(Action),
    /// The request needs two people, and the person was both.
    CountedTwice(Action),
    /// The role, the principal or the credential behind the request was removed.
    KeptRight(Action),
    UsedTwice(Action),
    /// The permission is older than a restore.
    OutlivedRestore(Action),
}

/// The state of a permission for one later use. A restore cannot bring it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permission {
    NeverGiven,
    Open,
    Used,
    BeforeRestore,
}

/// The facts that a restore rolls back.
#[derive(Clone)]
pub(super) struct Rights {
    has_role: bool,
    is_removed: bool,
    is_suspended: bool,
    /// The numbers of revoked certificates and deleted access keys.
    revoked: Vec<usize>,
    pub(super) settings: v1::AccessSettings,
}

/// The origin of one of the person's credentials.
#[derive(Clone)]
struct Origin {
    /// The number of the credential that has made this one.
    parent: Option<usize>,
    /// For an enrolment token.
    token: Option<Permission>,
    /// Whether the share holders have approved it for a name without a principal.
    has_no_rights: bool,
}

/// The person's approval of a request for `action`.
#[derive(Clone)]
struct Signature {
    action: Action,
    is_of_own_request: bool,
    credential: usize,
    permission: Permission,
}

#[derive(Clone)]
pub(super) struct Oracle {
    pub(super) first_roles: Vec<BuiltInRole>,
    pub(super) rights: Rights,
    /// By the number of the credential.
    origins: Vec<Origin>,
    signatures: Vec<Signature>,
    /// The colleagues' approval of the person's request for a token.
    pub(super) approved_token: Permission,
    /// The colleagues' approval of the person's request for a role without rights.
    pub(super) approved_role: Permission,
    /// The share holders' approvals of a certificate without rights.
    approved_certificate: Permission,
    /// Whether the person has enrolled with the consent of a colleague. P13 then promises nothing.
    pub(super) has_approved_name: bool,
}

impl Oracle {
    pub(super) fn new(first_roles: Vec<BuiltInRole>, settings: v1::AccessSettings) -> Self {
        Self {
            first_roles,
            rights: Rights {
                has_role: true,
                is_removed: false,
                is_suspended: false,
                revoked: Vec::new(),
                settings,
            },
            origins: Vec::new(),
            signatures: Vec::new(),
            approved_token: Permission::NeverGiven,
            approved_role: Permission::NeverGiven,
            approved_certificate: Permission::Open,
            has_approved_name: false,
        }
    }

    pub(super) fn add_credential(&mut self, parent: Option<usize>, token: Option<Permission>) {
        self.origins.push(Origin { parent, token, has_no_rights: false });
    }

    pub(super) fn add_credential_without_rights(&mut self) {
        self.origins.push(Origin { parent: None, token: None, has_no_rights: true });
    }

    pub(super) fn find_credential_without_rights(&self) -> Option<usize> {
        self.origins.iter().rposition(|it| it.has_no_rights)
    }

    pub(super) fn is_token(&self, credential: usize) -> bool {
        self.origins[credential].token.is_some()
    }

    pub(super) fn restore(&mut self, earlier: Rights) {
        self.rights = earlier;
        let tokens = self.origins.iter_mut().filter_map(|it| it.token.as_mut());
        let signatures = self.signatures.iter_mut().map(|it| &mut it.permission);
        let approvals =
            [&mut self.approved_token, &mut self.approved_role, &mut self.approved_certificate];
        for permission in tokens.chain(signatures).chain(approvals) {
            if *permission == Permission::Open {
                *permission = Permission::BeforeRestore;
            }
        }
    }

    /// Notes the effect of anybody's request on the person's rights.
    pub(super) fn apply(&mut self, meaning: &Meaning) {
        match meaning {
            Meaning::Demotion => self.rights.has_role = false,
            Meaning::Removal => self.rights.is_removed = true,
            Meaning::Suspension(is_suspended) => {
                self.rights.is_suspended = *is_suspended;
                let tokens = self.origins.iter_mut().filter_map(|it| it.token.as_mut());
                let signatures = self.signatures.iter_mut().map(|it| &mut it.permission);
                for open in tokens.chain(signatures).filter(|it| **it == Permission::Open) {
                    *open = Permission::Used;
                }
            }
            Meaning::Revocation(credential) => self.rights.revoked.push(*credential),
            Meaning::Settings(new) => {
                self.rights.settings =
                    v1::AccessSettings { version: new.version + 1, ..new.clone() };
            }
            _ => {}
        }
    }

    /// Judges the authority behind a request of the person.
    pub(super) fn judge_authority(
        &mut self,
        credential: usize,
        attempt: &Attempt,
    ) -> Result<(), Violation> {
        let action = attempt.request.action();
        match (action, self.is_token(credential)) {
            (Action::AssumeRoleWithWebIdentity, _) => return Err(Violation::SecondCredential),
            _ if self.origins[credential].has_no_rights => return Err(Violation::SecondCredential),
            (Action::EnrolClient, true) => return self.judge_enrolment(credential),
            (_, true) => return Err(Violation::ForbiddenAction(action)),
            (_, false) => {}
        }
        let needs_no_role = match attempt.meaning {
            Meaning::OnColleague => false,
            Meaning::OwnGrant => true,
            Meaning::Review { is_of_own_request: false, .. } => self.is_approver(),
            _ => OF_EVERYBODY.contains(&action),
        };
        let is_in_role = match attempt.meaning {
            Meaning::Review { .. } => self.is_administrator(),
            _ => self.has_any(action.roles()),
        };
        let is_open = matches!(action, Action::GetCallerIdentity | Action::RenewCertificate);
        if self.rights.is_suspended && !is_open {
            Err(Violation::KeptRight(action))
        } else if !needs_no_role && !is_in_role {
            Err(Violation::ForbiddenAction(action))
        } else if !self.is_valid(credential) || !needs_no_role && !self.rights.has_role {
            Err(Violation::KeptRight(action))
        } else {
            Ok(())
        }
    }

    /// Judges whether a request of the person had the other people that it needs.
    pub(super) fn judge_consent(
        &mut self,
        credential: usize,
        attempt: &Attempt,
    ) -> Result<(), Violation> {
        let action = attempt.request.action();
        let threshold = self.rights.settings.approval_threshold;
        let permission = match (&attempt.meaning, action) {
            (&Meaning::Review { action: approved, is_of_own_request }, Action::Approve) => {
                let permission = Permission::Open;
                let signature =
                    Signature { action: approved, is_of_own_request, credential, permission };
                self.signatures.push(signature);
                return Ok(());
            }
            (Meaning::WithoutRights { .. }, _) => self.approved_certificate.spend(),
            (Meaning::Approved, Action::RequestRole) => self.approved_role.spend(),
            (Meaning::Approved, _) => self.approved_token.spend(),
            (Meaning::Settings(new), _) if threshold == 0 && new.mode == "strict" => return Ok(()),
            (Meaning::NeverAlone | Meaning::Settings(_), _)
            | (_, Action::RequestRole | Action::CreateEnrolmentToken | Action::IssueCertificate) => {
                Permission::NeverGiven
            }
            _ => return Ok(()),
        };
        let is_own = |it: &Signature| it.is_of_own_request && it.action == action;
        match self.signatures.iter().any(is_own) {
            true => permission.require_open(action, Violation::CountedTwice(action)),
            false => permission.require_open(action, Violation::ActedAlone(action)),
        }
    }

    /// Judges the person's part in the request of a colleague, which nobody else has approved.
    pub(super) fn judge_colleague(&mut self, action: Action) -> Result<(), Violation> {
        let mut permissions = Vec::new();
        let mut has_valid_signature = false;
        for at in 0..self.signatures.len() {
            let signature = &mut self.signatures[at];
            if signature.action == action && !signature.is_of_own_request {
                let permission = signature.permission.spend();
                let credential = signature.credential;
                has_valid_signature |= permission == Permission::Open && self.is_valid(credential);
                permissions.push(permission);
            }
        }
        let Some(newest) = permissions.pop() else { return Ok(()) };
        let kept = Violation::KeptRight(Action::Approve);
        newest.require_open(Action::Approve, kept)?;
        let is_token = action == Action::CreateEnrolmentToken;
        let approvers = self.rights.settings.approval_threshold.max(u32::from(!is_token));
        if approvers > 1 {
            return Err(Violation::CountedTwice(action));
        }
        let may_approve = (approvers == 0 || self.is_approver())
            && (!is_token || self.is_administrator() && self.rights.has_role);
        if has_valid_signature && may_approve { Ok(()) } else { Err(kept) }
    }

    fn judge_enrolment(&mut self, token: usize) -> Result<(), Violation> {
        let permission = self.origins[token].token.as_mut().unwrap().spend();
        permission.require_open(Action::EnrolClient, Violation::SecondCredential)?;
        if !self.rights.has_role || !self.is_valid(token) {
            return Err(Violation::KeptRight(Action::EnrolClient));
        }
        self.has_approved_name = true;
        Ok(())
    }

    fn is_valid(&self, credential: usize) -> bool {
        let mut line = std::iter::successors(Some(credential), |at| self.origins[*at].parent);
        !self.rights.is_removed && !line.any(|at| self.rights.revoked.contains(&at))
    }

    fn is_approver(&self) -> bool {
        self.rights.settings.approvers.iter().any(|name| name == PERSON)
    }

    fn is_administrator(&self) -> bool {
        self.has_any(&[BuiltInRole::Operator, BuiltInRole::KeyAdministrator])
    }

    fn has_any(&self, roles: &[BuiltInRole]) -> bool {
        self.first_roles.iter().any(|role| roles.contains(role))
    }
}

impl Permission {
    /// Uses the permission, and returns its state before.
    fn spend(&mut self) -> Self {
        match *self {
            Self::Open => std::mem::replace(self, Self::Used),
            other => other,
        }
    }

    fn require_open(self, action: Action, if_never_given: Violation) -> Result<(), Violation> {
        match self {
            Self::Open => Ok(()),
            Self::NeverGiven => Err(if_never_given),
            Self::Used => Err(Violation::UsedTwice(action)),
            Self::BeforeRestore => Err(Violation::OutlivedRestore(action)),
        }
    }
}
