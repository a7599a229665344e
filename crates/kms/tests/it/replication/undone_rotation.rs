//! Merges whose winner has fewer versions than the loser.

use conclave_kms::Request;
use conclave_proto::v1;

use super::world::*;

/// `us` promotes its replica, while `eu` goes on alone and rotates `rotations` times.
fn part_ways(world: &mut World, key: &str, rotations: usize) {
    world.remove_link(EU, US);
    world.remove_link(US, EU);
    world.must(US, set_primary(key, US));
    for _ in 0..rotations {
        world.must(EU, rotate(key));
        world.drain();
    }
}

#[test]
fn the_primary_makes_up_for_each_rotation_of_the_loser() {
    let (mut world, key) = World::with_key(&[US]);
    let backup = world[US].store.clone();
    part_ways(&mut world, &key, 3);
    let apart = world[EU].encrypt(&key, b"x");
    world.link(EU, US);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v4 us>eu");
    assert_eq!(world.material_in_use(EU, &key), world.material_in_use(US, &key));
    assert!(world.decrypts(US, &apart));

    let later = [EU, US].map(|at| world[at].encrypt(&key, b"x"));
    world[US].store = backup;
    assert!(later.iter().all(|ciphertext| !world.decrypts(US, ciphertext)));
}

#[test]
fn the_loser_keeps_its_version_while_the_new_rotation_waits_for_a_third_copy() {
    let (mut world, key) = World::with_key(&[IE, US]);
    world.remove_link(EU, IE);
    world.must(US, v1::SuspendLinkRequest { name: "ie".to_owned() });
    part_ways(&mut world, &key, 1);
    let own = world.material_in_use(EU, &key);
    world.link(EU, US);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v1 us>eu,ie");
    assert_eq!(world.material_in_use(EU, &key), own);
    assert_eq!(world.findings(EU), ["rotation-undone us"]);
    assert_eq!(world.findings(US), ["rotation-undone us", "copy-cut-off ie"]);
    let meanwhile = world[EU].encrypt(&key, b"x");
    assert!(world.decrypts(US, &meanwhile) && !world.decrypts(IE, &meanwhile));

    world.link(US, IE);
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v2 us>eu,ie");
    assert_ne!(world.material_in_use(EU, &key), own);
    assert!(world.decrypts(IE, &meanwhile));
    assert!(world.findings(EU).is_empty() && world.findings(US).is_empty());
}

/// A domain of an earlier release adopts the lower version without a trace, except the extra version.
#[test]
fn the_merged_state_of_the_loser_is_enough_for_the_primary_to_rotate() {
    let (mut world, key) = World::with_key(&[US]);
    world.must(EU, v1::EnableKeyRotationRequest { key_id: key.clone(), ..Default::default() });
    part_ways(&mut world, &key, 1);
    world.add_link(EU, US);
    world.add_link(US, EU);
    assert_eq!([world.greet(EU, US), world.greet(US, EU)], ["ok", "ok"]);
    // The first step of the pass writes the task of the key.
    assert!(world.start(US, EU).is_empty());
    let sent = world.start(US, EU).pop().unwrap();

    let receive = Request::receive_key(world[US].peer.clone(), sent.request).unwrap();
    let received = world[EU].step(&receive);
    assert_eq!(parameter(&received.entry, "SteppedDown"), Some("true"));
    assert_eq!(parameter(&received.entry, "RotationDays"), Some("off"));
    let answer = conclave_kms::links::sync_response(received.reply);
    assert_eq!(answer.key.as_ref().unwrap().versions.len(), 1);

    let finish = Request::finish_task(sent.ticket, world[EU].peer.clone(), Ok(answer));
    let finished = world[US].step(&finish);
    assert_eq!(parameter(&finished.entry, "RotationAfterMerge"), Some("true"));
}
