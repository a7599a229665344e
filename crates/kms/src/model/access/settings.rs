//! The access settings of a domain: mode, deletion protection, schedules and approvers.
//!
//! The settings take effect through a generated identity policy that every principal has. The
//! domain's own rules are therefore evaluated, audited and explained like all other rules.

use conclave_input::time::DAY_SECS;
use conclave_policy::{IdentityPolicy, Mode, Policy, PolicyKind, Schedule};
use conclave_proto::{record, v1};

use super::protection::{ProtectionException, protection_statements};
use crate::model::principal::{PrincipalName, check_name};
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, check_number, truncated};
use crate::model::refusal::invalid::Invalid;

/// The statement that demands approvals for a temporary role, as named in a verdict.
pub(crate) const EMERGENCY_APPROVAL: &str = "role:*/settings#ApproveTemporaryRoles";

const SCHEDULES_MAX: usize = 32;
/// The signatures and certificates of all approvers must fit into an audit entry.
pub(crate) const APPROVERS_MAX: usize = 10;

/// Checked access settings.
#[derive(Debug)]
pub struct Settings {
    /// Whether a key policy alone can allow a request.
    pub mode: Mode,
    /// With sorted, distinct approvers.
    info: v1::AccessSettings,
    /// In the order of `info.schedules`.
    schedules: Vec<Schedule>,
    exception: Option<ProtectionException>,
    policy: Policy,
}

impl Default for Settings {
    fn default() -> Self {
        let info = v1::AccessSettings {
            mode: Mode::Strict.name().to_owned(),
            deletion_protection_days: 30,
            approval_lifetime_seconds: DAY_SECS,
            ..Default::default()
        };
        Self::parse(info).expect("the defaults are within the limits")
    }
}

impl Settings {
    /// Checks the settings.
    ///
    /// # Errors
    /// [`Invalid`] for a value beyond the limits in `kms_roles.proto`.
    pub fn parse(info: v1::AccessSettings) -> Result<Self, Refusal> {
        Self::parse_with_hidden(info, 0)
    }

    /// Checks the settings in a response. A further account gets them without the approvers' names.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn parse_listed(info: v1::AccessSettings) -> Result<Self, Refusal> {
        let hidden = if info.approvers.is_empty() { info.approval_threshold } else { 0 };
        Self::parse_with_hidden(info, hidden.min(APPROVERS_MAX as u32))
    }

    fn parse_with_hidden(mut info: v1::AccessSettings, hidden: u32) -> Result<Self, Refusal> {
        let mode = Mode::parse(&info.mode).ok_or_else(|| Invalid::UnknownEnumValue {
            field: "mode",
            value: truncated(&info.mode),
            all: "strict, aws".to_owned(),
        })?;
        info.approvers.sort();
        info.approvers.dedup();
        check_len("approvers", info.approvers.len(), 0, APPROVERS_MAX, "")?;
        for approver in &info.approvers {
            PrincipalName::parse(approver)?;
        }
        let approvers = info.approvers.len() as u32 + hidden;
        for (field, value, min, max) in [
            ("deletionProtectionDays", info.deletion_protection_days, 0, 3650),
            ("accessKeyDays", info.access_key_days(), 0, 3650),
            ("approvalThreshold", info.approval_threshold, approvers.min(1), approvers),
            ("approvalLifetimeSeconds", info.approval_lifetime_seconds, 1, 14 * DAY_SECS),
        ] {
            check_number(field, value.try_into().unwrap_or(i32::MAX), min, max)?;
        }
        check_len("schedules", info.schedules.len(), 0, SCHEDULES_MAX, "")?;
        let mut schedules = Vec::new();
        for (name, v1::Schedule { days, opens, minutes, time_zone }) in &info.schedules {
            check_name("schedule", name)?;
            check_len("days", days.len(), 1, 7, "")?;
            let invalid = |reason| Invalid::Schedule { name: name.clone(), reason };
            let schedule = Schedule::parse(days, opens, *minutes, time_zone);
            schedules.push(schedule.map_err(|error| invalid(error.to_string()))?);
        }
        let exception = match info.deletion_protection_except() {
            "" => None,
            text => Some(ProtectionException::parse(text)?),
        };
        let policy = Policy::parse(&policy_text(&info, exception.as_ref()), PolicyKind::Identity)?;
        Ok(Self { mode, info, schedules, exception, policy })
    }

    /// The settings as a message.
    pub fn info(&self) -> &v1::AccessSettings {
        &self.info
    }

    /// The tag that exempts keys from the deletion protection.
    pub fn protection_exception(&self) -> Option<&ProtectionException> {
        self.exception.as_ref()
    }

    /// The policy of every principal.
    pub fn identity_policy(&self) -> IdentityPolicy<'_> {
        IdentityPolicy { role: "*", name: "settings", policy: &self.policy, is_built_in: true }
    }

    pub(crate) fn is_approver(&self, name: &str) -> bool {
        self.info.approvers.iter().any(|approver| approver == name)
    }

    /// The names of the schedules that are open at the Unix time.
    pub(crate) fn open_schedules(&self, unix_ms: u64) -> Vec<String> {
        let named = self.info.schedules.keys().zip(&self.schedules);
        named.filter(|(_, it)| it.is_open(unix_ms)).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn from_stored(stored: record::AccessSettings) -> Result<Self, Refusal> {
        let named = |record::Schedule { name, days, opens, minutes, time_zone }| {
            (name, v1::Schedule { days, opens, minutes, time_zone })
        };
        Self::parse(v1::AccessSettings {
            version: stored.version,
            mode: stored.mode,
            deletion_protection_days: stored.deletion_protection_days,
            schedules: stored.schedules.into_iter().map(named).collect(),
            approvers: stored.approvers,
            approval_threshold: stored.approval_threshold,
            approval_lifetime_seconds: stored.approval_lifetime_seconds,
            access_key_days: Some(stored.access_key_days).filter(|days| *days != 0),
            deletion_protection_except: Some(stored.deletion_protection_except)
                .filter(|tag| !tag.is_empty()),
        })
    }

    pub(crate) fn to_stored(&self) -> record::AccessSettings {
        let stored = |(name, v1::Schedule { days, opens, minutes, time_zone })| record::Schedule {
            name,
            days,
            opens,
            minutes,
            time_zone,
        };
        let info = self.info.clone();
        record::AccessSettings {
            version: info.version,
            mode: info.mode,
            deletion_protection_days: info.deletion_protection_days,
            schedules: info.schedules.into_iter().map(stored).collect(),
            approvers: info.approvers,
            approval_threshold: info.approval_threshold,
            approval_lifetime_seconds: info.approval_lifetime_seconds,
            access_key_days: self.info.access_key_days(),
            deletion_protection_except: info.deletion_protection_except.unwrap_or_default(),
        }
    }
}

/// A temporary role needs an approval even without approvers. Then only operators can give the role.
fn policy_text(settings: &v1::AccessSettings, exception: Option<&ProtectionException>) -> String {
    let protection = protection_statements(settings.deletion_protection_days, exception);
    let threshold = settings.approval_threshold;
    let role_threshold = threshold.max(1);
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [
  {{"Sid": "Everybody", "Effect": "Allow", "Resource": "*",
    "Action": ["conclave:GetCallerIdentity", "conclave:RequestRole", "conclave:ListApprovals",
               "conclave:Approve", "conclave:DeleteApproval"]}},
  {{"Sid": "OwnPrincipal", "Effect": "Allow", "Resource": "arn:aws:iam::*:user/${{aws:username}}",
    "Action": ["conclave:CreateAccessKey", "conclave:DeleteAccessKey", "conclave:EnrollMfa",
               "conclave:VerifyMfa", "conclave:EndRole", "conclave:RenewCertificate"]}},
  {protection},
  {{"Sid": "ApproveTemporaryRoles", "Effect": "Deny", "Action": "conclave:RequestRole", "Resource": "*",
    "Condition": {{"NumericLessThan": {{"conclave:Approvals": {role_threshold}}}}}}},
  {{"Sid": "ApproveEnrolment", "Effect": "Deny", "Action": "conclave:CreateEnrolmentToken", "Resource": "*",
    "Condition": {{"NumericLessThan": {{"conclave:Approvals": {threshold}}}}}}},
  {{"Sid": "ApproveSettings", "Effect": "Deny", "Action": "conclave:PutAccessSettings", "Resource": "*",
    "Condition": {{"NumericLessThan": {{"conclave:Approvals": {threshold}}}}}}}
]}}"#
    )
}
