//! Tells who can still sign in, and which certificates matter. Both follow from the calendar's rows,
//! so the pages agree with `conclave doctor`.

use std::collections::BTreeMap;

use conclave_analysis::access::Model;
use conclave_analysis::enrolments::{Enrolment, EnrolmentJson};
use conclave_analysis::health::calendar::{Calendar, CalendarRowJson};
use conclave_input::time::now_ms;
use conclave_inspect::health::read_client_records;
use conclave_kms::calendar::{Facts, Records, Row, RowKind, is_client_certificate, last_valid_ms};
use conclave_proto::v1::{CertificateInfo, PrincipalInfo, StatusRequest};
use conclave_proto::{CertificateState, Feature};
use serde::Serialize;

use crate::api::call::Call;
use crate::web::response::CallResult;

/// The credentials of one account, with their rows in the calendar.
pub(in crate::api) struct Credentials {
    facts: Facts,
    calendar: Calendar,
    /// The positions of the rows, by their subject.
    rows: BTreeMap<String, Vec<usize>>,
    /// The positions in the inventory, by name.
    certificates: BTreeMap<String, Vec<usize>>,
}

/// Whether a principal can reach the cluster.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct SignIn {
    state: SignInState,
    /// The end of its last certificate, if known.
    until_ms: Option<u64>,
    /// The end of a replaced certificate that still works, although the present one does not.
    replaced_until_ms: Option<u64>,
    /// The due rows of its certificates and access keys.
    due: Vec<CalendarRowJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(test, derive(Debug, PartialEq, ts_rs::TS))]
enum SignInState {
    Certificate,
    AccessKey,
    /// It may have a certificate of the offline CA that it has never used.
    Unseen,
    LockedOut,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Certificate {
    name: String,
    kind: String,
    serial: String,
    state: String,
    not_before_ms: u64,
    not_after_ms: u64,
    last_use_ms: u64,
    token: Option<EnrolmentJson>,
    has_no_rights: bool,
    /// Whether its holder has moved on to another certificate.
    is_replaced: bool,
    /// Null if nothing depends on the certificate.
    row: Option<CalendarRowJson>,
}

impl Credentials {
    /// Reads as much as the person's rights allow. Asks only one node for its status.
    pub(in crate::api) async fn read(call: &Call, model: &Model) -> CallResult<Self> {
        Self::read_with(call, model, StatusRequest { local_only: true }).await
    }

    /// Like [`Self::read`], with the rows of all nodes' certificates.
    pub(super) async fn read_with_nodes(call: &Call, model: &Model) -> CallResult<Self> {
        Self::read_with(call, model, StatusRequest { local_only: false }).await
    }

    async fn read_with(call: &Call, model: &Model, request: StatusRequest) -> CallResult<Self> {
        let status = call.client().only_open().status(request).await?.value;
        let mut records = read_client_records(call.client(), &status, model).await?;
        if !Feature::Certificates.is_in(model.feature_level) {
            records.inventory = Some(Vec::new());
        }
        let own = call.own_certificate();
        Ok(Self::new(Facts { now_ms: now_ms(), status, own, listener: None, records }))
    }

    fn new(facts: Facts) -> Self {
        let calendar = Calendar::new(&facts);
        let rows = index(calendar.rows.iter().map(|row| &row.subject));
        let certificates = index(facts.records.inventory.iter().flatten().map(|it| &it.name));
        Self { facts, calendar, rows, certificates }
    }

    pub(super) fn records(&self) -> &Records {
        &self.facts.records
    }

    /// `None` if the person may not list the certificates.
    pub(super) fn describe_sign_in(&self, principal: &PrincipalInfo) -> Option<SignIn> {
        self.records().inventory.as_ref()?;
        let now_ms = self.facts.now_ms;
        let is_of_principal = |row: &&Row| {
            matches!(row.kind, RowKind::Person | RowKind::Client | RowKind::ClientRenewal)
        };
        let mut rows: Vec<_> = self.rows_of(&principal.name).filter(is_of_principal).collect();
        let known = self.certificates_of(&principal.name);
        let known = known.filter(|it| is_client_certificate(it) && !it.has_no_rights);
        let (valid, ended): (Vec<_>, Vec<_>) =
            known.partition(|it| it.is_in(CertificateState::Valid));
        let last_valid_ms_of =
            |all: Vec<&CertificateInfo>| all.into_iter().map(last_valid_ms).max();
        // A replaced certificate can outlast the one that its holder has now.
        let until_ms = rows.iter().map(|row| row.end_ms).max().or_else(|| last_valid_ms_of(ended));
        let has_certificate = rows.iter().any(|row| !row.has_ended(now_ms));
        let replaced_until_ms =
            last_valid_ms_of(valid).filter(|ms| !has_certificate && now_ms <= *ms);
        let keys = &principal.access_keys;
        let state = if has_certificate {
            SignInState::Certificate
        } else if keys.iter().any(|key| key.expires_ms == 0 || now_ms < key.expires_ms) {
            SignInState::AccessKey
        } else if until_ms.is_none() && principal.enrolment.is_none() {
            SignInState::Unseen
        } else {
            SignInState::LockedOut
        };
        for key in keys {
            let of_key = self.rows_of(&key.access_key_id);
            rows.extend(of_key.filter(|row| row.kind == RowKind::AccessKey));
        }
        let due = rows.into_iter().filter(|row| row.is_due(now_ms));
        Some(SignIn {
            state,
            until_ms: until_ms.filter(|ms| *ms != 0),
            replaced_until_ms,
            due: due.map(|row| self.calendar.row_to_json(row)).collect(),
        })
    }

    /// `info` must not be newer than the inventory, or it would pass as replaced.
    pub(super) fn describe_certificate(&self, info: &CertificateInfo) -> Certificate {
        let row = self.rows_of(&info.name).find(|row| is_row_of(row, info));
        Certificate {
            name: info.name.clone(),
            kind: info.kind.clone(),
            serial: info.serial.clone(),
            state: info.state.clone(),
            not_before_ms: info.not_before_ms,
            not_after_ms: info.not_after_ms,
            last_use_ms: info.last_use_ms,
            token: Enrolment::of_token(info).map(|token| token.summarize()),
            has_no_rights: info.has_no_rights,
            is_replaced: row.is_none() && self.has_successor(info),
            row: row.map(|row| self.calendar.row_to_json(row)),
        }
    }

    /// For a certificate without a row.
    fn has_successor(&self, info: &CertificateInfo) -> bool {
        let is_valid = info.is_in(CertificateState::Valid);
        if info.token.is_some() || !(is_valid || info.is_in(CertificateState::Expired)) {
            return false;
        }
        // A client's valid certificate lacks a row only once the client has given it up.
        let is_given_up = is_valid && is_client_certificate(info);
        let others = self.certificates_of(&info.name).filter(|it| it.serial != info.serial);
        let mut others = others.filter(|it| it.kind == info.kind && it.token.is_none());
        others.any(|it| is_given_up || it.not_before_ms > info.not_before_ms)
    }

    fn rows_of(&self, subject: &str) -> impl Iterator<Item = &Row> {
        self.rows.get(subject).into_iter().flatten().map(|at| &self.calendar.rows[*at])
    }

    fn certificates_of(&self, name: &str) -> impl Iterator<Item = &CertificateInfo> {
        let inventory = self.records().inventory.as_deref().unwrap_or_default();
        self.certificates.get(name).into_iter().flatten().map(move |at| &inventory[*at])
    }
}

fn index<'a>(names: impl Iterator<Item = &'a String>) -> BTreeMap<String, Vec<usize>> {
    let mut positions = BTreeMap::<String, Vec<usize>>::new();
    for (position, name) in names.enumerate() {
        positions.entry(name.clone()).or_default().push(position);
    }
    positions
}

/// For a row with the certificate's name. A node reports the ends of its certificates, but no serials.
fn is_row_of(row: &Row, info: &CertificateInfo) -> bool {
    match row.kind {
        RowKind::NodeRenewal | RowKind::NodeCertificate | RowKind::ConfiguredCertificate => {
            info.kind == "node" && row.end_ms == info.not_after_ms
        }
        _ => info.kind == "client" && row.serial == info.serial,
    }
}

#[cfg(test)]
mod tests {
    use conclave_input::time::DAY_MS;
    use conclave_proto::v1::{AccessKeyInfo, EnrolmentInfo};
    use serde_json::json;

    use super::*;

    const TODAY: u64 = 20_000;

    /// From the offline CA, for 398 days, and used only on its first day.
    fn certificate(serial: &str, last_day: u64) -> CertificateInfo {
        let not_before_ms = (last_day - 398) * DAY_MS;
        CertificateInfo {
            kind: "client".to_owned(),
            name: "app".to_owned(),
            serial: serial.to_owned(),
            state: if last_day < TODAY { "expired" } else { "valid" }.to_owned(),
            not_before_ms,
            not_after_ms: last_day * DAY_MS,
            first_use_ms: not_before_ms,
            last_use_ms: not_before_ms,
            ..Default::default()
        }
    }

    fn app() -> PrincipalInfo {
        PrincipalInfo { name: "app".to_owned(), ..Default::default() }
    }

    fn credentials(principal: &PrincipalInfo, inventory: &[CertificateInfo]) -> Credentials {
        let principals = vec![principal.clone()];
        let records =
            Records { principals, inventory: Some(inventory.to_vec()), ..Default::default() };
        Credentials::new(Facts { now_ms: TODAY * DAY_MS, records, ..Default::default() })
    }

    #[test]
    fn a_principal_signs_in_only_with_a_credential_that_works() {
        use SignInState::{AccessKey, Certificate, LockedOut, Unseen};
        let with_key = PrincipalInfo { access_keys: vec![AccessKeyInfo::default()], ..app() };
        let enrolled = PrincipalInfo { enrolment: Some(EnrolmentInfo::default()), ..app() };
        let revoked = CertificateInfo {
            state: "revoked".to_owned(),
            revoked_ms: (TODAY - 1) * DAY_MS,
            ..certificate("01", TODAY + 200)
        };
        let without_rights =
            CertificateInfo { has_no_rights: true, ..certificate("01", TODAY + 200) };
        // The last columns are the day of the end, and the number of due rows.
        for (principal, held, state, until, due) in [
            (app(), Some(certificate("01", TODAY + 200)), Certificate, Some(TODAY + 200), 0),
            (app(), Some(certificate("01", TODAY + 19)), Certificate, Some(TODAY + 19), 1),
            (app(), Some(certificate("01", TODAY - 300)), LockedOut, Some(TODAY - 300), 1),
            (with_key, Some(certificate("01", TODAY - 300)), AccessKey, Some(TODAY - 300), 0),
            (app(), Some(revoked), LockedOut, Some(TODAY - 1), 0),
            (app(), Some(without_rights), Unseen, None, 0),
            (app(), None, Unseen, None, 0),
            (enrolled, None, LockedOut, None, 1),
        ] {
            let found = credentials(&principal, held.as_slice()).describe_sign_in(&principal);
            let found = found.unwrap();
            let expected = (state, until.map(|day| day * DAY_MS), due);
            assert_eq!((found.state, found.until_ms, found.due.len()), expected, "{held:?}");
        }
    }

    #[test]
    fn a_replaced_certificate_that_outlasts_a_revocation_is_reported() {
        // The second serial is two renewals after the first, and both depend on the name.
        let name = || "key-user".to_owned();
        let principal = PrincipalInfo { name: name(), ..app() };
        let first = CertificateInfo {
            name: name(),
            ..certificate("77bd7b9ae8d800ef313d3a61a3fff8c6", TODAY + 200)
        };
        let revoked = CertificateInfo {
            name: name(),
            state: "revoked".to_owned(),
            revoked_ms: (TODAY - 1) * DAY_MS,
            ..certificate("6f6e9448b0286b000002967bbbe8184e28af5660", TODAY + 300)
        };
        let inventory = [first, revoked];
        let describe = |count: usize| {
            credentials(&principal, &inventory[..count]).describe_sign_in(&principal).unwrap()
        };
        assert_eq!(describe(1).replaced_until_ms, None);
        let found = describe(2);
        assert_eq!(found.until_ms, Some((TODAY - 1) * DAY_MS));
        assert_eq!(found.replaced_until_ms, Some((TODAY + 200) * DAY_MS));
    }

    #[test]
    fn nobody_is_called_locked_out_without_the_inventory() {
        assert!(Credentials::new(Facts::default()).describe_sign_in(&app()).is_none());
    }

    #[test]
    fn a_certificate_is_due_only_until_it_is_replaced() {
        for last_day in [TODAY - 10, TODAY + 19] {
            let inventory = [certificate("01", last_day), certificate("02", TODAY + 300)];
            let describe = |count: usize, position: usize| {
                let credentials = credentials(&app(), &inventory[..count]);
                let described = json!(credentials.describe_certificate(&inventory[position]));
                json!([described["is_replaced"], described["row"]["is_due"]])
            };
            assert_eq!(describe(1, 0), json!([false, true]));
            assert_eq!(describe(2, 0), json!([true, null]));
            assert_eq!(describe(2, 1), json!([false, false]));
        }
    }
}
