//! A damaged log either refuses to open or contains exactly the written data. The tests name the
//! exceptions, in which the log opens with a prefix of the data.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::log_support::disk::SimDir;
use crate::log_support::{
    OWNER, SMALL, all, append, entry, id, member_entry, open, open_small, runtime, vote,
};
use conclave_replica::codec::encode_entry;
use conclave_replica::log::{Damage, LogOwner, LogStore, OpenError};
use conclave_replica::types::{Command, Entry, Payload, Vote};
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;

type Files = BTreeMap<String, Vec<u8>>;

const ENTRIES: u64 = 16;
const SECTOR: usize = 512;

/// The files of a small log after each write: full segments, the active segment, and perhaps a
/// blank segment.
fn history() -> Vec<Files> {
    let disk = SimDir::new(0);
    let mut log = open_small(&disk).unwrap();
    let files = || {
        let mut files = disk.files();
        files.remove("next.tmp");
        files
    };
    let mut images = Vec::new();
    runtime().block_on(async {
        for index in 1..ENTRIES {
            append(&mut log, vec![entry(index)]).await.unwrap();
            images.push(files());
        }
        append(&mut log, vec![member_entry(ENTRIES)]).await.unwrap();
        log.save_vote(&vote(9)).await.unwrap();
    });
    let blank_follows = |files: &Files| {
        files.values().all(|file| file.len() == SMALL as usize)
            && is_blank(files.values().last().unwrap())
    };
    let last = loop {
        let files = files();
        if blank_follows(&files) {
            break files;
        }
        std::thread::yield_now();
    };
    images.push(last);
    images
}

/// The last image of [`history`], which has a blank segment.
fn image() -> Files {
    history().pop().unwrap()
}

/// Whether nothing follows the header.
fn is_blank(file: &[u8]) -> bool {
    file[SECTOR..].iter().all(|byte| *byte == 0)
}

/// Whether the log refuses to open. Panics if the log opens with wrong content.
fn refused(files: &Files) -> bool {
    let Ok(mut log) = open_small(&SimDir::with(0, files)) else { return true };
    runtime().block_on(async {
        let expected = (1..ENTRIES).map(entry).chain([member_entry(ENTRIES)]).collect::<Vec<_>>();
        assert_eq!(all(&mut log).await, expected);
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(9)));
        assert_eq!(log.log_state().unwrap().last_log_id, Some(id(ENTRIES)));
    });
    false
}

fn changed(files: &Files, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Files {
    let mut files = files.clone();
    change(files.get_mut(name).unwrap());
    files
}

/// The file name and the offset of `needle`.
fn find(files: &Files, needle: &[u8]) -> (String, usize) {
    let found = files.iter().find_map(|(name, file)| {
        let at = file.windows(needle.len()).position(|window| window == needle)?;
        Some((name.clone(), at))
    });
    found.expect("these bytes are on disk")
}

// Flips every bit of the first, a middle and the last entry, of a vote, and of a header.
#[test]
fn any_flipped_bit_of_an_entry_a_vote_or_a_header_is_refused() {
    let files = image();
    assert!(!refused(&files) && files.len() > 4);
    let of_entry = |entry| {
        let bytes = encode_entry(&entry);
        let (name, at) = find(&files, &bytes[..20]);
        (name, at..at + bytes.len())
    };
    let last = files.iter().rfind(|(_, file)| !is_blank(file)).unwrap();
    let vote_sector = last.1.iter().rposition(|byte| *byte != 0).unwrap() / SECTOR;
    let places = [
        of_entry(entry(1)),
        of_entry(entry(ENTRIES / 2)),
        of_entry(member_entry(ENTRIES)),
        (last.0.clone(), vote_sector * SECTOR..vote_sector * SECTOR + 48),
        (last.0.clone(), 0..64),
        (last.0.clone(), SECTOR - 4..SECTOR),
    ];
    for (name, range) in places {
        for bit in range.start * 8..range.end * 8 {
            let damaged = changed(&files, &name, |file| file[bit / 8] ^= 1 << (bit % 8));
            assert!(refused(&damaged), "bit {bit} of {name}");
        }
    }
}

// Includes the unused space.
#[test]
fn a_flipped_bit_anywhere_is_refused() {
    let files = image();
    for (name, file) in &files {
        for byte in (0..file.len()).step_by(67) {
            let damaged = changed(&files, name, |file| file[byte] ^= 1 << (byte % 8));
            assert!(refused(&damaged), "byte {byte} of {name}");
        }
    }
}

// A lost sector reads as zeros, or as a sector of another segment. A lost last batch looks like a
// torn batch, and only the other voters can detect the loss.
#[test]
fn a_lost_or_exchanged_sector_is_refused() {
    let files = image();
    let written = |file: &[u8]| -> Vec<usize> {
        let sectors = file.chunks(SECTOR).enumerate();
        sectors.filter(|(_, s)| s.iter().any(|b| *b != 0)).map(|(number, _)| number).collect()
    };
    let last = files.iter().rfind(|(_, file)| !is_blank(file)).unwrap();
    let last_sector = *written(last.1).last().unwrap();
    let (other, donor) = files.iter().next().unwrap();
    for (name, file) in &files {
        for sector in written(file) {
            let place = sector * SECTOR..(sector + 1) * SECTOR;
            if (name, sector) != (last.0, last_sector) {
                let damaged = changed(&files, name, |file| file[place.clone()].fill(0));
                assert!(refused(&damaged), "sector {sector} of {name} lost");
            }
            if name != other {
                let stray = &donor[place.clone()];
                let damaged =
                    changed(&files, name, |file| file[place.clone()].copy_from_slice(stray));
                assert!(refused(&damaged), "sector {sector} of {name} taken from {other}");
            }
        }
    }
}

#[test]
fn files_cut_short_missing_renamed_or_exchanged_are_refused() {
    let files = image();
    let names: Vec<_> = files.keys().cloned().collect();
    let blank = names.last().unwrap();
    for name in &names {
        let len = files[name].len();
        for cut in [0, 1, 511, SECTOR, 4096, len / 2, len - SECTOR, len - 1, len + 4096] {
            assert!(refused(&changed(&files, name, |file| file.resize(cut, 0))), "{name} at {cut}");
        }
        let mut missing = files.clone();
        missing.remove(name);
        assert_eq!(refused(&missing), name != blank, "{name} missing");
        for other in names.iter().filter(|other| *other != name) {
            let mut exchanged = files.clone();
            exchanged.insert(name.clone(), files[other].clone());
            assert!(refused(&exchanged), "{other} in the place of {name}");
            exchanged.insert(other.clone(), files[name].clone());
            assert!(refused(&exchanged), "{name} and {other} exchanged");
        }
    }
    let mut more = files.clone();
    more.insert(format!("{:08x}.seg", names.len() + 1), files[blank].clone());
    assert!(refused(&more));
}

// A single node has no other voters that could notice the loss.
#[test]
fn a_log_without_its_newest_segments_is_refused() {
    let mut files = image();
    files.pop_last();
    assert!(!refused(&files), "the blank segment has no data");
    while let Some((name, _)) = files.pop_last().filter(|_| !files.is_empty()) {
        let error = open_small(&SimDir::with(0, &files)).err().expect("the log is refused");
        let missing = format!("segment {} is missing", name.trim_end_matches(".seg"));
        assert!(error.to_string().contains(&missing), "{error}");
    }
}

// An older image of a full segment leaves a hole. An older image of the active segment is a valid
// prefix, and only the other voters can detect the rollback.
#[test]
fn one_segment_put_back_to_an_older_image_is_refused() {
    let mut images = history();
    let files = images.pop().unwrap();
    let in_use = files.iter().rfind(|(_, file)| !is_blank(file)).unwrap().0;
    let (mut refusals, mut back) = (0, 0);
    for (name, older) in images.into_iter().flatten() {
        let mixed = changed(&files, &name, |file| *file = older.clone());
        if name != *in_use {
            refusals += u64::from(refused(&mixed));
            continue;
        }
        let Ok(mut log) = open_small(&SimDir::with(0, &mixed)) else { continue };
        back += 1;
        let found = runtime().block_on(all(&mut log));
        assert_eq!(found, (1..).map(entry).take(found.len()).collect::<Vec<_>>());
    }
    println!("{refusals} refused, {back} rolled back");
    assert!(refusals >= 8 && back > 0);
}

// A valid segment with the same owner and number, from before a rollback.
#[test]
fn a_segment_of_another_history_is_refused() {
    let files = image();
    let other = |first: Entry, saved_vote: Option<Vote>| {
        let disk = SimDir::new(0);
        let mut log = open_small(&disk).unwrap();
        runtime().block_on(async {
            append(&mut log, vec![first]).await.unwrap();
            match saved_vote {
                Some(saved_vote) => log.save_vote(&saved_vote).await.unwrap(),
                None => append(&mut log, vec![entry(2)]).await.unwrap(),
            }
            // One more write closes the first segment.
            log.save_vote(&vote(4)).await.unwrap();
        });
        disk.files()["00000001.seg"].clone()
    };
    assert!(!refused(&changed(&files, "00000001.seg", |file| *file = other(entry(1), None))));
    let another = Entry { log_id: id(1), ..entry(7) };
    for first in [other(another, None), other(entry(1), Some(vote(3)))] {
        assert!(refused(&changed(&files, "00000001.seg", |file| *file = first)));
    }
}

#[test]
fn the_log_of_another_member_is_refused() {
    let files = image();
    for owner in [LogOwner { raft_id: 2, ..OWNER }, LogOwner { domain: [7; 16], ..OWNER }] {
        let disk = Arc::new(SimDir::with(0, &files));
        let error = LogStore::open_on(disk, owner, SMALL).err().unwrap();
        assert!(error.to_string().contains("conclave node replace"), "{error}");
        let damage = OpenError::Damaged { path: "(simulated)".into(), damage: Damage::NoSegment };
        assert_eq!(std::mem::discriminant(&error), std::mem::discriminant(&damage));
    }
}

#[test]
fn a_directory_that_lost_its_segments_is_not_a_new_log() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let path = dir.path().join("raft");
    for file in std::fs::read_dir(&path).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    let error = LogStore::open(&path, OWNER).err().unwrap();
    assert!(matches!(error, OpenError::Damaged { damage: Damage::NoSegment, .. }), "{error}");
    // The log file of an earlier build is detected too.
    std::fs::remove_dir(&path).unwrap();
    std::fs::write(dir.path().join("raft.redb"), "").unwrap();
    assert!(matches!(LogStore::open(&path, OWNER), Err(OpenError::LegacyFormat { .. })));
}

/// An attacker overwrites the files of an open log with another log, whose checksums are all valid.
#[tokio::test]
async fn an_entry_that_changes_while_the_log_is_open_is_refused() {
    // 16 MiB, so that the first entries are only on the disk.
    let filled_with = async |byte: u8| {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path());
        for index in 1..=32 {
            let command = Some(Command::from_bytes(vec![byte; 512 << 10].into()));
            let payload = Payload { command, membership: None };
            append(&mut log, vec![Entry { log_id: id(index), payload }]).await.unwrap();
        }
        (dir, log)
    };
    let first_segment = |dir: &tempfile::TempDir| {
        let files = std::fs::read_dir(dir.path().join("raft")).unwrap();
        files.map(|file| file.unwrap().path()).min().unwrap()
    };
    let (forged, _) = filled_with(2).await;
    for reopens in [false, true] {
        let (dir, mut log) = filled_with(1).await;
        if reopens {
            drop(log);
            log = open(dir.path());
        }
        log.try_get_log_entries(1..2).await.unwrap();
        std::fs::copy(first_segment(&forged), first_segment(&dir)).unwrap();
        let refused = log.try_get_log_entries(1..2).await.map(drop).unwrap_err();
        assert!(refused.to_string().contains("entry 1 changed"), "{refused}");
    }
}
