//! Residency rules in a domain with the allowed regions `fra` and `par`.

mod changes;
mod histories;
mod pins;

use conclave_kms::residency::{RegionsError, RuleChange, Rules, check_new_regions};
use conclave_kms::{Refusal, Request};
use conclave_proto::seal::SignedApproval;
use conclave_proto::{Feature, record, v1};
use conclave_seal::approval;
use conclave_seal::membership::Placement;
use conclave_seal::operator_share::OperatorShare;

use crate::common::{Service, created, tags};

type RuleRecord = record::ResidencyRule;

fn strings(list: &str) -> Vec<String> {
    list.split_terminator(',').map(str::to_owned).collect()
}

/// A rule from `regions` such as `fra,par`, and a `tag` such as `data=eu` or nothing.
fn rule(name: &str, regions: &str, tag: &str) -> RuleRecord {
    let (tag_key, tag_value) = tag.split_once('=').unwrap_or_default();
    let (name, tag_key, tag_value) = (name.to_owned(), tag_key.to_owned(), tag_value.to_owned());
    RuleRecord { name, regions: strings(regions), tag_key, tag_value, ..Default::default() }
}

/// A rule that covers the domain.
fn eu() -> RuleRecord {
    rule("eu", "dub,fra,par", "data=eu")
}

/// A rule that keeps its keys out of the domain.
fn us() -> RuleRecord {
    RuleRecord { keep_out: true, ..rule("us", "iad", "data=us") }
}

fn listed(keys: &[&str]) -> Vec<record::ListedKey> {
    keys.iter()
        .map(|key| record::ListedKey { key_id: (*key).into(), alias: String::new() })
        .collect()
}

fn tag(key: &str, name: &str, value: &str) -> v1::TagResourceRequest {
    v1::TagResourceRequest { key_id: key.to_owned(), tags: tags(&[(name, value)]) }
}

fn untag(key: &str, name: &str) -> v1::UntagResourceRequest {
    v1::UntagResourceRequest { key_id: key.to_owned(), tag_keys: vec![name.to_owned()] }
}

fn create(pairs: &[(&str, &str)]) -> v1::CreateKeyRequest {
    v1::CreateKeyRequest { tags: tags(pairs), ..Default::default() }
}

impl Service {
    fn with_regions() -> Self {
        let mut service = Self::new();
        service.place("fra,par");
        service
    }

    /// Writes the allowed regions without a check.
    fn place(&mut self, regions: &str) {
        let placement = record::Placement { regions: strings(regions), ..Default::default() };
        self.store.write(vec![Placement::parse(&placement).unwrap().to_write()]);
    }

    fn may_allow(&self, regions: &str) -> bool {
        match check_new_regions(&self.store, &self.keyring, &strings(regions)) {
            Ok(_) => true,
            Err(RegionsError::Refused(_)) => false,
            Err(error) => panic!("{error}"),
        }
    }

    fn tagged_key(&mut self, pairs: &[(&str, &str)]) -> String {
        created(self.call("ada", create(pairs))).key_id
    }

    fn destroy_key(&mut self, key: &str) {
        let (key_id, pending_window_in_days) = (key.to_owned(), Some(7));
        let request = v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days };
        self.call("ada", request).reply.unwrap();
        self.now_ms += 7 * 86_400_000;
        self.run_due_actions(self.now_ms);
    }

    fn get_rules(&mut self, keys: &[&str]) -> v1::GetResidencyRulesResponse {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let reply = self.call("olga", v1::GetResidencyRulesRequest { keys }).reply;
        reply.unwrap().try_into().unwrap()
    }

    fn stored_rules(&mut self) -> record::Residency {
        self.get_rules(&[]).residency.unwrap()
    }

    fn put_request(
        &mut self,
        rules: &[RuleRecord],
        approvals: Vec<SignedApproval>,
    ) -> v1::PutResidencyRulesRequest {
        let residency = record::Residency { rules: rules.to_vec(), ..self.stored_rules() };
        v1::PutResidencyRulesRequest { residency: Some(residency), approvals }
    }

    /// `ok`, or the exception and its message.
    fn put_rules(&mut self, rules: &[RuleRecord], approvals: Vec<SignedApproval>) -> String {
        let request = self.put_request(rules, approvals);
        self.reason("olga", request)
    }

    fn reason(&mut self, who: &str, request: impl TryInto<Request, Error = Refusal>) -> String {
        let caller = self.caller(who);
        let reply = request.try_into().and_then(|request| self.call_as(&caller, &request).reply);
        reply.map_or_else(|refusal| refusal.reason(), |_| "ok".to_owned())
    }

    fn change_to(&mut self, rules: &[RuleRecord]) -> RuleChange {
        let stored = self.stored_rules();
        let current = Rules::parse(stored.version, &stored.rules).unwrap();
        RuleChange { current, next: Rules::parse(0, rules).unwrap() }
    }

    /// The approvals of the numbered operators. The domain needs two of three.
    fn approve_rules(&mut self, rules: &[RuleRecord], operators: &[usize]) -> Vec<SignedApproval> {
        let action = self.change_to(rules).to_action();
        let sign = |number: &usize| {
            let share = OperatorShare::from_text(self.operator_shares[number - 1].expose());
            approval::sign(&action, &share.unwrap(), self.now_ms, approval::VALID_MS_DEFAULT)
        };
        operators.iter().map(sign).collect()
    }

    fn metadata_of(&mut self, key: &str) -> v1::KeyMetadata {
        let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        let reply = self.call("aud", request).reply.unwrap();
        v1::DescribeKeyResponse::try_from(reply).unwrap().key_metadata.unwrap()
    }

    fn violations(&mut self) -> Vec<v1::ResidencyViolation> {
        let (rules, mut next, mut all) =
            (self.stored_rules().rules, Some(String::new()), Vec::new());
        while let Some(marker) = next {
            let request = v1::ListResidencyViolationsRequest { rules: rules.clone(), marker };
            let reply = self.call("olga", request).reply.unwrap();
            let page = v1::ListResidencyViolationsResponse::try_from(reply).unwrap();
            all.extend(page.violations);
            next = page.next_marker;
        }
        all
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing from: {text}");
}
