//! Events in the shape `cloudtrail`, and the annotations behind them.

use conclave_audit::action::AuditAction;
use conclave_audit::annotation::{Annotations, attach_user_agent, find_policy_text, policy_digest};
use conclave_audit::event::gaps::GapFinder;
use conclave_audit::event::{EventSource, Shape};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::{check_entry, new_entry};
use conclave_proto::audit::{Entry, Outcome};
use serde_json::{Value, json};

use crate::common::{TIME, exported, head, origin, pair};

const KEY: &str = "arn:aws:kms:eu-1:111122223333:key/1234abcd-12ab-44cd-86ef-1234567890ab";
const OPEN_POLICY: &str = r#"{"Statement": [{"Sid": "a \" b\\", "Effect": "Allow",
  "Principal": {"AWS": "*"}, "Action": "kms:Encrypt", "Resource": "*"}]}"#;

fn call(action: &str, parameters: &[(&str, &str)]) -> Entry {
    let entry = Entry {
        time_ms: TIME,
        request_id: "01J-a".into(),
        principal: "ada".into(),
        certificate_serial: "0a1b".into(),
        source_address: "10.0.0.9:5123".into(),
        node: "n1".into(),
        action: action.into(),
        resources: vec![KEY.into()],
        parameters: parameters.iter().map(|(name, value)| pair(name, value)).collect(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    };
    new_entry(entry).unwrap()
}

fn annotated(mut entry: Entry, fill: impl FnOnce(&mut Annotations)) -> Entry {
    let mut annotations = Annotations::default();
    fill(&mut annotations);
    annotations.attach(&mut entry);
    attach_user_agent(&mut entry, "aws-cli/2.17.0 md/command#kms");
    entry
}

fn put_policy(text: &str) -> Entry {
    annotated(call("PutKeyPolicy", &[("PolicySha256", &policy_digest(text))]), |it| {
        it.add_policy(text);
        it.add_replaced_policy(None, "{}");
    })
}

fn encode(shape: Shape, entry: Entry, bytes_max: usize) -> String {
    let source =
        EventSource { origin: origin().to_string(), account: "111122223333".into(), shape };
    let mut decrypted = DecryptedEntry { entry, ..(&exported(1)[0]).try_into().unwrap() };
    decrypted.data.time_ms += 987;
    source.encode_within(&decrypted, &head(0).hash, bytes_max)
}

fn parse(line: &str) -> Value {
    serde_json::from_str(line).unwrap()
}

fn examples() -> Vec<Entry> {
    let digest = policy_digest(OPEN_POLICY);
    let by_node = |entry| Entry { principal: "node/n1".into(), source_address: "".into(), ..entry };
    let with_context = |entry| Entry { encryption_context: vec![pair("Tenant", "7")], ..entry };
    let failed = |outcome: Outcome, reason: &str, entry| Entry {
        outcome: outcome.into(),
        reason: reason.into(),
        ..entry
    };
    let create = [
        ("KeySpec", "SYMMETRIC_DEFAULT"),
        ("KeyUsage", "ENCRYPT_DECRYPT"),
        ("Origin", "EXTERNAL"),
        ("Tag.a.b", "1"),
    ];
    let grant = [
        ("GranteePrincipal", "uma"),
        ("Operations", "Decrypt,Encrypt"),
        ("EncryptionContextSubset.Tenant", "7"),
    ];
    let role = Entry {
        resources: vec!["role/backup".into()],
        ..call("CreateRole", &[("PolicySha256.main", &digest)])
    };
    let replica =
        call("SynchronizeMultiRegionKey", &[("Created", "true"), ("PolicySha256", &digest)]);
    let bypassing = [("BypassPolicyLockoutSafetyCheck", "true"), ("PolicySha256", digest.as_str())];
    vec![
        annotated(call("CreateKey", &create), |it| {
            it.add_default_policy("{}", &policy_digest("{}"))
        }),
        put_policy(OPEN_POLICY),
        failed(
            Outcome::Denied,
            "AccessDeniedException: No: never",
            call("PutKeyPolicy", &bypassing),
        ),
        annotated(call("ScheduleKeyDeletion", &[("PendingWindowInDays", "7")]), |it| {
            it.add_result("KeyState", "PendingDeletion".into());
            it.add_result("DeletionDate", (TIME + 7 * 86_400_000).to_string());
        }),
        failed(
            Outcome::Refused,
            &format!("KMSInvalidStateException: {KEY} is pending deletion."),
            with_context(call("Encrypt", &[("KeyId", "arn:aws:kms:eu-1:111122223333:alias/pay")])),
        ),
        with_context(call("Decrypt", &[("EncryptionAlgorithm", "SYMMETRIC_DEFAULT")])),
        with_context(call("ReEncrypt", &[("DestinationEncryptionContext.Tenant", "8")])),
        annotated(call("CreateGrant", &grant), |it| it.add_result("GrantId", "f020".into())),
        call("ImportKeyMaterial", &[("ValidTo", "1798833600000")]),
        call("UntagResource", &[("Tag.a", ""), ("Tag.b", "")]),
        Entry { access_key_id: "CK01".into(), resources: Vec::new(), ..call("ListKeys", &[]) },
        annotated(role, |it| it.add_policy(OPEN_POLICY)),
        by_node(call("DestroyKey", &[])),
        {
            let (mut entry, mut annotations) = (by_node(replica), Annotations::default());
            annotations.add_policy(OPEN_POLICY);
            annotations.attach(&mut entry);
            entry
        },
    ]
}

#[test]
fn golden_cloudtrail_events() {
    let line = |entry| encode(Shape::CloudTrail, entry, usize::MAX) + "\n";
    let lines: String = examples().into_iter().map(line).collect();
    assert_eq!(lines, include_str!("../golden/cloudtrail.jsonl"));
}

#[test]
fn annotations_never_change_an_event_of_the_default_shape() {
    let policy = "x".repeat(30_000);
    let bare = call("PutKeyPolicy", &[("PolicySha256", &policy_digest(&policy))]);
    let padded = |entry| Entry { reason: "\u{1}".repeat(2_000), outcome: 3, ..entry };
    for bytes_max in [8_000, usize::MAX] {
        let [bare, annotated] = [bare.clone(), put_policy(&policy)]
            .map(|entry| encode(Shape::Conclave, padded(entry), bytes_max));
        assert_eq!(annotated, bare);
    }
}

#[test]
fn both_shapes_are_copies_of_one_event() {
    let mut finder = GapFinder::default();
    for shape in [Shape::CloudTrail, Shape::Conclave] {
        finder.push_line(&encode(shape, put_policy(OPEN_POLICY), usize::MAX));
    }
    let report = finder.finish(0..1);
    assert_eq!((report.events, report.duplicates, report.shape), (1, 1, Shape::CloudTrail));
    assert!(report.conflicts.is_empty() && report.missing.is_empty());
}

#[test]
fn white_space_cannot_push_a_policy_out_of_an_event() {
    let padded = OPEN_POLICY.replacen('[', &format!("{}[", "\n".repeat(32_000)), 1);
    let event = parse(&encode(Shape::CloudTrail, put_policy(&padded), 8_000));
    let parameters = &event["requestParameters"];
    assert_eq!(parse(parameters["policy"].as_str().unwrap()), parse(OPEN_POLICY));
    assert_eq!(parameters["policySha256"], policy_digest(&padded));
    assert_eq!(event["additionalEventData"]["shortened"]["members"], json!(["requestParameters"]));
}

#[test]
fn a_long_policy_is_cut_and_keeps_its_digest() {
    let long = OPEN_POLICY.replace("Allow", &"x".repeat(30_000));
    let line = encode(Shape::CloudTrail, put_policy(&long), 8_000);
    let parameters = &parse(&line)["requestParameters"];
    assert!(line.len() <= 8_000 && parameters["policy"].as_str().unwrap().ends_with(" bytes)"));
    assert_eq!(parameters["policySha256"], policy_digest(&long));
    assert_eq!(parameters["keyId"], KEY);
}

#[test]
fn a_full_entry_keeps_the_new_policy_and_the_digest_of_the_replaced_policy() {
    let [new, replaced] = ["n", "r"].map(|letter| letter.repeat(32 << 10));
    let entry = annotated(call("PutKeyPolicy", &[]), |it| {
        it.add_replaced_policy(None, &replaced);
        it.add_policy(&new);
    });
    check_entry(&entry).unwrap();
    assert_eq!(find_policy_text(&entry, &policy_digest(&new)), Some(new.as_str()));
    assert_eq!(find_policy_text(&entry, &policy_digest(&replaced)), None);
    let digest = pair("Result.ReplacedPolicySha256", &policy_digest(&replaced));
    assert!(entry.parameters.contains(&digest));
}

#[test]
fn a_long_user_agent_is_cut_between_characters() {
    let mut entry = call("DisableKey", &[]);
    attach_user_agent(&mut entry, &"€".repeat(5_000));
    assert_eq!(entry.parameters, [pair("UserAgent", &"€".repeat(170))]);
}

#[test]
fn a_subject_is_a_web_identity_and_then_an_assumed_role() {
    let event = |action, roles| {
        let entry = Entry {
            principal: "oidc/ci/repo:a/b".into(),
            access_key_id: "CT1".into(),
            roles,
            ..call(action, &[("RoleSessionName", "job")])
        };
        parse(&encode(Shape::CloudTrail, entry, usize::MAX))
    };
    let login = event("AssumeRoleWithWebIdentity", Vec::new());
    assert_eq!(login["eventSource"], "sts.amazonaws.com");
    assert_eq!(login["userIdentity"]["type"], "WebIdentityUser");
    assert_eq!(login["userIdentity"]["userName"], "repo:a/b");
    assert_eq!(login["responseElements"]["credentials"]["accessKeyId"], "CT1");
    let user = &event("Decrypt", vec!["app".into()])["userIdentity"];
    assert_eq!(user["type"], "AssumedRole");
    assert_eq!(user["principalId"], "oidc/ci/repo:a/b");
    assert_eq!(user["arn"], "arn:aws:sts::111122223333:assumed-role/app/job");
    assert_eq!(user["sessionContext"]["sessionIssuer"]["userName"], "app");
}

#[test]
fn only_reads_uses_and_logins_are_read_only() {
    let others = "AssumeRoleWithWebIdentity Decapsulate Decrypt DeriveSharedSecret Encapsulate \
        Encrypt ExportAudit GenerateMac GenerateRandom PrepareCertificate ReEncrypt SearchKeys Sign \
        Verify VerifyMac";
    for name in AuditAction::ALL.iter().map(|action| action.name()) {
        let starts = ["Describe", "Get", "List", "GenerateDataKey"];
        let is_read = starts.iter().any(|start| name.starts_with(start))
            || others.split(' ').any(|other| other == name);
        let event = parse(&encode(Shape::CloudTrail, call(name, &[]), 1 << 20));
        assert_eq!(event["readOnly"], is_read, "{name}");
    }
}
