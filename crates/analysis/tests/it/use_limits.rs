//! A replay predicts the denials of limits, and `audit unusual` reports alerts and bursts.

use std::collections::BTreeMap;

use conclave_analysis::access::{Model, Replay};
use conclave_analysis::usage::unusual_use;
use conclave_audit::alerts::alerts_of;
use conclave_input::time::{DAY_MS, now_ms};
use conclave_proto::audit::{Entry, Outcome, Pair};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use crate::common::*;

const PRINCIPALS: [&str; 3] = ["ann", "bob", "cy"];
const ACTIONS: [&str; 5] =
    ["kms:*", "kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:ReEncryptTo"];

struct Site {
    domain: TestDomain,
    /// Each with a ciphertext.
    keys: Vec<(v1::KeyMetadata, Vec<u8>)>,
}

impl Site {
    fn new() -> Self {
        let domain = TestDomain::default();
        create_role(&domain, "app", policy(allow_all()));
        PRINCIPALS.iter().for_each(|name| domain.create_principal(name, &["app"]));
        let create = |_| {
            let key = create_key(&domain, Default::default());
            let request = v1::EncryptRequest {
                key_id: key.arn.clone(),
                plaintext: vec![1],
                ..Default::default()
            };
            (key, domain.call::<v1::EncryptResponse>("ann", request).unwrap().ciphertext_blob)
        };
        let keys = (0..2).map(create).collect();
        Self { domain, keys }
    }

    /// Stores the statements beside an Allow, and returns the model.
    fn configure(&self, of_role: Vec<Value>, mut of_key: Vec<Value>) -> Model {
        let attach =
            [("extra".to_owned(), policy(json!([vec![allow_all()], of_role].concat())))].into();
        must(
            &self.domain,
            "operator",
            v1::UpdateRoleRequest { name: "app".into(), attach, ..Default::default() },
        );
        of_key.push(allow_all());
        of_key.iter_mut().for_each(|statement| statement["Principal"] = json!("*"));
        let mut model = read_model(&self.domain);
        for (key, _) in &self.keys {
            let text = policy(json!(of_key));
            must(&self.domain, "admin", put_policy(&key.arn, &text));
            model.keys.insert(key.arn.clone(), finish_key(&self.domain, key.clone(), text));
        }
        model
    }

    /// Sends the requests of some hours, and returns their entries.
    fn run_history(&self, seed: u64, mut time_ms: u64) -> Vec<Entry> {
        let mut dice = Dice::new(seed);
        let send = |_| {
            time_ms += if dice.chance(5) { dice.below(2_400_000) } else { dice.below(40_000) };
            self.domain.set_time(time_ms);
            let ((key, mut ciphertext_blob), dry_run) = (dice.pick(&self.keys), dice.chance(10));
            ciphertext_blob.extend(dice.chance(10).then_some(0));
            let request = match dice.below(3) {
                0 => v1::EncryptRequest {
                    key_id: key.arn,
                    plaintext: vec![1],
                    dry_run,
                    ..Default::default()
                }
                .try_into(),
                1 => v1::DecryptRequest { ciphertext_blob, ..Default::default() }.try_into(),
                _ => {
                    let destination_key_id = dice.pick(&self.keys).0.arn;
                    v1::ReEncryptRequest {
                        ciphertext_blob,
                        destination_key_id,
                        ..Default::default()
                    }
                    .try_into()
                }
            };
            let _ = execute(&self.domain, &caller(dice.pick(&PRINCIPALS)), request.unwrap());
            self.domain.last_entry().unwrap()
        };
        (0..150).map(send).collect()
    }
}

fn allow_all() -> Value {
    json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" })
}

fn draw_limits(dice: &mut Dice) -> Vec<Value> {
    let draw = |number| {
        json!({
            "Sid": format!("L{number}"), "Effect": dice.pick(&["Deny", "Deny", "Alert"]),
            "Action": dice.pick(&ACTIONS), "Resource": "*",
            "Condition": { "NumericGreaterThanEquals": { "conclave:UsesInHour": 1 + dice.below(12) } },
        })
    };
    (0..2).map(draw).collect()
}

#[test]
fn a_replay_predicts_the_denials_and_the_alerts_of_a_random_history_exactly() {
    let (site, mut denials) = (Site::new(), 0);
    for seed in 0..6 {
        let (mut dice, start_ms) = (Dice::new(seed), now_ms() + seed * DAY_MS);
        site.domain.set_time(start_ms);
        let current = site.configure(Vec::new(), Vec::new());
        let past = site.domain.with_rollback(|| site.run_history(seed, start_ms));
        site.domain.set_time(start_ms);
        let planned = site.configure(draw_limits(&mut dice), draw_limits(&mut dice));

        let mut denied = BTreeMap::new();
        let mut alerts = 0;
        for entry in site.run_history(seed, start_ms) {
            if let Some(check) = entry.checks.iter().find(|check| !check.allowed) {
                let group = json!([entry.principal, check.action, check.resource]).to_string();
                *denied.entry(group).or_default() += 1;
            }
            alerts +=
                u64::from(entry.outcome() == Outcome::Success && alerts_of(&entry).count() > 0);
        }

        let mut replay = Replay::new(current, planned);
        assert_eq!(replay.searches(0).len(), 1);
        (0..).zip(past).for_each(|(index, entry)| replay.decide(index, entry));
        let report = replay.finish().to_json();
        let to_group = |it: &Value| {
            (
                json!([it["principal"], it["action"], it["resource"]]).to_string(),
                it["requests"].as_u64().unwrap(),
            )
        };
        let flips = report["flips"].as_array().unwrap();
        assert_eq!(flips.iter().map(to_group).collect::<BTreeMap<_, u64>>(), denied, "seed {seed}");
        assert!(
            flips.iter().all(|it| it["explanation"].as_str().unwrap().contains("uses in an hour"))
        );
        // One request can raise several alerts.
        let of_alerts =
            report["limits"].as_array().unwrap().iter().filter(|it| it["effect"] == "Alert");
        let raised: Vec<_> = of_alerts.map(|it| it["requests"].as_u64().unwrap()).collect();
        assert!(
            (raised.iter().max().copied().unwrap_or(0)..=raised.iter().sum()).contains(&alerts)
        );
        denials += denied.values().sum::<u64>();
    }
    assert!(denials > 100, "{denials}");
}

fn findings(entries: &[Entry]) -> Vec<String> {
    let unusual = unusual_use(&fold(entries), START_MS + 8 * DAY_MS, START_MS + 8 * DAY_MS);
    unusual.findings.iter().map(|it| format!("{}: {}", it.kind.name(), it.observed)).collect()
}

fn uses(day: u64, action: &str, count: usize) -> Vec<Entry> {
    vec![Entry { action: action.to_owned(), ..decryption(day, "app", "k", "10.0.0.1") }; count]
}

#[test]
fn bursts_of_signatures_and_of_decryptions_after_a_re_encryption_are_unusual() {
    let week = (0..8).flat_map(|day| [uses(day, "Decrypt", 10), uses(day, "Sign", 10)].concat());
    let baseline = [week.collect(), uses(5, "ReEncrypt", 2_000)].concat();
    for (action, count, expected) in [
        ("Sign", 110, None),
        ("Sign", 1_000, Some("signature-jump: 1000 signatures and MACs, above the limit of 110")),
        (
            "GenerateMac",
            1_000,
            Some("signature-jump: 1000 signatures and MACs, above the limit of 110"),
        ),
        ("Verify", 1_000, None),
        ("Decrypt", 1_000, Some("decryption-jump: 1000 decryptions, above the limit of 110")),
        ("ReEncrypt", 1_000, None),
        ("ReEncrypt", 6_001, Some("decryption-jump: 6001 re-encryptions, above the limit of 6000")),
    ] {
        let found = findings(&[baseline.clone(), uses(8, action, count)].concat());
        assert_eq!(found, Vec::from_iter(expected), "{action}");
    }
}

#[test]
fn an_alert_is_a_finding_without_any_baseline() {
    let mut entries = [uses(7, "Decrypt", 1), uses(8, "Decrypt", 2)].concat();
    for entry in &mut entries {
        entry.parameters.push(Pair { name: "Alert".into(), value: "role:app/p#Night".into() });
    }
    assert_eq!(findings(&entries), ["alert: 2 requests for k"]);
}
