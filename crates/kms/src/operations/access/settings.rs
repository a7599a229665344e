//! GetAccessSettings and PutAccessSettings.

use conclave_policy::Mode;
use conclave_proto::record;

use super::principals::common::find_principal;
use crate::engine::reads::ACCESS_SETTINGS;
use crate::model::access::Settings;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetAccessSettings;

impl GetAccessSettings {
    pub(crate) fn parse(_: v1::GetAccessSettingsRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for GetAccessSettings {
    fn action(&self) -> Action {
        Action::GetAccessSettings
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for GetAccessSettings {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut settings = txn.reads.settings()?.info().clone();
        // The settings bind every account, but the approvers are names of the first account.
        if !txn.account().is_first() {
            settings.approvers.clear();
        }
        Ok(Response::GetAccessSettings(v1::GetAccessSettingsResponse { settings: Some(settings) }))
    }
}

#[derive(Debug)]
pub(crate) struct PutAccessSettings {
    settings: Settings,
}

impl PutAccessSettings {
    pub(crate) fn parse(request: v1::PutAccessSettingsRequest) -> Result<Self, Refusal> {
        let settings = request.settings.ok_or(Invalid::Missing { field: "settings" })?;
        Ok(Self { settings: Settings::parse(settings)? })
    }

    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        let info = self.settings.info();
        let old = txn.reads.settings()?;
        if old.info().version != info.version {
            return Err(Refusal::Conflict.into());
        }
        if info.access_key_days() != 0 {
            txn.require(Feature::ExpiringAccessKeys)?;
        }
        if self.settings.protection_exception().is_some() {
            txn.require(Feature::ProtectionExceptions)?;
        }
        // Only principals of the first account: another account's operators would control them.
        for approver in &info.approvers {
            let principal = find_principal(txn, approver)?;
            if !old.is_approver(approver) {
                principal.require_one_holder("an approver")?;
            }
            if !principal.marked && txn.reads.requires_marks()? {
                return Err(MarkRefusal::UnmarkedApprover { name: approver.clone() }.into());
            }
        }
        // The caller never counts as an approver, and must be able to change the settings again.
        let others = info.approvers.iter().filter(|name| **name != txn.caller.principal).count();
        if others < info.approval_threshold as usize {
            return Err(Invalid::UnreachableThreshold.into());
        }
        Ok(())
    }
}

impl Operation for PutAccessSettings {
    fn action(&self) -> Action {
        Action::PutAccessSettings
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        let info = self.settings.info();
        audit.put("Version", &info.version.to_string());
        audit.put("Mode", &info.mode);
        audit.put("DeletionProtectionDays", &info.deletion_protection_days.to_string());
        if let Some(tag) = info.deletion_protection_except.as_deref() {
            audit.put("DeletionProtectionExcept", if tag.is_empty() { "none" } else { tag });
        }
        audit.put("Approvers", &info.approvers.join(","));
        audit.put("ApprovalThreshold", &info.approval_threshold.to_string());
        audit.put("ApprovalLifetimeSeconds", &info.approval_lifetime_seconds.to_string());
        if let Some(days) = info.access_key_days {
            audit.put("AccessKeyDays", &days.to_string());
        }
        for (name, v1::Schedule { days, opens, minutes, time_zone }) in &info.schedules {
            let text = format!("{} {opens} {time_zone}, {minutes} minutes", days.join(","));
            audit.put(&format!("Schedule.{name}"), &text);
        }
    }

    /// In the mode `aws`, a key policy that names the caller or `*` needs no role.
    fn is_for_two_people(&self, txn: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(self.settings.mode == Mode::Aws && txn.reads.settings()?.mode == Mode::Strict)
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn)
    }
}

impl WriteOperation for PutAccessSettings {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.check(txn)?;
        let info = self.settings.info();
        // An older client knows neither the lifetime nor the exception, and must not change them.
        let old = txn.reads.settings()?;
        let access_key_days = info.access_key_days.unwrap_or(old.info().access_key_days());
        let given = info.deletion_protection_except.as_deref();
        let exception = given.unwrap_or(old.info().deletion_protection_except());
        let stored = record::AccessSettings {
            version: info.version + 1,
            access_key_days,
            deletion_protection_except: exception.to_owned(),
            ..self.settings.to_stored()
        };
        txn.put_message(ACCESS_SETTINGS, &stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::PutAccessSettings(v1::PutAccessSettingsResponse {})
    }
}
