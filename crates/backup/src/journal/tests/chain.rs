//! Which objects a replay follows.

use conclave_proto::record;
use conclave_store::{SavedChange, Write, feature_level, public};
use prost::Message;

use super::*;

/// A state at the log index 2, and a change at each later index.
struct History {
    snapshot: MemoryStore,
    changes: Vec<SavedChange>,
}

impl History {
    fn new(writes: impl IntoIterator<Item = Write>) -> Self {
        let mut live = MemoryStore::new([1; 16]);
        live.write(vec![
            feature_level::raise_to(FEATURE_LEVEL),
            Write::put(public::JOURNAL_SETTINGS.id, Vec::new()),
        ]);
        let snapshot = live.clone();
        writes.into_iter().for_each(|write| live.write(vec![write]));
        Self { snapshot, changes: live.take_changes() }
    }

    fn object(&self, signer: &Signer, after_index: u64, last: u64) -> JournalObject {
        let changes =
            self.changes.iter().filter(|it| (after_index + 1..=last).contains(&it.log_index()));
        let changes = changes.map(SavedChange::to_proto).collect();
        let object = signer.object(&JournalContent {
            format: CHANGES_FORMAT,
            after_index,
            changes,
            keys: Vec::new(),
            ..content(last, None)
        });
        JournalObject::parse(object.name, &object.file, Signer::first(1).id()).unwrap()
    }

    /// The end of the chain, and whether a conflict has ended it.
    fn follow(&self, objects: &[JournalObject]) -> (u64, bool) {
        let chain = Chain::follow(self.snapshot.state(), Signer::first(1).id(), objects);
        assert!(
            chain
                .changes
                .iter()
                .map(AsRef::as_ref)
                .eq(&self.changes[1..chain.end_index as usize - 1])
        );
        (chain.end_index, chain.conflict.is_some())
    }
}

fn put(value: u8) -> Write {
    Write::put(public::DRILLS.id, vec![value])
}

fn new_shares(signer: &Signer) -> Write {
    let record = record::OperatorKey {
        generation: 2,
        threshold: 2,
        shares: 3,
        check: vec![1; 32],
        recovery_key: vec![9; 32],
        signing_keys: vec![signer.key.verifying_key().as_bytes().to_vec(); 3],
        identity_keys: signer.chain.as_bytes().to_vec(),
        ..Default::default()
    };
    conclave_seal::OperatorKeyRecord::parse(&record.encode_to_vec()).unwrap();
    Write::put(public::OPERATOR_KEY.id, record.encode_to_vec())
}

#[test]
fn overlapping_objects_give_each_change_once_and_a_gap_ends_the_chain() {
    let history = History::new((3..=9).map(put));
    let objects = [(8, 9), (1, 4), (4, 7), (4, 5), (4, 6)]
        .map(|(after, last)| history.object(&Signer::first(1), after, last));
    assert_eq!(history.follow(&objects), (7, false));
}

#[test]
fn conflicting_successors_stop_the_replay_before_both() {
    let signer = Signer::first(1);
    let real = History::new([3, 4, 5, 6].map(put));
    let forged = History::new([3, 4, 0, 0, 0].map(put));
    for last in 5..=7 {
        let objects = [
            real.object(&signer, 2, 4),
            real.object(&signer, 4, 6),
            forged.object(&signer, 4, last),
        ];
        assert_eq!(real.follow(&objects), (4, true));
    }
    assert_eq!(real.follow(&[real.object(&signer, 2, 5), forged.object(&signer, 5, 6)]), (5, true));
}

#[test]
fn after_new_shares_the_old_identity_key_neither_adds_nor_blocks_a_change() {
    let old = Signer::first(1);
    let new = old.next(2);
    let real = History::new([put(3), new_shares(&new), put(5)]);
    let forged = History::new([put(3), new_shares(&new), put(0), put(0)]);
    for thief in [&old, &old.next(3)] {
        let mut objects =
            vec![real.object(&old, 2, 3), real.object(&new, 3, 4), forged.object(thief, 4, 6)];
        assert_eq!(real.follow(&objects), (4, false));
        objects.push(real.object(&new, 4, 5));
        assert_eq!(real.follow(&objects), (5, false));
        // Nor does an object that begins before the new shares get past them.
        assert_eq!(real.follow(&[real.object(&old, 2, 3), forged.object(thief, 3, 6)]), (3, true));
    }
}
