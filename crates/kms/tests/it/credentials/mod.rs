//! Each kind of credential against each control. For a cell, a request with the credential succeeds,
//! the control takes effect, and the same request is sent again.

mod base32;
mod completeness;
mod controls;
mod kinds;
mod trial;

use std::fmt::Write;

pub(crate) use self::base32::decode_totp_secret;
use self::controls::Limit::{Anonymous, Apart, Ordinary};
use self::controls::Verdict::{AtCreation, AtUse, Refused, Works};
use self::controls::{Control, Limit, Verdict};
use self::kinds::CredentialKind;
use self::trial::{Setting, Trial};

const COLUMNS: [Control; 11] = [
    Control::RemovedPrincipal,
    Control::Revocation,
    Control::RemovedRole,
    Control::Approvals,
    Control::SecondFactor,
    Control::Network,
    Control::Restore,
    Control::OlderRestore,
    Control::Suspension,
    Control::SuspendedPrincipal,
    Control::ResumedPrincipal,
];

#[rustfmt::skip]
fn expected_row(kind: CredentialKind) -> ([Verdict; COLUMNS.len()], Limit) {
    use CredentialKind::*;
    match kind {
        //                    removed   revo-    removed                second                           older    suspended  suspended  resumed    rate
        //                    principal cation   role     approvals     factor      network     restore  restore  account    principal  principal  limit
        RootCertificate =>   ([Refused, Refused, Refused, AtUse,        AtUse,      AtUse,      Works,   Works,   Refused,   Refused,   Works],    Apart),
        IssuedCertificate => ([Refused, Refused, Refused, AtUse,        AtUse,      AtUse,      Works,   Refused, Refused,   Refused,   Works],    Apart),
        // It passes no authorization, so no role and no policy reaches it.
        CertificateWithoutRights =>
                             ([Refused, Refused, Works,   Works,        Works,      Works,      Works,   Refused, Works,     Works,     Works],    Apart),
        AccessKey =>         ([Refused, Refused, Refused, AtUse,        Refused,    AtUse,      Works,   Refused, Refused,   Refused,   Works],    Anonymous),
        // AWS would not wait for approvals.
        XksAccessKey =>      ([Refused, Refused, Refused, Refused,      Refused,    AtUse,      Works,   Refused, Refused,   Refused,   Works],    Anonymous),
        // A trust authorizes the exchange. The role's policies then apply to the session.
        WebIdentityToken =>  ([Refused, Refused, Refused, Works,        Works,      Works,      Works,   Works,   Refused,   Works,     Works],    Anonymous),
        // Any approver could be behind a session.
        Session =>           ([Refused, Refused, Refused, Refused,      Refused,    AtUse,      Refused, Refused, Refused,   Works,     Works],    Apart),
        EnrolmentToken =>    ([Refused, Refused, Refused, AtCreation,   AtCreation, AtCreation, Refused, Refused, Refused,   Refused,   Refused],  Apart),
        ReplacementToken =>  ([Refused, Refused, Refused, AtCreation,   AtCreation, AtCreation, Refused, Refused, Refused,   Refused,   Refused],  Apart),
        // The settings name an approver, so it needs no role. An approval of an approval is not stored.
        Approval =>          ([Refused, Refused, Works,   Works,        AtCreation, AtCreation, Refused, Refused, Works,     Refused,   Refused],  Ordinary),
        SecondPerson =>      ([Refused, Refused, Refused, Works,        AtCreation, AtCreation, Refused, Refused, Refused,   Refused,   Refused],  Ordinary),
        // Share holders and linked domains are no principals, so no role and no policy reaches them.
        ShareSignatures =>   ([Works,   Refused, Works,   Works,        Works,      Works,      Refused, Refused, Works,     Works,     Works],    Ordinary),
        LinkedDomain =>      ([Refused, Refused, Works,   Works,        Works,      Works,      Refused, Refused, Works,     Works,     Works],    Ordinary),
    }
}

#[test]
fn each_credential_answers_each_control_as_the_table_says() {
    compare_with_table(CredentialKind::ALL, Setting::FirstAccount);
}

#[test]
fn the_table_holds_for_the_credentials_of_a_further_account() {
    use CredentialKind::{Approval, LinkedDomain, ShareSignatures};
    // Approvers, share holders and links belong to the domain.
    let mut kinds = CredentialKind::ALL.to_vec();
    kinds.retain(|kind| !matches!(kind, Approval | ShareSignatures | LinkedDomain));
    compare_with_table(&kinds, Setting::FurtherAccount);
}

#[test]
fn no_control_of_a_further_accounts_operator_reaches_a_credential_of_the_first() {
    for kind in CredentialKind::ALL {
        let mut trial = Trial::new(*kind, Setting::ForeignOperator);
        for control in COLUMNS.into_iter().filter(|control| control.is_request(*kind)) {
            assert_eq!(control.judge(&mut trial), (Works, String::new()), "{kind:?}, {control:?}");
        }
    }
}

fn compare_with_table(kinds: &[CredentialKind], setting: Setting) {
    let mut differences = String::new();
    for kind in kinds {
        let (verdicts, limit) = expected_row(*kind);
        let mut trial = Trial::new(*kind, setting);
        for (control, expected) in COLUMNS.into_iter().zip(verdicts) {
            let (found, reason) = control.judge(&mut trial);
            // The suspension of a team does not reach the first account.
            let is_spared =
                matches!(control, Control::Suspension) && setting == Setting::FirstAccount;
            let expected = if is_spared { Works } else { expected };
            if found != expected {
                writeln!(differences, "{kind:?}, {control:?}: {found:?} {reason}").unwrap();
            }
        }
        let found = controls::judge_rate_limit(&mut trial);
        if found != limit {
            writeln!(differences, "{kind:?}, rate limit: {found:?}").unwrap();
        }
    }
    assert!(differences.is_empty(), "these cells differ from the table:\n{differences}");
}
