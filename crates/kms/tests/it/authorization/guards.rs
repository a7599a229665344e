//! Authorization, and the guards that stop a stale decision from committing.

use std::collections::BTreeSet;

use crate::common::spy::Spy;
use crate::common::{self, PRINCIPALS, Service, caller};
use crate::every_request::every_request;
use conclave_kms::{
    Action, AdminAction, AdminStep, DecideError, Refusal, Request, Response, decide_blocking,
};
use conclave_proto::Feature;
use conclave_proto::{audit, v1};
use conclave_store::{ChildSet, FailedGuard, Kind, Outcome, RecordId, View, Write};

/// An independent copy of the role table: o operator, a key administrator, i key importer, u key
/// user, x auditor.
const TABLE: &[(&str, &str)] = &[
    ("AddNodes", "o"),
    ("RemoveNode", "o"),
    ("SealNode", "o"),
    ("ChangeSeal", "o"),
    ("DrainNode", "o"),
    ("UndrainNode", "o"),
    ("RotateRoot", "o"),
    ("ExcludeNode", "o"),
    ("DealOperatorShares", "o"),
    ("CreateBackup", "o"),
    ("ProveShare", "o"),
    ("RunDrill", "o"),
    ("ArchiveAudit", "o"),
    ("RaiseFeatureLevel", "o"),
    ("RotateDomainKey", "o"),
    ("CreatePrincipal", "o"),
    ("SetPrincipalRoles", "o"),
    ("DeletePrincipal", "o"),
    ("ListPrincipals", "ox"),
    ("GetCallerIdentity", "oaiux"),
    ("CreateAccessKey", "oaiux"),
    ("DeleteAccessKey", "o"), // of others
    ("SetPrincipalTags", "o"),
    ("SetPrincipalMark", "o"),
    ("SuspendPrincipal", "o"),
    ("ResumePrincipal", "o"),
    ("CreateRole", "o"),
    ("UpdateRole", "o"),
    ("DeleteRole", "o"),
    ("ListRoles", "ox"),
    ("GetAccessSettings", "ox"),
    ("PutAccessSettings", "o"),
    ("ListApprovals", "oaiux"),
    ("Approve", "oaiux"),
    ("DeleteApproval", "oaiux"),
    ("RequestRole", ""), // without approvals
    ("EndRole", "o"),    // of others
    ("EnrollMfa", "oaiux"),
    ("VerifyMfa", "oaiux"),
    ("ResetMfa", "o"),
    ("CreateAccount", "o"),
    ("ListAccounts", "ox"),
    ("UpdateAccount", "o"),
    ("AddAccountOperator", "o"),
    ("SuspendAccount", "o"),
    ("ResumeAccount", "o"),
    ("RemoveAccount", "o"),
    ("GetResidencyRules", "oax"),
    ("PutResidencyRules", "o"),
    ("ListResidencyViolations", "ox"),
    ("AddLink", "o"),
    ("SuspendLink", "o"),
    ("RemoveLink", "o"),
    ("ListLinks", "oax"),
    ("ListCertificates", "ox"),
    ("RevokeCertificate", "o"),
    ("RenewCertificate", "oaiux"),
    ("CreateEnrolmentToken", "o"),
    ("PrepareCertificate", "o"),
    ("IssueCertificate", "o"),
    ("CreateIssuingCa", "o"),
    ("EnableIssuingCa", "o"),
    ("RetireIssuingCa", "o"),
    ("GetIssuingCa", "ox"),
    ("CreateKey", "a"),
    ("DescribeKey", "aiux"),
    ("ListKeys", "aux"),
    ("SearchKeys", "aux"),
    ("EnableKey", "a"),
    ("DisableKey", "a"),
    ("RotateKeyOnDemand", "a"),
    ("EnableKeyRotation", "a"),
    ("DisableKeyRotation", "a"),
    ("GetKeyRotationStatus", "ax"),
    ("ListKeyRotations", "ax"),
    ("GetKeyTombstone", "ax"),
    ("ScheduleKeyDeletion", "a"),
    ("CancelKeyDeletion", "a"),
    ("GetParametersForImport", "i"),
    ("ImportKeyMaterial", "i"),
    ("ImportTransitKey", "i"),
    ("RegisterService", "o"),
    ("RemoveService", "o"),
    ("ListServices", "oax"),
    ("SetBackupJournal", "o"),
    ("DeleteImportedKeyMaterial", "a"),
    ("Encrypt", "u"),
    ("Decrypt", "u"),
    ("ReEncrypt", "u"),
    ("GenerateDataKey", "u"),
    ("GenerateDataKeyWithoutPlaintext", "u"),
    ("GenerateDataKeyPair", "u"),
    ("GenerateDataKeyPairWithoutPlaintext", "u"),
    ("GenerateRandom", "u"),
    ("GetPublicKey", "aux"),
    ("GetKeyLastUsage", "aux"),
    ("Sign", "u"),
    ("Verify", "u"),
    ("GenerateMac", "u"),
    ("VerifyMac", "u"),
    ("DeriveSharedSecret", "u"),
    ("Encapsulate", "u"),
    ("Decapsulate", "u"),
    ("CreateStoredKey", ""),
    ("GetStoredKey", ""),
    ("ListStoredKeys", "ax"),
    ("UpdateStoredKey", ""),
    ("DestroyStoredKey", ""),
    ("GetKeyPolicy", "ax"),
    ("PutKeyPolicy", "a"),
    ("ListKeyPolicies", "ax"),
    ("CreateGrant", "a"),
    ("ListGrants", "ax"),
    ("ListRetirableGrants", "aux"),
    ("RetireGrant", "a"),
    ("RevokeGrant", "a"),
    ("PutIssuer", "o"),
    ("RemoveIssuer", "o"),
    ("UnfollowIssuer", "o"),
    ("EndIssuerSessions", "o"),
    ("ListIssuers", "ox"),
    ("AddTrust", "o"),
    ("RequestTrustPlan", "o"),
    ("RemoveTrust", "o"),
    ("ListAudit", "x"),
    ("ExportAudit", "x"),
    ("CreateAlias", "a"),
    ("UpdateAlias", "a"),
    ("DeleteAlias", "a"),
    ("ListAliases", "aux"),
    ("TagResource", "a"),
    ("UntagResource", "a"),
    ("ListResourceTags", "aux"),
    ("UpdateKeyDescription", "a"),
    ("ReplicateKey", "a"),
    ("UpdatePrimaryRegion", "a"),
    ("CreateCustomKeyStore", "a"),
    ("DescribeCustomKeyStores", "aux"),
    ("ConnectCustomKeyStore", "a"),
    ("DisconnectCustomKeyStore", "a"),
    ("UpdateCustomKeyStore", "a"),
    ("DeleteCustomKeyStore", "a"),
];

const NO_KEY: &str = "01234567-89ab-4def-8123-456789abcdef";

/// Checks every action for every role and for an unknown principal.
#[test]
fn role_by_action() {
    let mut service = Service::new();
    let key = service.key("");
    let ciphertext = service.encrypt(&key, b"x");
    let requests = every_request(&key, &key, &ciphertext);
    let names: BTreeSet<_> = requests.iter().map(|request| request.action().name()).collect();
    // `scheduled.rs` tests the actions of the scheduler, and `replication/` the steps of links.
    let internal = [
        Action::AssumeRoleWithWebIdentity,
        Action::UpdateIssuerKeys,
        Action::ConfirmIssuerKeys,
        Action::RecordCertificateUses,
        Action::PruneCertificates,
        Action::UpdateLink,
        Action::SaveKeys,
        Action::ReleaseKeys,
        Action::RestoreKey,
        Action::SynchronizeMultiRegionKey,
        Action::RotateKey,
        Action::DeleteExpiredKeyMaterial,
        Action::DestroyKey,
        Action::EraseKey,
        Action::DeleteGrantsOfDestroyedKey,
        Action::RestoreStoredKey,
        Action::DeleteStoredKey,
        Action::DeleteStoredKeysOfDestroyedKey,
    ];
    let requested = Action::ALL.iter().filter(|action| !internal.contains(action));
    assert_eq!(names, requested.map(|action| action.name()).collect());
    // No role allows EnrolClient; see `certificates/enrolment.rs`.
    for request in requests.iter().filter(|request| request.action() != Action::EnrolClient) {
        let action = request.action().name();
        let (_, letters) = TABLE.iter().find(|(name, _)| *name == action).unwrap();
        for (principal, letter) in
            [("olga", 'o'), ("ada", 'a'), ("ivy", 'i'), ("uma", 'u'), ("aud", 'x'), ("nobody", '-')]
        {
            let caller = service.caller(principal);
            let plan = service.decide(&caller, request);
            let allowed = !matches!(plan.reply, Err(Refusal::Denied { .. }));
            assert_eq!(allowed, letters.contains(letter), "{principal} {action}");
            let entry = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
            assert_eq!((entry.action.as_str(), entry.principal.as_str()), (action, principal));
            if allowed {
                let role = PRINCIPALS.iter().find(|(name, _)| *name == principal).unwrap().1;
                let is_own = |it: &String| {
                    it.starts_with(&format!("role:{role}/")) || it.starts_with("role:*/")
                };
                assert!(entry.decided_by.iter().any(is_own), "{:?}", entry.decided_by);
                assert!(entry.checks.iter().all(|check| check.allowed) && !entry.checks.is_empty());
            } else {
                assert_eq!(entry.outcome, audit::Outcome::Denied as i32);
                assert!(entry.reason.starts_with("AccessDeniedException: Principal '"));
                assert!(plan.body.writes.is_empty());
                let result = plan.reply.unwrap_err().message();
                let action = request.action().policy_name();
                assert!(result.contains(&format!("{action} on resource: ")), "{result}");
            }
        }
    }
}

/// Changing any record read by a decision causes a conflict, also for absent records and denials.
/// By design, only the contents of a page are unguarded.
#[test]
fn every_read_record_is_a_guard_that_holds() {
    // Only below the newest level can the record of the level change.
    for level in [Feature::LEVEL_MAX, Feature::LEVEL_MAX - 1, 1] {
        check_guards(level);
    }
}

fn check_guards(level: u32) {
    let mut service = Service::at_level(level);
    let key = service.key("alias/a");
    let ciphertext = service.encrypt(&key, b"x");
    let mut requests = every_request(&key, "alias/a", &ciphertext);
    requests.extend(every_request(NO_KEY, "alias/none", b"not a ciphertext"));
    requests.extend(every_request(NO_KEY, NO_KEY, &ciphertext));
    let mut tried = 0;
    let mut faults = Vec::new();
    for request in &requests {
        for principal in ["olga", "ada", "ivy", "uma", "aud", "nobody"] {
            let caller = service.caller(principal);
            let store = service.store.clone();
            let spy = Spy::new(&store);
            let plan = service.decide_over(&spy, &caller, request);
            // Without a certificate, the enrolment reads nothing.
            if request.action() == Action::EnrolClient {
                continue;
            }
            let mut read = spy.read.into_inner();
            if request.needs_read_index() {
                read.retain(|id| plan.body.guards.contains_key(id));
            }
            if request.is_mutation() || !plan.body.writes.is_empty() {
                // The transaction encrypts with the keyring, so the keyring's record counts as
                // read.
                read.insert(RecordId::singleton(Kind::DomainKeys));
            }
            // An absent hold must have no guard, whose kind would stop an older node. No hold can
            // begin after a decision, and `client_hold.rs` tests the guard on a present hold.
            read.remove(&RecordId::singleton(Kind::ClientHold));
            // Most requests have none on the index of accounts. `account_admin` tests those races.
            let index = RecordId::singleton(Kind::AccountIndex);
            if !Feature::Accounts.is_in(level) || !plan.body.guards.contains_key(&index) {
                read.remove(&index);
            }
            let guarded: BTreeSet<_> = plan.body.guards.keys().copied().collect();
            // CreateAccount reads only the names of principals, which never change, and guards their set.
            let names = ChildSet::new(RecordId::singleton(Kind::Domain), Kind::Principal);
            let is_name = |id: &RecordId| {
                request.action() == Action::CreateAccount
                    && id.kind() == Kind::Principal
                    && plan.body.unchanged_sets.contains_key(&names)
            };
            read.retain(|id| guarded.contains(id) || !is_name(id));
            let differing = read.symmetric_difference(&guarded);
            faults.extend(
                differing.map(|id| {
                    format!("{principal} {request:?}: {id} is read: {}", read.contains(id))
                }),
            );
            assert!(!guarded.is_empty());
            // No decision reads this mark, and each write replaces the whole mark.
            let mark = conclave_store::newest_key_version::write(store.applied());
            for write in plan.body.writes.iter().filter(|write| **write != mark) {
                let id = write.record;
                let is_unread = !guarded.contains(&id) && !is_name(&id);
                faults.extend(is_unread.then(|| format!("{request:?} writes {id} unread")));
            }
            assert!(matches!(
                service.store.clone().commit(plan.body.clone(), service.now_ms),
                Outcome::Committed(_)
            ));
            for id in guarded {
                let mut changed = store.clone();
                let blob = b"another blob, or one where none was".to_vec();
                changed.write(vec![match id.kind() {
                    Kind::FeatureLevel if level == Feature::LEVEL_MAX => continue,
                    // The store ignores a write that does not raise the level.
                    Kind::FeatureLevel => conclave_store::feature_level::raise_to(level + 1),
                    _ => Write::put(id, blob),
                }]);
                let outcome = changed.commit(plan.body.clone(), service.now_ms);
                assert!(
                    matches!(outcome, Outcome::Conflict { on, .. } if on == Some(FailedGuard::Record(id))),
                    "{principal} {request:?}: {outcome:?} although {id} changed"
                );
                tried += 1;
            }
        }
    }
    assert!(faults.is_empty(), "at level {level}: {faults:#?}");
    assert!(tried > 300, "{tried}");
}

/// P2: a use decided before DisableKey does not commit afterwards.
#[test]
fn a_use_under_way_does_not_outlive_a_disable() {
    let mut service = Service::new();
    let key = service.key("");
    let caller = service.caller("uma");
    let request = common::encrypt(&key, b"x").try_into().unwrap();
    let plan = service.decide(&caller, &request);
    assert!(plan.reply.is_ok());
    assert!(service.call("ada", v1::DisableKeyRequest { key_id: key.clone() }).reply.is_ok());
    let outcome = service.store.commit(plan.body, service.now_ms);
    assert!(matches!(outcome, Outcome::Conflict { .. }));
    assert_eq!(service.call_as(&caller, &request).reply.unwrap_err().name(), "DisabledException");
}

/// Enabling an enabled key causes no write, so concurrent uses commit.
#[test]
fn a_change_that_changes_nothing_disturbs_nobody() {
    let mut service = Service::new();
    let key = service.key("");
    let caller = service.caller("uma");
    let request = common::encrypt(&key, b"x").try_into().unwrap();
    let plan = service.decide(&caller, &request);
    assert!(service.call("ada", v1::EnableKeyRequest { key_id: key }).reply.is_ok());
    assert!(service.commit(&caller, &request, plan).reply.is_ok());
}

#[test]
fn nobody_changes_their_own_principal_and_an_operator_remains() {
    let mut service = Service::new();
    let create = |name: &str, role: &str| v1::CreatePrincipalRequest {
        name: name.to_owned(),
        roles: vec![role.to_owned()],
        ..Default::default()
    };
    let delete = |name: &str| v1::DeletePrincipalRequest { name: name.to_owned() };
    let result = [
        service.call("olga", create("olga", "key-user")),
        service.call("olga", delete("olga")),
        service.call("olga", create("oskar", "operator")),
        service.call("olga", create("oskar", "key-user")),
        service.call("oskar", delete("olga")),
        service.call("olga", delete("oskar")),
        service.call("oskar", delete("olga")),
        service.call("oskar", delete("oskar")),
    ];
    assert_eq!(
        result.iter().map(common::CallResult::line).collect::<Vec<_>>(),
        [
            "AlreadyExistsException | CreatePrincipal Refused role:operator",
            "AccessDeniedException | DeletePrincipal Denied role:operator",
            "principal oskar | CreatePrincipal Success role:operator",
            "AlreadyExistsException | CreatePrincipal Refused role:operator",
            "ok | DeletePrincipal Success role:operator",
            "AccessDeniedException | DeletePrincipal Denied principal:unknown",
            "NotFoundException | DeletePrincipal Refused role:operator",
            "AccessDeniedException | DeletePrincipal Denied role:operator",
        ]
    );
}

/// If two operators delete each other concurrently, the second transaction conflicts.
#[test]
fn the_last_two_operators_cannot_delete_each_other() {
    let mut service = Service::new();
    service.set_principal("oskar", "operator");
    let mut plan = |from: &str, whom: &str| {
        let request = v1::DeletePrincipalRequest { name: whom.to_owned() }.try_into().unwrap();
        let caller = service.caller(from);
        service.decide(&caller, &request)
    };
    let (one, other) = (plan("olga", "oskar"), plan("oskar", "olga"));
    assert!(one.reply.is_ok() && other.reply.is_ok());
    assert!(matches!(service.store.commit(one.body, service.now_ms), Outcome::Committed(_)));
    assert!(matches!(service.store.commit(other.body, service.now_ms), Outcome::Conflict { .. }));
}

#[test]
fn principals_are_listed_page_by_page() {
    let mut service = Service::new();
    let (mut listed, mut marker) = (BTreeSet::new(), String::new());
    loop {
        let result = service.call(
            "aud",
            v1::ListPrincipalsRequest { limit: Some(3), marker, ..Default::default() },
        );
        let page = v1::ListPrincipalsResponse::try_from(result.reply.unwrap()).unwrap();
        listed.extend(page.principals.into_iter().map(|it| (it.name, it.roles.join(","))));
        let Some(next) = page.next_marker else { break };
        marker = next;
    }
    let expected = PRINCIPALS.map(|(name, role)| (name.to_owned(), role.to_owned()));
    assert_eq!(listed, BTreeSet::from(expected));
}

/// An administrative step commits as a single transaction, guarded by the step's reads and the
/// caller's record.
#[test]
fn an_admin_step_is_one_txn() {
    let mut service = Service::new();
    let record = RecordId::singleton(Kind::Admissions);
    let request = Request::from(AdminStep {
        action: AdminAction::AddNodes,
        resources: vec!["node/node-2".to_owned()],
        parameters: vec![("Peer".to_owned(), "node-2:7000".to_owned())],
        guards: [(record, service.store.guard(&record))].into(),
        writes: vec![Write::put(record, vec![1, 2, 3])],
    });
    assert!(!request.is_mutation());
    let plan = service.decide(&caller("aud", "a"), &request);
    assert!(plan.reply.is_err() && plan.body.writes.is_empty());
    let caller = caller("olga", "b");
    let plan = service.decide(&caller, &request);
    assert_eq!(plan.body.guards.len(), 3, "the step's record, the caller and the settings");
    let result = service.commit(&caller, &request, plan);
    assert_eq!(result.line(), "ok | AddNodes Success role:operator");
    assert_eq!(result.entry.resources, ["node/node-2"]);
    assert_eq!(service.store.blob(&record).unwrap().unwrap()[..], [1, 2, 3]);
}

/// With this epoch, a retry of `operator rotate-root` finds out whether a newer root key exists.
#[test]
fn a_retry_of_a_procedure_gets_the_share_epoch_of_the_first_attempt() {
    let mut service = Service::new();
    for newest in [7, 8] {
        let step = AdminStep {
            action: AdminAction::RotateRoot,
            resources: Vec::new(),
            parameters: Vec::new(),
            guards: [].into(),
            writes: Vec::new(),
        };
        let (caller, request) = (caller("olga", "same"), Request::idempotent(step, newest));
        let plan = service.decide(&caller, &request);
        let reply = service.commit(&caller, &request, plan).reply;
        assert!(matches!(reply, Ok(Response::Began { share_epoch: 7 })), "{reply:?}");
    }
}

/// A step with stale reads ends in an audited refusal, without writes.
#[test]
fn an_admin_step_with_stale_reads_is_refused() {
    let mut service = Service::new();
    let [read, other] = [Kind::Admissions, Kind::ShareCounter].map(RecordId::singleton);
    let guards = [(read, service.store.guard(&read)), (other, service.store.guard(&other))];
    let request = Request::from(AdminStep {
        action: AdminAction::AddNodes,
        resources: vec!["node/node-2".to_owned()],
        parameters: Vec::new(),
        guards: guards.into(),
        writes: vec![Write::put(other, vec![1, 2, 3])],
    });
    service.store.write(vec![Write::put(read, vec![9])]);
    let caller = caller("olga", "b");
    let plan = service.decide(&caller, &request);
    assert!(matches!(plan.reply, Err(Refusal::Conflict)), "{:?}", plan.reply);
    assert_eq!(plan.body.guards[&read], service.store.guard(&read));
    let result = service.commit(&caller, &request, plan);
    assert!(result.line().contains("AddNodes Refused"), "{}", result.line());
    assert_ne!(service.store.blob(&other).unwrap().as_deref(), Some(&[1, 2, 3][..]));
}

/// A damaged record is an internal error without a commit, and never a refusal.
#[test]
fn an_undecryptable_record_is_an_internal_error() {
    let mut service = Service::new();
    let (key, other) = (service.key(""), service.key(""));
    let id =
        |key: &str| RecordId::new(Kind::Key, *conclave_kms::KeyId::parse(key).unwrap().bytes());
    let of_other = service.store.blob(&id(&other)).unwrap().unwrap().to_vec();
    for blob in [b"garbage".to_vec(), of_other] {
        service.store.write(vec![Write::put(id(&key), blob)]);
        let caller = service.caller("uma");
        let request = common::encrypt(&key, b"x").try_into().unwrap();
        let store = service.store.clone();
        let decided = decide_blocking(&mut service.ctx(&store, &caller), &request);
        assert!(matches!(decided, Err(DecideError::Decrypt { .. })));
    }
}
