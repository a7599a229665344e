//! Checks, for the txns of all tests and searches, that continuous backup would replay them exactly.

use conclave_proto::Feature;
use conclave_store::{
    Kind, MemoryStore, Outcome, SavedChange, Saving, TxnBody, View, Write, feature_level, public,
};
use prost::Message;

/// The check reads every record, so the few tests with large domains go without it.
const RECORDS_MAX: usize = 150;

/// Commits the writes of `body` in one copy of `store`, replays their saved form in another, and
/// compares all records with their parents.
pub(crate) fn assert_replays(store: &MemoryStore, body: &TxnBody) {
    if body.writes.is_empty() || store.state().records() > RECORDS_MAX {
        return;
    }
    let mut live = store.clone();
    let level = feature_level::raise_to(Feature::ContinuousBackup.level());
    live.write(vec![level, Write::put(public::JOURNAL_SETTINGS.id, Vec::new())]);
    live.take_changes();
    let mut replayed = live.clone();
    let now_ms = live.state().time().0;
    let unguarded = TxnBody {
        writes: body.writes.clone(),
        uses: body.uses.clone(),
        ..TxnBody::new(now_ms, body.audit.clone())
    };
    assert!(matches!(live.commit(unguarded, now_ms), Outcome::Committed(_)));
    for change in live.take_changes() {
        let saved = Message::decode(&*change.to_proto().encode_to_vec()).unwrap();
        replayed.replay(&SavedChange::parse(saved).unwrap()).unwrap();
        assert_eq!(replayed.chain_entries().last(), live.chain_entries().last());
    }
    let [live, replayed] = [live, replayed].map(|store| {
        let records = Kind::ALL.into_iter().flat_map(|kind| store.list(kind, None, usize::MAX));
        let saved = records.filter(|record| Saving::of(record) != Saving::Never);
        Vec::from_iter(saved.map(|it| (it, store.digest(&it), store.parent(&it))))
    });
    assert_eq!(replayed, live);
}
