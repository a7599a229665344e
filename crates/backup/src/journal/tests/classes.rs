//! Objects that are hidden, linked, compressed or beside clutter.

use conclave_planted_bugs::{Bug, with_bug};

use super::*;

/// The object with the changes after `after_index`, up to `last`.
fn object_of(signer: &Signer, after_index: u64, last: u64) -> JournalObject {
    let encoded = signer.object(&content(last, None));
    let object = JournalObject::parse(encoded.name, &encoded.file, signer.id()).unwrap();
    JournalObject { span: Some(ChangeSpan { after_index, ..ChangeSpan::default() }), ..object }
}

#[test]
fn a_hidden_object_counts_only_if_it_continues_the_source_or_is_later_than_all_backups() {
    let site = Site::new();
    let backup = site.add_backup(ORIGINAL, 50);
    let abandoned = RECOVERED.log_index;
    // The retention has deleted the first three, and an operator the fourth.
    let spans = [
        (10, 20),
        (20, 30),
        (35, 40),
        (abandoned, abandoned + 45),
        (50, 60),
        (abandoned + 45, abandoned + 70),
    ];
    let select = |start: Option<u64>| {
        let objects = spans.map(|(after_index, last)| object_of(&site.signer, after_index, last));
        let hidden = objects.iter().map(|it| (it.name, HiddenUse::Any)).collect();
        let mut journal = Journal { objects: objects.into(), hidden, ..Journal::default() };
        let start = start.map(|log_index| JournalStart { recovery_ms: 0, log_index });
        journal.select_hidden(&[(0, &backup)], start);
        let replayed = indexes(&journal);
        assert_eq!(journal.hidden.len(), replayed.len());
        journal.drop_replay_only();
        (replayed, indexes(&journal))
    };
    let later = vec![60, abandoned + 70];
    assert_eq!(select(None), (later.clone(), later.clone()));
    assert_eq!(select(Some(5)), (later.clone(), later.clone()));
    assert_eq!(select(Some(15)), ([vec![20, 30], later.clone()].concat(), later.clone()));
    assert_ne!(with_bug(Bug::HiddenObjectSalvaged, || select(None)).1, later);
}

#[tokio::test]
async fn a_restore_names_linked_and_compressed_objects_and_ignores_clutter() {
    let site = Site::new();
    let objects = site.add_chain(&[11, 12, 13]);
    let name = |at: usize| objects[at].name.to_string();
    site.put(name(0).replace("keys/", "keys/._"), &[0, 5, 0x16, 7]);
    site.put("keys/.DS_Store", b"x");
    site.put("keys/notes.txt", b"x");
    site.put(format!("{}.gz", name(0)), b"a copy beside the object");
    fs::rename(site.path(name(1)), site.path(format!("{}.gz", name(1)))).unwrap();
    fs::rename(site.path(name(2)), site.path("elsewhere")).unwrap();
    std::os::unix::fs::symlink(site.path("elsewhere"), site.path(name(2))).unwrap();

    let of_node = site.repository.read_journal(site.signer.id(), &up_to(10)).await.unwrap();
    assert_eq!((indexes(&of_node), of_node.problems.len()), (vec![11], 0));
    let repository = site.repository.clone().reveal().await;
    let journal = repository.read_journal(site.signer.id(), &up_to(10)).await.unwrap();
    let [packed, linked] = journal.problems.as_slice() else { panic!("{journal:?}") };
    assert!(packed.to_string().contains("unpack it") && linked.to_string().contains("is a link"));
    assert_eq!(indexes(&journal), [11]);
    assert_eq!(repository.list_foreign().await.unwrap().len(), 3);
}
