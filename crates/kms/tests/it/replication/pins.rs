//! Residency rules across domains. The rule `eu-only` allows `eu` and `ie`, but not `us`.

use conclave_kms::residency::check_new_regions;
use conclave_proto::v1;

use super::world::*;
use crate::common::tags;

pub(super) const BORDER: &[&str] = &["dub", "fra", "par"];
const INVALID_STATE: &str = "KMSInvalidStateException";

fn may_allow(domain: &Domain, regions: &[&str]) -> bool {
    check_new_regions(&domain.store, &domain.keyring, &strings(regions)).is_ok()
}

#[test]
fn the_other_domain_needs_the_regions_and_a_rule_that_is_no_wider() {
    let (mut world, key) = World::with_key(&[]);
    world.add_rule(EU, BORDER);
    world.must(EU, pin(&key));
    world.refuse(EU, replicate(&key, US), INVALID_STATE, "the domain us may have nodes in iad");
    world.refuse(EU, replicate(&key, IE), INVALID_STATE, "ie needs a rule of that name");
    world.add_rule(IE, &["dub", "fra", "iad"]);
    world.refuse(EU, replicate(&key, IE), INVALID_STATE, "ie needs a rule of that name");
    world.drain();
    assert_eq!([world[IE].material_received, world[US].material_received], [0, 0]);
}

#[test]
fn a_replicas_domain_can_neither_grow_nor_pass_the_key_on() {
    for is_pinned_first in [true, false] {
        let (mut world, key) = World::with_key(&[]);
        [EU, IE].into_iter().for_each(|at| world.add_rule(at, BORDER));
        if is_pinned_first {
            world.must(EU, pin(&key));
        }
        world.replicate(EU, &key, IE);
        world.must(EU, pin(&key));
        world.drain();
        // The replica has no tag: only the name of the rule pins the replica.
        let replica = world.describe(IE, &key);
        assert!(replica.tags.is_empty() && replica.residency_rules == ["eu-only"], "{replica:?}");
        assert!(may_allow(&world[IE], &["dub", "par"]) && !may_allow(&world[IE], &["dub", "iad"]));

        match is_pinned_first {
            true => world.must(EU, set_primary(&key, IE)),
            false => world.remove_link(IE, EU),
        }
        world.drain();
        world.must(IE, set_primary(&key, IE));
        world.refuse(IE, replicate(&key, US), INVALID_STATE, "the domain us may have nodes in iad");
        assert_eq!(world[US].material_received, 0);
    }
}

#[test]
fn a_tag_cannot_pin_a_key_with_a_copy_outside_even_behind_a_removed_link() {
    let (mut world, key) = World::with_key(&[US]);
    world.add_rule(EU, BORDER);
    world.refuse(EU, pin(&key), "TagException", "the domain us may have nodes in iad");
    world.remove_link(EU, US);
    world.drain();
    world.refuse(EU, pin(&key), "TagException", "the domain us may have nodes in iad");
}

#[test]
fn the_tags_of_a_new_replica_obey_the_rules_of_its_domain() {
    let (mut world, key) = World::with_key(&[US]);
    world.add_rule(IE, BORDER);
    let tagged = v1::ReplicateKeyRequest { tags: tags(&[("data", "eu")]), ..replicate(&key, IE) };
    world.refuse(EU, tagged, INVALID_STATE, "ie refuses: residency rule eu-only");
    assert_eq!(world[IE].material_received, 0);
}

/// `apply` stores a rule and replicates at once, which can overtake the greeting with the rule.
#[test]
fn a_replica_with_a_pinning_tag_need_not_wait_for_the_senders_greeting() {
    let (mut world, key) = World::with_key(&[]);
    let tagged =
        || v1::ReplicateKeyRequest { tags: tags(&[("data", "eu")]), ..replicate(&key, IE) };
    world.add_rule(IE, BORDER);
    world.must(EU, pin(&key));
    world.refuse(EU, tagged(), INVALID_STATE, "eu needs a rule of that name");

    let (eu, without_rule) = (world[EU].peer.clone(), world.greeting(EU, IE));
    world.add_rule(EU, BORDER);
    world[IE].hear(&eu, &without_rule);
    assert!(world.link_status(IE, EU).rules.is_empty());
    world.must(EU, tagged());
    world.drain();
    assert_eq!(world.line(IE, &key), "REPLICA Enabled v1 eu>ie");
}

#[test]
fn a_pin_at_a_replica_does_not_bind_the_primary() {
    let (mut world, key) = World::with_key(&[IE]);
    [EU, IE].into_iter().for_each(|at| world.add_rule(at, BORDER));
    world.must(IE, pin(&key));
    world.drain();
    world.replicate(EU, &key, US);
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>ie,us");
}

#[test]
fn a_new_rule_holds_back_a_replica_that_was_not_sent_yet() {
    let (mut world, key) = World::with_key(&[]);
    world.must(EU, pin(&key));
    world.must(EU, replicate(&key, US));
    world.add_rule(EU, BORDER);
    world.drain();
    assert_eq!([world.line(EU, &key), world.line(US, &key)], ["PRIMARY Enabled v1 eu>", "absent"]);
    assert_eq!(world[US].material_received, 0);
}

#[test]
fn a_new_rule_recalls_nothing_but_no_new_version_crosses() {
    let (mut world, key) = World::with_key(&[US]);
    world.must(EU, pin(&key));
    let rotation_period_in_days = Some(90);
    world.must(EU, v1::EnableKeyRotationRequest { key_id: key.clone(), rotation_period_in_days });
    world.drain();
    world.add_rule(EU, BORDER);
    let before = world[US].material_received;
    world.drain();
    let stored: v1::GetResidencyRulesResponse =
        world.get(EU, v1::GetResidencyRulesRequest::default());
    let (rules, marker) = (stored.residency.unwrap().rules, String::new());
    let listed: v1::ListResidencyViolationsResponse =
        world.get(EU, v1::ListResidencyViolationsRequest { rules, marker });
    assert_eq!(listed.violations[0].key_id, key);
    assert_eq!(listed.violations[0].copies, ["us"]);

    world.refuse(EU, rotate(&key), INVALID_STATE, "the domain us may have nodes in iad");
    world.run_scheduler(EU, 91);
    world.drain();
    assert_eq!(world[US].material_received, before);
    let ciphertext = world[EU].encrypt(&key, b"x");
    assert!(world.decrypts(US, &ciphertext));
}

/// The name of the rule would bind nothing there, so the new primary could pass the key on.
#[test]
fn the_primary_does_not_move_to_a_domain_without_the_rule() {
    let (mut world, key) = World::with_key(&[IE]);
    world.must(EU, pin(&key));
    world.add_rule(EU, BORDER);
    world.drain();
    world.refuse(EU, set_primary(&key, IE), INVALID_STATE, "needs a rule of that name");
    world.add_rule(IE, BORDER);
    world.drain();
    world.must(EU, set_primary(&key, IE));
}
