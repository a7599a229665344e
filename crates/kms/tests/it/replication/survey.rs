//! The findings about keys that violate a rule, or have lost a copy.

use std::collections::BTreeSet;

use conclave_kms::links::{GIVEN_UP_TAG, survey_keys};
use conclave_proto::v1;

use super::pins::BORDER;
use super::world::*;
use crate::common::tags;

const NONE: [&str; 0] = [];

#[test]
fn each_state_of_a_link_is_named_on_both_sides() {
    let (mut world, key) = World::with_key(&[IE, US]);
    assert_eq!([world.findings(EU), world.findings(US)], [NONE; 2]);
    let broken = BTreeSet::from(["us".to_owned()]);
    let page = world[EU].with_context(|ctx| survey_keys(ctx, &broken, None)).unwrap();
    assert_eq!(page.findings[0].kind, v1::FindingKind::CopyCutOff);
    assert_eq!(page.findings[0].key.to_string(), key);

    world.must(EU, v1::SuspendLinkRequest { name: "us".to_owned() });
    world.greet(EU, US);
    assert_eq!(
        [world.findings(EU), world.findings(US)],
        [["copy-cut-off us"], ["copy-cut-off eu"]]
    );
    world.remove_link(EU, US);
    world.remove_link(US, EU);
    assert_eq!(
        [world.findings(EU), world.findings(US)],
        [["replica-lost us"], ["primary-lost eu"]]
    );
    assert_eq!(world.findings(IE), NONE);
    let described = world.describe(EU, &key).multi_region_configuration.unwrap();
    assert_eq!(described.lost_copies, ["us"]);

    // Two primaries.
    world.must(US, set_primary(&key, US));
    assert_eq!(world.findings(US), ["replica-lost eu"]);
    world.link(EU, US);
    assert_eq!([world.findings(EU), world.findings(US)], [NONE; 2]);
}

#[test]
fn a_deleted_replica_is_named_until_it_is_replaced_or_given_up() {
    let (mut world, key) = World::with_key(&[IE, US]);
    for at in [IE, US] {
        world.must(at, schedule_deletion(&key));
        world.run_scheduler(at, 7);
    }
    world.drain();
    assert_eq!(world.findings(EU), ["replica-lost ie", "replica-lost us"]);
    world.replicate(EU, &key, IE);
    assert_eq!(world.findings(EU), ["replica-lost us"]);
    for (domains, left) in [("ie usa", 1), ("ie us", 0)] {
        let tags = tags(&[(GIVEN_UP_TAG, domains)]);
        world.must(EU, v1::TagResourceRequest { key_id: key.clone(), tags });
        assert_eq!(world.findings(EU).len(), left);
    }
}

#[test]
fn a_restore_that_lacks_a_copy_is_named_in_the_other_domain() {
    for (restored, other, finding) in [(US, EU, "replica-lost us"), (EU, US, "primary-lost eu")] {
        let mut world = World::linked();
        let backup = world[restored].store.clone();
        let key = world.create(v1::CreateKeyRequest::default());
        world.replicate(EU, &key, US);
        world[restored].store = backup;
        world.link(EU, US);
        assert_eq!(world.findings(other), [finding]);
    }
}

#[test]
fn a_revived_replica_is_named_until_its_deletion_is_scheduled() {
    let (mut world, key) = World::with_key(&[US]);
    let backup = world[US].store.clone();
    world.must(US, schedule_deletion(&key));
    world.run_scheduler(US, 7);
    world.drain();
    world[US].store = backup;
    world.link(EU, US);
    assert_eq!(world.findings(US), ["copy-detached eu"]);
    world.must(US, schedule_deletion(&key));
    assert_eq!(world.findings(US), NONE);
}

#[test]
fn a_violated_rule_is_named_on_every_page_and_a_narrower_rule_of_a_replica_is_not() {
    let (mut world, beyond) = World::with_key(&[US]);
    world.must(EU, pin(&beyond));
    world.add_rule(EU, BORDER);
    world.add_rule(IE, &["dub"]);
    let within = world.create(v1::CreateKeyRequest::default());
    world.must(EU, pin(&within));
    world.replicate(EU, &within, IE);
    assert_eq!(world.findings(EU), ["residency-violated eu-only"]);
    assert_eq!(world.findings(IE), NONE);

    // A rule that keeps its keys out of the domain concerns single-region keys too.
    for _ in 0..130 {
        let key = world[US].key("");
        world.must(US, pin(&key));
    }
    let rule = conclave_proto::record::ResidencyRule {
        name: "out".to_owned(),
        regions: strings(BORDER),
        tag_key: "data".to_owned(),
        tag_value: "eu".to_owned(),
        keep_out: true,
        ..Default::default()
    };
    let residency = Some(conclave_proto::record::Residency { version: 0, rules: vec![rule] });
    world.must(US, v1::PutResidencyRulesRequest { residency, approvals: Vec::new() });
    assert_eq!(world.findings(US), ["residency-violated out"; 130]);
}
