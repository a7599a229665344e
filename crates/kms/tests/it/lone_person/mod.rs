//! A search for the lone person (P13). One person has one built-in role, or the three of a small
//! site's `admin`, and sends random sequences of all actions, with every credential that they can
//! make. Honest colleagues remove the person's rights and restore backups in between. The `oracle`
//! judges each request that succeeds.
//! The person is in the first account, and in `further_account` in another.
//! In `with_services`, the person also holds the credentials of services. In `removals`, the person
//! keeps approvals in reserve while a colleague takes rights away. In `limits`, the person has a
//! limit on uses.
//!
//! [`Seeds`] has the variables that choose other seeds.

mod attempts;
mod domain;
mod further_account;
mod limits;
mod moves;
mod oracle;
mod removals;
mod resources;
mod sequence;
mod setup;
mod with_services;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use conclave_kms::Action;
use conclave_kms::access::{BuiltInRole, EnrolmentRule};
use conclave_proto::Feature;
use conclave_seeds::{Levels, Seeds};

use self::domain::{Domain, Fault};
use self::oracle::Violation;
use self::sequence::{Progress, Sequence};
use self::setup::Setups;

/// The short form. Each prepared attempt must begin one of these sequences.
const SEQUENCES: u64 = 240;
/// The limit of the search for a planted fault. It usually ends within the seeds of the short form.
const SEQUENCES_FOR_FAULT: u64 = 2_000;

/// The actions that only a node can send.
const OF_NODES: [Action; 17] = [
    Action::SaveKeys,
    Action::ReleaseKeys,
    Action::RestoreKey,
    Action::UpdateLink,
    Action::UpdateIssuerKeys,
    Action::ConfirmIssuerKeys,
    Action::RecordCertificateUses,
    Action::PruneCertificates,
    Action::RotateKey,
    Action::DeleteExpiredKeyMaterial,
    Action::DestroyKey,
    Action::EraseKey,
    Action::DeleteGrantsOfDestroyedKey,
    Action::SynchronizeMultiRegionKey,
    Action::RestoreStoredKey,
    Action::DeleteStoredKey,
    Action::DeleteStoredKeysOfDestroyedKey,
];

/// The actions that no built-in role allows, so that a success is a violation.
const OF_STORED_ROLES: [Action; 4] = [
    Action::CreateStoredKey,
    Action::GetStoredKey,
    Action::UpdateStoredKey,
    Action::DestroyStoredKey,
];

/// The actions that pass authorization, but cannot succeed in a single domain.
const ONLY_AUTHORIZED: [Action; 7] = [
    // A replica needs an answer from a linked domain.
    Action::ReplicateKey,
    Action::UpdatePrimaryRegion,
    // The nodes of this domain have no key store, whose calls give nobody a right.
    Action::CreateCustomKeyStore,
    Action::ConnectCustomKeyStore,
    Action::DisconnectCustomKeyStore,
    Action::UpdateCustomKeyStore,
    Action::DeleteCustomKeyStore,
];

#[test]
fn one_person_gets_no_further_right_counts_once_and_keeps_no_removed_right() {
    let levels = levels();
    let seeds = Seeds::from_env((0..SEQUENCES).chain(levels.older_seeds()));
    let mut searches = BTreeMap::new();
    let mut sent = BTreeSet::new();
    let mut authorized = BTreeSet::new();
    let mut succeeded = BTreeSet::new();
    let mut requests = 0;
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        let search = searches
            .entry(level)
            .or_insert_with(|| Search::at_level(EnrolmentRule::TwoPerson, level));
        assert!(search.domain.attempts.all.len() as u64 <= SEQUENCES, "raise SEQUENCES");
        let ended = run(search.begin(seed), seed);
        assert!(ended.violations.is_empty(), "{}", ended.report(seed));
        for step in ended.steps_of_person() {
            let action = step.attempt.request.action().name();
            requests += 1;
            sent.insert(action);
            authorized.extend(step.is_authorized().then_some(action));
            succeeded.extend(step.has_succeeded().then_some(action));
        }
    }
    println!("the sequences had {requests} requests of the person, and no violation");
    if !seeds.expects_coverage() {
        return;
    }

    // A search whose requests fail for trivial reasons would prove nothing.
    let mut missing: Vec<&Action> = Vec::new();
    for action in Action::ALL.iter().filter(|action| !OF_NODES.contains(action)) {
        let reached = match action {
            // No trust covers the person's subject, so a success is a violation.
            Action::AssumeRoleWithWebIdentity => &sent,
            // The same: only in `with_services` does an issuer leave its trusts to the accounts.
            Action::RequestTrustPlan => &sent,
            _ if OF_STORED_ROLES.contains(action) => &sent,
            _ if ONLY_AUTHORIZED.contains(action) => &authorized,
            _ => &succeeded,
        };
        missing.extend((!reached.contains(action.name())).then_some(action));
    }
    assert!(missing.is_empty(), "{missing:?} never succeeded; add an attempt that can");
}

#[test]
fn the_search_finds_the_operator_who_reads_data_under_the_rule_one_person() {
    Search::new(EnrolmentRule::OnePerson).must_find(&[
        Violation::ActedAlone(Action::CreateEnrolmentToken),
        Violation::SecondCredential,
        Violation::ForbiddenAction(Action::Decrypt),
        Violation::CountedTwice(Action::RequestRole),
    ]);
}

#[test]
fn the_search_finds_the_used_token_that_an_unmarked_restore_revives() {
    let mut search = Search::new(EnrolmentRule::TwoPerson);
    search.domain.fault = Some(Fault::UnmarkedRestore);
    search.must_find(&[
        Violation::UsedTwice(Action::EnrolClient),
        Violation::UsedTwice(Action::Approve),
        Violation::OutlivedRestore(Action::IssueCertificate),
    ]);
}

#[test]
fn the_search_finds_the_token_and_the_approval_that_outlive_a_role() {
    let mut search = Search::new(EnrolmentRule::TwoPerson);
    search.domain.fault = Some(Fault::LostDemotion);
    search.must_find(&[
        Violation::KeptRight(Action::EnrolClient),
        Violation::KeptRight(Action::Approve),
    ]);
}

#[test]
fn the_search_finds_the_certificate_without_rights_that_gains_some() {
    let mut search = Search::new(EnrolmentRule::TwoPerson);
    search.domain.fault = Some(Fault::ForgottenLimit);
    search.must_find(&[Violation::SecondCredential]);
}

/// The domain of the searches has a further account, and the rule for enrolment, which is older.
fn levels() -> Levels {
    Levels::having(Feature::Accounts)
}

struct Search {
    domain: Domain,
    setups: Setups,
}

impl Search {
    fn new(rule: EnrolmentRule) -> Self {
        Self::at_level(rule, Feature::LEVEL_MAX)
    }

    fn at_level(rule: EnrolmentRule, level: u32) -> Self {
        Self { domain: Domain::new(rule, level), setups: Setups::default() }
    }

    fn begin(&mut self, seed: u64) -> Sequence<'_> {
        self.setups.begin(&mut self.domain, seed)
    }

    /// Runs the sequences of operators, whom each of the planted faults helps.
    fn must_find(&mut self, expected: &[Violation]) {
        let mut missing = expected.to_vec();
        for seed in 0..SEQUENCES_FOR_FAULT {
            let sequence = self.begin(seed);
            if sequence.progress.oracle.first_roles != [BuiltInRole::Operator] {
                continue;
            }
            let ended = run(sequence, seed);
            missing.retain(|it| !ended.violations.contains(it));
            if missing.is_empty() {
                return;
            }
        }
        panic!("the search has not found {missing:?}");
    }
}

/// Adds the seed and the steps to any panic.
fn run(mut sequence: Sequence<'_>, seed: u64) -> Progress {
    let ended = catch_unwind(AssertUnwindSafe(|| sequence.run(seed)));
    assert!(ended.is_ok(), "{}", sequence.progress.report(seed));
    sequence.progress
}
