//! What each account sees of the one log: listings, their cost, and events.

use conclave_audit::accounts::{AccountView, OTHER_ACCOUNT, caller_account, explanation_part};
use conclave_audit::event::gaps::GapFinder;
use conclave_audit::event::{EventSource, Shape};
use conclave_audit::export::DecryptedEntry;
use conclave_audit::index::{Host, Index, Indexer, MemoryHost, Query};
use conclave_audit::parameters::{ACCOUNT, CALLER_ACCOUNT};
use conclave_audit::{check_entry, encode_entry};
use conclave_proto::audit::{
    AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome,
};
use conclave_proto::v1::ListAuditResponse;
use serde_json::Value;

use crate::common::{exported, head, origin, pair};

const FIRST: &str = "000000000000";
/// The account of the caller. All its names contain `CALLER`.
const CALLER: &str = "111111111111";
/// The account of the key. All names in its policies contain `OWNER`.
const OWNER: &str = "222222222222";
const CREATED_MS: u64 = 1_000;

fn show(account: &str, entry: &Entry) -> Option<Entry> {
    let view = AccountView {
        account: account.into(),
        name: "team".into(),
        first_account: FIRST.into(),
        since_ms: CREATED_MS,
    };
    view.show(entry.clone()).inspect(|shown| check_entry(shown).unwrap())
}

fn key_arn(account: &str, id: &str) -> String {
    format!("arn:aws:kms:eu:{account}:key/{id}")
}

/// A successful Decrypt with the owner's key.
fn shared_use() -> Entry {
    let values = ["aws:PrincipalTag/CALLER", "aws:ResourceTag/OWNER"];
    Entry {
        time_ms: CREATED_MS,
        request_id: "request-1".into(),
        principal: "kim".into(),
        certificate_serial: "CALLER".into(),
        access_key_id: "CALLER".into(),
        action: "Decrypt".into(),
        resources: vec![key_arn(OWNER, "shared")],
        parameters: vec![pair(CALLER_ACCOUNT, CALLER), pair("RoleSessionName", "CALLER")],
        encryption_context: vec![pair("invoice", "7")],
        outcome: Outcome::Success.into(),
        decided_by: vec!["key-policy#OWNER".into(), "role:CALLER/policy#0".into()],
        roles: vec!["CALLER".into()],
        temporary_roles: vec![pair("CALLER", "CALLER")],
        approval: Some(Approval { statement: b"CALLER".into(), signatures: Vec::new() }),
        checks: vec![AccessCheck {
            action: "kms:Decrypt".into(),
            resource: key_arn(OWNER, "shared"),
            values: values.map(|key| ConditionValue { key: key.into(), values: vec![] }).into(),
            allowed: true,
            explanation: String::new(),
        }],
        ..Entry::default()
    }
}

fn denial(explanation: String) -> Entry {
    let mut entry = Entry {
        outcome: Outcome::Denied.into(),
        reason: "AccessDeniedException: kim is not allowed".into(),
        decided_by: vec!["default:deny".into()],
        ..shared_use()
    };
    entry.checks[0] = AccessCheck { allowed: false, explanation, ..entry.checks[0].clone() };
    entry
}

#[track_caller]
fn assert_hidden(entry: &Entry, marker: &str) {
    let text = String::from_utf8_lossy(&encode_entry(entry)).into_owned();
    assert!(text.contains(&entry.action) && !text.contains(marker), "{marker} in {text:?}");
}

#[test]
fn each_side_of_a_shared_key_sees_only_its_own_statements() {
    let of_caller = show(CALLER, &shared_use()).unwrap();
    assert_eq!(of_caller.decided_by, ["role:CALLER/policy#0", OTHER_ACCOUNT]);
    assert_hidden(&of_caller, "OWNER");

    let of_owner = show(OWNER, &shared_use()).unwrap();
    assert_eq!(of_owner.decided_by, ["key-policy#OWNER", OTHER_ACCOUNT]);
    assert_eq!((of_owner.principal.as_str(), caller_account(&of_owner)), ("kim", Some(CALLER)));
    assert_eq!(of_owner.encryption_context, [pair("invoice", "7")]);
    assert_eq!(of_owner.approval, None);
    assert_hidden(&of_owner, "CALLER");

    assert_eq!(show("333333333333", &shared_use()), None);
}

#[test]
fn each_side_sees_its_own_part_of_an_explanation() {
    let parts = [(OWNER, "The OWNER denies.\n  Ask."), (CALLER, "The CALLER lacks a role.")];
    let entry = denial(parts.map(|(account, text)| explanation_part(account, text)).join("\n"));
    for ((account, text), (other, marker)) in
        parts.into_iter().zip([(CALLER, "CALLER"), (OWNER, "OWNER")])
    {
        let shown = show(account, &entry).unwrap();
        let explanation = &shown.checks[0].explanation;
        assert!(explanation.contains(text) && explanation.contains(other), "{explanation}");
        assert_hidden(&shown, marker);
    }
}

#[test]
fn the_owner_of_an_unshared_key_learns_only_the_account_of_the_caller() {
    let denied = denial("The key of kim does not exist.".into());
    // The roles of a first account's caller may allow a request for a key that does not exist.
    let not_found = Entry {
        outcome: Outcome::Refused.into(),
        decided_by: vec!["role:CALLER/policy#0".into()],
        parameters: Vec::new(),
        ..shared_use()
    };
    for (entry, account) in [(denied, CALLER), (not_found, FIRST)] {
        let shown = show(OWNER, &entry).unwrap();
        assert_eq!(shown.principal, format!("account/{account}"));
        assert_eq!((caller_account(&shown), shown.checks[0].allowed), (Some(account), false));
        for marker in ["kim", "CALLER", "invoice", "request-1"] {
            assert_hidden(&shown, marker);
        }
    }
}

#[test]
fn only_the_own_approvers_are_named() {
    let signed = |name: &str| ApprovalSignature {
        approver: name.into(),
        certificate: name.into(),
        signature: Vec::new(),
    };
    let mut entry = shared_use();
    entry.approval = Some(Approval {
        statement: Vec::new(),
        signatures: vec![signed("team.ben"), signed("al")],
    });
    entry.parameters.push(pair("TokenApprovers", "team.ben,al"));
    let shown = show(CALLER, &entry).unwrap();
    let anonymous = ApprovalSignature { certificate: Vec::new(), ..signed("account/000000000000") };
    assert_eq!(shown.approval.unwrap().signatures, [signed("team.ben"), anonymous]);
    assert_eq!(shown.parameters[2].value, "team.ben,account/000000000000");
}

#[test]
fn a_reencryption_hides_the_key_of_the_other_side() {
    let mut entry = shared_use();
    entry.resources.push(key_arn(CALLER, "CALLER"));
    entry.checks.push(AccessCheck { resource: key_arn(CALLER, "CALLER"), ..Default::default() });
    entry.decided_by.push("key-policy#CALLER".into());
    entry.parameters.insert(1, pair("DestinationKeyId", "alias/CALLER"));
    entry.encryption_context = vec![pair("CALLER", "")];
    let of_owner = show(OWNER, &entry).unwrap();
    assert_eq!(of_owner.resources, [key_arn(OWNER, "shared")]);
    assert_hidden(&of_owner, "CALLER");
    assert_hidden(&show(CALLER, &entry).unwrap(), "OWNER");
}

#[test]
fn an_account_sees_rotations_new_operators_and_recoveries_since_its_creation() {
    let success = |principal: &str, action: &str| Entry {
        time_ms: CREATED_MS,
        principal: principal.into(),
        action: action.into(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    };
    let rotation = Entry {
        resources: vec![key_arn(OWNER, "own")],
        decided_by: vec!["schedule".into()],
        ..success("node/n1", "RotateKey")
    };
    assert_eq!(show(OWNER, &rotation).as_ref(), Some(&rotation));
    assert_eq!(show(OWNER, &Entry { time_ms: CREATED_MS - 1, ..rotation }), None);

    let new_operator = Entry {
        resources: vec!["principal/owner.eve".into()],
        parameters: vec![pair(ACCOUNT, OWNER)],
        ..success("alice", "AddAccountOperator")
    };
    let shown = show(OWNER, &new_operator).unwrap();
    assert_eq!(shown.resources, new_operator.resources);
    assert_hidden(&shown, "alice");
    assert_eq!(show(CALLER, &new_operator), None);
    assert_eq!(show(OWNER, &Entry { outcome: Outcome::Denied.into(), ..new_operator }), None);

    let parameters = vec![pair("shares", "1,2"), pair("step", "commit")];
    let shown = show(OWNER, &Entry { parameters, ..success("alice", "RecoverDomain") }).unwrap();
    assert_eq!(shown.parameters, [pair(CALLER_ACCOUNT, FIRST), pair("step", "commit")]);
}

#[test]
fn a_search_of_an_account_reads_only_its_blocks_among_a_thousand_accounts() {
    const BLOCK: u64 = 4;
    let mut host = MemoryHost::new(1);
    let by = |caller: &str, key: &str| Entry {
        resources: vec![format!("arn:aws:kms:eu:{key}:alias/app")],
        parameters: vec![pair(CALLER_ACCOUNT, caller)],
        ..Entry::default()
    };
    let success = Entry { outcome: Outcome::Success.into(), ..Entry::default() };
    let check = AccessCheck { resource: key_arn(OWNER, "1"), ..Default::default() };
    let own = [
        (5, by(OWNER, CALLER)),
        (300, by(CALLER, OWNER)),
        (500, Entry { checks: vec![check], ..Entry::default() }),
        (700, Entry { parameters: vec![pair(ACCOUNT, OWNER)], ..success.clone() }),
        (900, Entry { action: "RecoverDomain".into(), ..success }),
    ];
    let mut entries: Vec<_> =
        (1..=1_024).map(|number| format!("{number:012}")).map(|it| by(&it, &it)).collect();
    for (index, entry) in &own {
        entries[*index] = entry.clone();
    }
    entries.iter().for_each(|entry| host.append(entry, 1));

    let query = Query { further_account: Some(OWNER.into()), ..Query::default() };
    // The second round is a restart, which finds the files of the first.
    for indexed_entries in [1_024, 0] {
        let index = Index::with_block_entries(BLOCK);
        let mut indexer = Indexer::default();
        while indexer.step(&index, &host).unwrap() {}
        assert_eq!(index.indexed_entries(), indexed_entries);
        let mut rest = host.kept_entries().unwrap();
        let mut read = Vec::new();
        while !rest.is_empty() {
            let candidates = index.candidates(&host, &query, rest, false);
            read.extend(candidates.ranges.into_iter().flatten().map(|index| index as usize));
            rest = candidates.rest;
        }
        assert_eq!(read.len(), own.len() * BLOCK as usize);
        read.retain(|index| query.matches(0, &entries[*index]));
        assert_eq!(read, own.each_ref().map(|(index, _)| *index));
    }
}

#[test]
fn an_event_names_both_accounts() {
    for shape in [Shape::Conclave, Shape::CloudTrail] {
        let source = EventSource { origin: origin().to_string(), account: FIRST.into(), shape };
        let accounts = |entry: Entry| {
            let decrypted = DecryptedEntry { entry, ..(&exported(1)[0]).try_into().unwrap() };
            let line = source.encode(&decrypted, &head(0).hash);
            let event: Value = serde_json::from_str(&line).unwrap();
            let user = &event["userIdentity"];
            assert!(user["arn"].as_str().unwrap().contains(user["accountId"].as_str().unwrap()));
            assert_eq!(event["resources"][0]["accountId"], event["recipientAccountId"]);
            [user["accountId"].clone(), event["recipientAccountId"].clone()]
        };
        assert_eq!(accounts(shared_use()), [CALLER, OWNER]);
        let of_first = Entry { parameters: Vec::new(), ..shared_use() };
        assert_eq!(accounts(of_first.clone()), [FIRST, OWNER]);
        assert_eq!(accounts(Entry { outcome: Outcome::Refused.into(), ..of_first }), [FIRST; 2]);
    }
}

#[test]
fn the_events_of_an_account_show_a_loss_but_not_the_entries_of_others() {
    let source = EventSource {
        origin: "conclave/a/eu".into(),
        account: OWNER.into(),
        shape: Shape::Conclave,
    };
    let check = |events: &[(u64, u64)]| {
        let mut finder = GapFinder::default();
        for &(covers_from, index) in events {
            let listed = ListAuditResponse {
                unread: Vec::new(),
                index,
                entry: show(OWNER, &shared_use()),
                hash: vec![index as u8; 32],
                ..Default::default()
            };
            finder.push_line(&source.encode_listed(&listed, covers_from, usize::MAX).unwrap());
        }
        let mut report = finder.finish(0..1);
        assert!(report.conflicts.is_empty() && report.missing.len() <= 1, "{report:?}");
        (report.missing.pop(), report.duplicates)
    };
    assert_eq!(check(&[(0, 5), (6, 9), (10, 20)]), (None, 0));
    assert_eq!(check(&[(0, 5), (10, 20)]), (Some(6..21), 0));
    assert_eq!(check(&[(6, 9)]), (Some(0..10), 0));
    assert_eq!(check(&[(9, 9), (10, 20), (0, 5), (6, 9)]), (None, 1));
}
