//! No field of the protos that looks like an end lacks its row, or a reason.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use conclave_kms::calendar::RowKind;

/// The parts of a field's name that suggest an end.
const WORDS: [&str; 7] =
    ["expir", "not_after", "until", "valid_to", "end_ms", "deadline", "renew_after"];

/// The row of each `Message.field`.
const WITH_ROW: [(RowKind, &str); 9] = [
    (
        RowKind::Client,
        "CertificateInfo.not_after_ms CertificateEntry.not_after_ms FamilyMember.not_after_ms \
         RenewCertificateResponse.not_after_ms EnrolClientResponse.not_after_ms \
         IssueCertificateResponse.not_after_ms ChangeIdentity.not_after_ms",
    ),
    (
        RowKind::NodeCertificate,
        "EndDate.end_ms NodeStatus.certificate_not_after NodeStatus.certificate_renew_after \
         NodeStatusResponse.certificate_not_after NodeStatusResponse.certificate_renew_after",
    ),
    (
        RowKind::RootCa,
        "NodeStatus.ca_not_after NodeStatus.ca_renew_after NodeStatusResponse.ca_not_after \
         NodeStatusResponse.ca_renew_after",
    ),
    (RowKind::IssuingCa, "GetIssuingCaResponse.not_after_ms"),
    (RowKind::IssuerCa, "FollowingInfo.ca_not_after_ms"),
    (RowKind::KmsSeal, "KmsSealStatus.certificate_not_after KmsSealStatus.certificate_renew_after"),
    (RowKind::ShareProof, "ProveShareResponse.valid_until_ms OperatorShareStatus.valid_until_ms"),
    (
        RowKind::AccessKey,
        "AccessKey.expires_ms AccessKeyInfo.expires_ms CreateAccessKeyResponse.expires_ms",
    ),
    (
        RowKind::KeyMaterial,
        "BackingKey.valid_to_ms KeyMetadata.valid_to_ms KeyMetadata.expiration_model \
         ImportKeyMaterialRequest.valid_to_ms ImportKeyMaterialRequest.expiration_model \
         RotationsListEntry.valid_to_ms RotationsListEntry.expiration_model \
         SearchKeysRequest.has_expiring_material",
    ),
];

/// The reason why each `Message.field` has none.
const WITHOUT_ROW: [(&str, &str); 4] = [
    (
        "meant to end within hours or days, and its holder asks for another",
        "Approval.expires_ms ApprovalStatement.expires_ms CreateEnrolmentTokenResponse.not_after_ms \
         Session.expires_ms AssumeRoleWithWebIdentityResponse.expiration_ms \
         GetParametersForImportResponse.parameters_valid_to_ms GiveRole.until_ms \
         GiveRoleRequest.until_ms RequestRoleResponse.until_ms TemporaryRole.until_ms \
         TemporaryRoleInfo.until_ms",
    ),
    ("the leader renews it, and reports a failure as a finding", "FollowingInfo.keys_expire_ms"),
    ("the operators' own choice, and nothing stops working", "ArchiveSummary.expires_days"),
    (
        "the end of a period, and not of anything that somebody depends on",
        "ChainDamage.restorable_until_ms RestartReadiness.restorable_until_ms Drills.last_end_ms \
         JournalRepository.adopt_until_ms JournalRestores.uses_unknown_until_ms \
         ListAuditRequest.until_ms UnreadEntries.end_ms Totp.locked_until_ms",
    ),
];

fn collect_fields(dir: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_fields(&path, found);
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.lines().map(|line| line.split("//").next().unwrap());
        let words = Vec::from_iter(code.flat_map(str::split_whitespace));
        let mut message = "";
        for pair in words.windows(2) {
            if pair[0] == "message" && pair[1] != "=" {
                message = pair[1];
            } else if pair[1] == "=" && WORDS.iter().any(|word| pair[0].contains(word)) {
                found.insert(format!("{message}.{}", pair[0]));
            }
        }
    }
}

#[test]
fn each_end_in_the_protos_has_a_row_or_a_reason() {
    let mut found = BTreeSet::new();
    collect_fields(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/conclave"), &mut found);
    let lists = WITH_ROW
        .iter()
        .map(|(_, fields)| fields)
        .chain(WITHOUT_ROW.iter().map(|(_, fields)| fields));
    let judged: BTreeSet<_> =
        lists.flat_map(|fields| fields.split(' ')).map(str::to_owned).collect();
    let (new, gone) = (&found - &judged, &judged - &found);
    assert!(
        found == judged,
        "give {new:?} a row in the calendar, or a reason; no proto has {gone:?}"
    );
}
