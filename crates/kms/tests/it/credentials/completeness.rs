//! No credential lacks its row. A credential is in a field of `Caller`, or is checked against a
//! record, so a new kind breaks one of the exhaustive patterns here.

use std::collections::BTreeSet;

use conclave_kms::Caller;
use conclave_kms::calendar::RowKind;
use conclave_kms::certificates::{CertificateStatus, certificate_status};
use conclave_pki::IdentityKind;
use conclave_store::{Kind, View};

use super::kinds::CredentialKind;
use super::trial::{Setting, Trial};

#[test]
fn each_row_tests_the_credential_that_it_names() {
    use CredentialKind::*;
    for kind in CredentialKind::ALL {
        let mut trial = Trial::new(*kind, Setting::FirstAccount);
        let presented = trial.create(None);
        let caller = trial.authenticate(&presented).unwrap();
        let expected = match kind {
            WebIdentityToken | LinkedDomain => None,
            // A colleague's request carries the signatures.
            Approval | SecondPerson | ShareSignatures => Some(RootCertificate),
            ReplacementToken => Some(EnrolmentToken),
            // Only the record of its family tells the two apart.
            CertificateWithoutRights => Some(IssuedCertificate),
            _ => Some(*kind),
        };
        assert_eq!(kind_in(&caller, &trial.service.store), expected);
    }
}

#[test]
fn each_row_is_checked_against_a_record() {
    let checked: BTreeSet<_> = Kind::ALL.into_iter().flat_map(kinds_checked_against).collect();
    assert_eq!(checked, CredentialKind::ALL.iter().collect());
}

#[test]
fn each_credential_that_lasts_has_a_row_in_the_calendar_and_each_row_has_its_source() {
    use RowKind::*;
    let of_credentials =
        CredentialKind::ALL.iter().filter_map(|kind| rows_of(*kind).ok()).flatten();
    // What ends although it authenticates no request in the core.
    let others = [
        NodeRenewal,
        NodeCertificate,
        ConfiguredCertificate,
        AgentListener,
        XksListener,
        KmsSeal,
        KeyMaterial,
    ];
    let listed: BTreeSet<_> = of_credentials.chain(&others).collect();
    assert_eq!(listed, RowKind::ALL.iter().collect());
}

/// The rows that warn of a credential's end, or the reason why it has none.
fn rows_of(kind: CredentialKind) -> Result<&'static [RowKind], &'static str> {
    use RowKind::*;
    match kind {
        CredentialKind::RootCertificate => {
            Ok(&[Person, Client, ClientWithoutPrincipal, CaFile, IntermediateCa, RootCa])
        }
        CredentialKind::IssuedCertificate => {
            Ok(&[Person, Client, ClientRenewal, AccountPeople, AccountLockedOut, IssuingCa])
        }
        CredentialKind::CertificateWithoutRights => Ok(&[ClientWithoutPrincipal, IssuingCa]),
        CredentialKind::AccessKey | CredentialKind::XksAccessKey => Ok(&[AccessKey]),
        CredentialKind::WebIdentityToken => Ok(&[IssuerCa]),
        CredentialKind::ShareSignatures => Ok(&[ShareProof]),
        CredentialKind::LinkedDomain => Ok(&[Link]),
        CredentialKind::Session => Err("lasts at most 12 hours, and its holder logs in again"),
        CredentialKind::EnrolmentToken | CredentialKind::ReplacementToken => {
            Err("lasts at most a week, and is meant for one use")
        }
        CredentialKind::Approval | CredentialKind::SecondPerson => {
            Err("lasts at most two weeks, and belongs to one request")
        }
    }
}

/// The credential that the decision finds in the caller.
fn kind_in(caller: &Caller, view: &dyn View) -> Option<CredentialKind> {
    let Caller {
        certificate,
        access_key_id,
        session,
        principal: _,
        certificate_serial: _,
        source_address: _,
        proxy_address: _,
        user_agent: _,
        reason: _,
        request_id: _,
        retry_of: _,
    } = caller;
    let certificate = match (certificate, access_key_id, session) {
        (Some(certificate), None, None) => certificate,
        (None, Some(id), None) if id.is_for_xks() => return Some(CredentialKind::XksAccessKey),
        (None, Some(_), None) => return Some(CredentialKind::AccessKey),
        (None, None, Some(_)) => return Some(CredentialKind::Session),
        (None, None, None) => return None,
        _ => panic!("two credentials in {caller:?}"),
    };
    match (certificate.kind(), certificate_status(view, certificate).unwrap()) {
        // A node's TLS key alone authorizes no request.
        (IdentityKind::Node, _) => None,
        (IdentityKind::Client, CertificateStatus::Revoked | CertificateStatus::Unrecorded) => None,
        (IdentityKind::Client, CertificateStatus::Token) => Some(CredentialKind::EnrolmentToken),
        (IdentityKind::Client, CertificateStatus::Good) => match certificate.is_from_issuing_ca() {
            true => Some(CredentialKind::IssuedCertificate),
            false => Some(CredentialKind::RootCertificate),
        },
    }
}

/// The credentials that a kind of record makes valid.
fn kinds_checked_against(record: Kind) -> &'static [CredentialKind] {
    use CredentialKind::*;
    match record {
        Kind::CertificateFamily => {
            &[RootCertificate, IssuedCertificate, CertificateWithoutRights, EnrolmentToken]
        }
        Kind::CertificateEntry | Kind::IssuingCa => &[EnrolmentToken, ReplacementToken],
        Kind::Principal => &[AccessKey, XksAccessKey],
        Kind::Issuer | Kind::RoleTrusts => &[WebIdentityToken, Session],
        Kind::Approval | Kind::Removals => &[Approval, SecondPerson],
        Kind::OperatorKey => &[ShareSignatures],
        Kind::Link => &[LinkedDomain],
        // The server checks the credentials of nodes, outside any request.
        Kind::Members | Kind::Admissions | Kind::ShareEpoch => &[],
        // These records give rights to a caller who is known already.
        Kind::Role | Kind::AccessSettings | Kind::KeyPolicy | Kind::Grant | Kind::Services => &[],
        Kind::Domain
        | Kind::ShareCounter
        | Kind::DomainKeys
        | Kind::PublicKeys
        | Kind::ShareProofs
        | Kind::Backups
        | Kind::AuditCursors
        | Kind::Drills
        | Kind::FeatureLevel
        | Kind::Placement
        | Kind::ClientHold
        | Kind::Erasure
        | Kind::KeyStore
        | Kind::KeyStoreKey
        | Kind::Unsaved
        | Kind::IndexKey
        | Kind::AuditKey
        | Kind::AuditSigningKey
        | Kind::Key
        | Kind::Alias
        | Kind::ScheduledAction
        | Kind::Tombstone
        | Kind::Residency
        | Kind::Account
        | Kind::AccountIndex
        | Kind::StoredKey
        | Kind::StoredKeyName
        | Kind::SyncTask => &[],
    }
}
