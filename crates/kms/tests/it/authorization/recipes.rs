//! The policies in the guides protect what the guides claim, for every kind of key.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use conclave_kms::access::BuiltInRole;
use conclave_kms::{Action, AwsEnum, KeySpec, KeyUsage};

use super::*;
use crate::common::created;
use crate::every_request::every_request;

/// The key that a role's policy names, by its id.
const EXAMPLE_KEY: &str = "arn:aws:kms:local:000000000000:key/65f306a7-4500-461a-8b08-79658aa36d0c";
/// The actions that only encrypt, verify, or return a new secret.
const HARMLESS_USES: [&str; 9] = [
    "kms:Encrypt",
    "kms:ReEncryptTo",
    "kms:GenerateDataKey",
    "kms:GenerateDataKeyWithoutPlaintext",
    "kms:GenerateDataKeyPair",
    "kms:GenerateDataKeyPairWithoutPlaintext",
    "kms:Verify",
    "kms:VerifyMac",
    "kms:Encapsulate",
];
/// The actions that give the key, or known material under its name, to somebody else.
const HANDOVERS: [&str; 2] = ["kms:ReplicateKey", "kms:ImportKeyMaterial"];
const TAGGING: [&str; 3] = ["kms:TagResource", "kms:UntagResource", "kms:ListResourceTags"];

type Actions = BTreeSet<String>;

/// Each policy in the guides and the integrations, with the name of its page.
fn recipes() -> Vec<(String, String)> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let pages = ["guides", "integrations"].map(|dir| fs::read_dir(docs.join(dir)).unwrap());
    let mut found = Vec::new();
    for path in pages.into_iter().flatten().map(|entry| entry.unwrap().path()) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let page = path.file_stem().unwrap().to_str().unwrap();
        // These policies need several accounts, so `sharing/rule.rs` tests them.
        if page == "accounts" {
            continue;
        }
        for (start, _) in text.match_indices(r#"{"Version""#) {
            // No reader sees the setup of the guides' test.
            if text[..start].lines().next_back().is_some_and(|line| line.starts_with("<!--"))
                && !text[..start].ends_with('\n')
            {
                continue;
            }
            let policy =
                serde_json::Deserializer::from_str(&text[start..]).into_iter::<Value>().next();
            match policy.unwrap() {
                Ok(policy) => found.push((page.to_owned(), policy.to_string())),
                Err(error) => assert!(
                    text[start..].lines().next().unwrap().ends_with("[…]"),
                    "{page}: {error}"
                ),
            }
        }
        for call in text.lines().filter_map(|line| line.strip_prefix("create_principal ")) {
            found.push((page.to_owned(), policy_of_setup(call)));
        }
    }
    found
}

/// The role that the integrations' shell function creates from the arguments `NAME ALIAS ACTION…`.
fn policy_of_setup(arguments: &str) -> String {
    let words = arguments.split_whitespace().skip(2);
    let actions: Vec<&str> = words.map(|word| word.trim_matches('\'')).collect();
    let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": EXAMPLE_KEY });
    json!({ "Version": "2012-10-17", "Statement": statement }).to_string()
}

fn is_key_policy(policy: &str) -> bool {
    policy.contains(r#""Principal":"#)
}

/// The actions that use a key: those that only the role `key-user` allows.
fn uses() -> Actions {
    let is_use = |action: &&Action| {
        action.roles() == [BuiltInRole::KeyUser] && **action != Action::GenerateRandom
    };
    let names = Action::ALL.iter().filter(is_use).map(|action| action.policy_name());
    names.chain(["kms:ReEncryptTo".to_owned()]).collect()
}

/// What the guide promises that a person with all built-in roles cannot do under its key policy,
/// without approvals, a context or an open schedule.
fn forbidden_by(page: &str, policy: &str) -> Actions {
    let mut actions = uses();
    let further: &[&str] = match page {
        "access-control" if policy.contains("conclave:Schedules") => &[],
        "access-control" | "auto-unseal" | "policies-as-files" => {
            actions.extend(strings(&HANDOVERS));
            &["kms:CreateGrant"]
        }
        "approvals" => {
            actions.retain(|action| !HARMLESS_USES.contains(&action.as_str()));
            actions.extend(strings(&HANDOVERS));
            &["kms:PutKeyPolicy", "kms:UpdateAlias", "kms:DeleteAlias"]
        }
        "auditors" | "keys" => {
            actions.clear();
            &["kms:Decrypt", "kms:ReEncryptFrom"]
        }
        _ => panic!("say what the key policy in {page}.md protects"),
    };
    actions.extend(strings(further));
    actions
}

/// A key with a request of each kind.
struct Probe {
    key: v1::KeyMetadata,
    requests: Vec<Request>,
}

impl Probe {
    fn new(service: &mut Service, spec: KeySpec, usage: KeyUsage, alias: &str) -> Self {
        let request = v1::CreateKeyRequest {
            alias: alias.to_owned(),
            key_spec: spec.name().to_owned(),
            key_usage: usage.name().to_owned(),
            ..Default::default()
        };
        let key = created(service.call("ada", request));
        let ciphertext = match spec {
            KeySpec::SymmetricDefault => service.encrypt(&key.key_id, b"x"),
            _ => vec![1; 256],
        };
        let mut requests = every_request(&key.key_id, alias, &ciphertext);
        if spec == KeySpec::Rsa2048 {
            let algorithm = "RSAES_OAEP_SHA_256".to_owned();
            let decrypt = v1::DecryptRequest {
                key_id: key.key_id.clone(),
                ciphertext_blob: ciphertext.clone(),
                encryption_algorithm: algorithm.clone(),
                ..Default::default()
            };
            let re_encrypt = v1::ReEncryptRequest {
                source_key_id: key.key_id.clone(),
                destination_key_id: key.key_id.clone(),
                ciphertext_blob: ciphertext,
                source_encryption_algorithm: algorithm,
                ..Default::default()
            };
            requests.extend([decrypt.try_into().unwrap(), re_encrypt.try_into().unwrap()]);
        }
        Self { key, requests }
    }

    /// A key for each usage, and the symmetric key.
    fn of_each_kind(service: &mut Service) -> Vec<Self> {
        let mut kinds = vec![(KeySpec::Rsa2048, KeyUsage::EncryptDecrypt)];
        for usage in KeyUsage::ALL {
            let is_quick = |spec: &&KeySpec| !spec.name().starts_with("RSA");
            let spec = KeySpec::ALL.iter().filter(is_quick).find(|it| it.usages().contains(usage));
            kinds.push((*spec.unwrap(), *usage));
        }
        let mut probes = Vec::new();
        for (number, (spec, usage)) in kinds.into_iter().enumerate() {
            probes.push(Self::new(service, spec, usage, &format!("alias/kind-{number}")));
        }
        probes
    }

    /// The actions on the key that the policies allow to `principal`. Changes nothing.
    fn allowed(&self, service: &mut Service, principal: &str) -> Actions {
        self.allowed_except(service, principal, None)
    }

    fn allowed_except(
        &self,
        service: &mut Service,
        principal: &str,
        exception: Option<Action>,
    ) -> Actions {
        let caller = service.caller(principal);
        let mut allowed = Actions::new();
        for request in self.requests.iter().filter(|it| Some(it.action()) != exception) {
            if !request.action().policy_name().starts_with("kms:") {
                continue;
            }
            let plan = service.decide(&caller, request);
            let checks = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry.checks;
            let passed = checks.into_iter().filter(|it| it.allowed && it.resource == self.key.arn);
            allowed.extend(passed.map(|check| check.action));
        }
        allowed
    }
}

/// A domain with the principal `all`, who has every built-in role.
fn new_service() -> Service {
    let mut service = Service::new();
    service.add_principal("all", &BuiltInRole::ALL.map(BuiltInRole::name));
    service
}

#[test]
#[ignore = "long: processor time"]
fn each_key_policy_denies_what_its_guide_promises() {
    let mut service = new_service();
    let probes = Probe::of_each_kind(&mut service);
    let mut tried = Actions::new();
    // `kms:Get*` matches these actions too. The first changes nothing, and the second needs Decrypt.
    let mut reads =
        Actions::from_iter(strings(&["kms:GetParametersForImport", "kms:GetStoredKey"]));
    for probe in &probes {
        tried.extend(probe.allowed(&mut service, "all"));
        reads.extend(probe.allowed(&mut service, "aud"));
    }
    let unprotected = service.store.clone();
    let mut pages = Vec::new();
    for (page, policy) in recipes().into_iter().filter(|(_, policy)| is_key_policy(policy)) {
        let forbidden = forbidden_by(&page, &policy);
        assert!(forbidden.is_subset(&tried), "{page}: {:?}", forbidden.difference(&tried));
        let policy = policy.replace("000000000000", ACCOUNT).replace("123456789012", ACCOUNT);
        for mode in ["strict", "aws"] {
            service.store = unprotected.clone();
            service.must("olga", settings(|it| it.mode = mode.to_owned()));
            // That guide retires the first version, and only a symmetric key has further ones.
            let applies = |it: &&Probe| page != "keys" || it.key.key_spec == "SYMMETRIC_DEFAULT";
            for probe in probes.iter().filter(applies) {
                let key_id = probe.key.key_id.clone();
                let put = v1::PutKeyPolicyRequest {
                    key_id,
                    policy: policy.clone(),
                    bypass_policy_lockout_safety_check: true,
                    ..Default::default()
                };
                service.must("ada", put);
                let place = format!("{page}, {} in the mode {mode}", probe.key.key_spec);
                // That guide says that stored keys stay readable.
                let exception = (page == "keys").then_some(Action::GetStoredKey);
                let escapes = &probe.allowed_except(&mut service, "all", exception) & &forbidden;
                assert!(escapes.is_empty(), "{place}: {escapes:?}");
                let beyond_reading = &probe.allowed(&mut service, "aud") - &reads;
                assert!(beyond_reading.is_empty(), "{place}: an auditor has {beyond_reading:?}");
            }
        }
        pages.push(page);
    }
    assert_eq!(pages.len(), 7, "{pages:?}");
}

#[test]
#[ignore = "long: processor time"]
fn each_role_reaches_only_its_key_and_cannot_manage_it() {
    let mut service = new_service();
    let others = Probe::of_each_kind(&mut service);
    let own =
        Probe::new(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt, "alias/own");
    let mut permitted = uses();
    permitted.extend(strings(&["kms:DescribeKey", "kms:GetPublicKey"]));
    let names = Action::ALL.iter().map(|action| action.policy_name());
    permitted.extend(names.filter(|name| name.contains("StoredKey")));
    let mut working = 0;
    for (number, (page, policy)) in recipes().into_iter().enumerate() {
        // That guide leaves the choice of the keys to the key policies.
        if is_key_policy(&policy) || page == "policies-as-files" {
            continue;
        }
        let mut policy = policy.replace(EXAMPLE_KEY, &own.key.arn);
        for alias in [
            "alias/loans",
            "alias/invoices",
            "alias/shop",
            "alias/aws/s3",
            "alias/conclave-drill-*",
        ] {
            policy = policy.replace(alias, "alias/own");
        }
        let holder = format!("holder-{number}");
        let document: Value = serde_json::from_str(&policy).unwrap();
        service.add_holder(&holder, document["Statement"].clone());
        for other in &others {
            assert_eq!(other.allowed(&mut service, &holder), Actions::new(), "{page}");
        }
        let mut allowed = own.allowed(&mut service, &holder);
        // A drill writes tags to its keys, to find lost writes.
        allowed.retain(|action| page != "drills" || !TAGGING.contains(&action.as_str()));
        assert!(allowed.is_subset(&permitted), "{page}: {allowed:?}");
        let is_for_key = policy.contains(r#""Allow""#) && policy.contains(r#""kms:"#);
        assert_eq!(!allowed.is_empty(), is_for_key, "{page}");
        working += usize::from(is_for_key);
    }
    assert!(working >= 10, "{working}");
}
