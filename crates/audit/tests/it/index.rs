//! The search index: every answer equals the answer of a scan, whatever happens to the files.

use std::collections::BTreeMap;
use std::ops::Range;

use conclave_audit::action::ActionName;
use conclave_audit::index::{
    Host, Index, IndexError, Indexer, MemoryHost, Query, ResourceName, Span,
};
use conclave_audit::parameters::{ACCOUNT, CALLER_ACCOUNT};
use conclave_crypto::{Entropy, SeededEntropy};
use conclave_proto::audit::{AccessCheck, Entry, Outcome, Pair};

const ACTIONS: [&str; 4] = ["Encrypt", "Decrypt", "RequestRole", "CreateKey"];
const OUTCOMES: [Outcome; 3] = [Outcome::Success, Outcome::Denied, Outcome::Refused];

/// A node with its index, and the plaintext of its log.
struct TestNode {
    host: MemoryHost,
    entries: Vec<Entry>,
    block_entries: u64,
    index: Index,
    indexer: Indexer,
}

impl TestNode {
    fn new(block_entries: u64) -> Self {
        let (host, index) = (MemoryHost::new(1), Index::with_block_entries(block_entries));
        Self { host, entries: Vec::new(), block_entries, index, indexer: Indexer::default() }
    }

    /// A complete index of `count` entries that differ only in their time and their request id.
    fn uniform(block_entries: u64, count: u64) -> Self {
        let mut node = Self::new(block_entries);
        (0..count).for_each(|number| node.append(uniform_entry(number)));
        node.catch_up();
        node
    }

    fn append(&mut self, entry: Entry) {
        self.host.append(&entry, 1 + self.entries.len() as u32 / 100);
        self.entries.push(entry);
    }

    fn truncate(&mut self, count: usize) {
        self.host.log.truncate(count);
        self.entries.truncate(count);
    }

    fn restart(&mut self) {
        self.index = Index::with_block_entries(self.block_entries);
        self.indexer = Indexer::default();
    }

    fn step(&mut self) -> Result<bool, IndexError> {
        self.indexer.step(&self.index, &self.host)
    }

    fn catch_up(&mut self) {
        loop {
            match self.step() {
                Ok(true) | Err(IndexError::Damaged(_)) => {}
                Ok(false) => break,
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(self.index.lag(&self.kept()), 0);
        assert!(!self.indexer.has_work(&self.index, &self.kept()));
    }

    fn kept(&self) -> Range<u64> {
        self.host.kept_entries().unwrap()
    }

    fn files(&mut self) -> &mut BTreeMap<Span, Vec<u8>> {
        self.host.files.get_mut()
    }

    fn file_names(&mut self) -> Vec<String> {
        self.files().keys().map(|span| span.file_name()).collect()
    }

    /// The entries that a search of `rest` reads, in its order.
    fn candidates(&self, query: &Query, mut rest: Range<u64>, newest_first: bool) -> Vec<u64> {
        let mut read = Vec::new();
        while !rest.is_empty() {
            let next = self.index.candidates(&self.host, query, rest, newest_first);
            for range in next.ranges {
                match newest_first {
                    true => read.extend(range.rev()),
                    false => read.extend(range),
                }
            }
            rest = next.rest;
        }
        read
    }

    /// Compares a search with a scan. Returns the number of entries that the search reads.
    #[track_caller]
    fn check_range(&self, query: &Query, range: Range<u64>, newest_first: bool) -> usize {
        let matches = |index: &u64| {
            let entry = &self.entries[*index as usize];
            query.matches(entry.time_ms, entry)
        };
        let mut scanned: Vec<u64> = range.clone().filter(matches).collect();
        if newest_first {
            scanned.reverse();
        }
        let read = self.candidates(query, range, newest_first);
        assert_eq!(read.iter().copied().filter(matches).collect::<Vec<_>>(), scanned, "{query:?}");
        read.len()
    }

    #[track_caller]
    fn check(&self, query: &Query) -> usize {
        self.check_range(query, self.kept(), true)
    }

    /// Searches for the request id and for the time of every entry, and so reads every page.
    fn check_every_entry(&self) {
        for entry in &self.entries[self.host.first_kept as usize..] {
            self.check(&Query { request_id: Some(entry.request_id.clone()), ..Query::default() });
            self.check(&Query { period_ms: entry.time_ms..=entry.time_ms, ..Query::default() });
        }
    }
}

fn uniform_entry(number: u64) -> Entry {
    Entry {
        time_ms: 1_000 + number,
        request_id: format!("request-{number}"),
        principal: "billing".into(),
        action: "Encrypt".into(),
        resources: vec!["arn:aws:kms:eu:1:key/hot".into()],
        outcome: Outcome::Success.into(),
        ..Entry::default()
    }
}

fn by_request(number: u64) -> Query {
    Query { request_id: Some(format!("request-{number}")), ..Query::default() }
}

struct Dice(SeededEntropy);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        let mut bytes = [0; 4];
        self.0.fill(&mut bytes);
        u64::from(u32::from_be_bytes(bytes)) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Small numbers are frequent, and large numbers are rare.
    fn skewed(&mut self) -> u64 {
        let end = 1 << self.below(7);
        self.below(end)
    }

    fn caller(&mut self) -> String {
        format!("{}{}", self.pick(&["user", "USER", "AKIA"]), self.skewed())
    }

    fn resource(&mut self) -> String {
        let kinds = ["arn:aws:kms:eu:1:key/", "arn:aws:kms:us:1:alias/", "role/", "key/a:"];
        format!("{}{}", self.pick(&kinds), self.skewed())
    }

    fn entry(&mut self, number: u64) -> Entry {
        let mut entry = Entry {
            // The time goes back now and then.
            time_ms: if self.one_in(20) { self.below(number + 1) } else { number + self.below(5) },
            request_id: format!("request-{}", self.below(number + 1)),
            principal: self.caller(),
            action: self.pick(&ACTIONS).into(),
            resources: (0..self.below(3)).map(|_| self.resource()).collect(),
            outcome: self.pick(&OUTCOMES).into(),
            ..Entry::default()
        };
        match self.below(8) {
            0 => entry.access_key_id = self.caller(),
            1 => entry.checks.push(AccessCheck { resource: self.resource(), ..Default::default() }),
            2 => entry.checks.push(AccessCheck::default()),
            3 => entry.temporary_roles.push(Pair::default()),
            4 => entry.request_id.clear(),
            5 => {
                let name = self.pick(&[CALLER_ACCOUNT, ACCOUNT]).into();
                entry.parameters.push(Pair { name, value: self.skewed().to_string() });
            }
            _ => {}
        }
        entry
    }

    fn query(&mut self, count: u64) -> Query {
        let mut query = Query::default();
        for _ in 0..=self.below(2) {
            match self.below(11) {
                0 => {
                    let since_ms = self.below(count + 1);
                    query.period_ms = since_ms..=since_ms + self.skewed() * self.skewed();
                }
                1 => query.request_id = Some(format!("request-{}", self.below(count + 1))),
                2 => query.caller = Some(self.caller()),
                3 => query.action = ActionName::parse(self.pick(&ACTIONS)),
                4 | 5 => query.resources.push(ResourceName::Exact(self.resource())),
                6 => query.resources.push(ResourceName::ArnEnd(format!("key/{}", self.skewed()))),
                7 => query.outcome = Some(self.pick(&OUTCOMES)),
                8 => query.emergency = true,
                9 => query.further_account = Some(self.skewed().to_string()),
                _ => match self.below(3) {
                    0 => query.request_id = Some(String::new()),
                    1 => query.caller = Some(String::new()),
                    _ => query.resources.push(ResourceName::Exact(String::new())),
                },
            }
        }
        query
    }
}

/// Changes, cuts, removes or swaps a file, or puts back a file of any earlier moment.
fn tamper(node: &mut TestNode, dice: &mut Dice, earlier: &mut Vec<(Span, Vec<u8>)>) {
    earlier.extend(node.files().clone());
    if earlier.is_empty() {
        return;
    }
    let (span, mut bytes) = dice.pick(earlier);
    let at = dice.below(bytes.len() as u64 + 1) as usize;
    match dice.below(5) {
        0 => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1),
        1 => bytes.truncate(at),
        2 => bytes = dice.pick(earlier).1,
        3 => {
            node.files().remove(&span);
            return;
        }
        _ => {}
    }
    node.files().insert(span, bytes);
}

#[test]
fn every_search_equals_a_scan_in_a_random_life_of_a_node() {
    for seed in 0..6 {
        println!("seed {seed}");
        let mut dice = Dice(SeededEntropy::from_number(seed));
        let (mut node, mut earlier) = (TestNode::new(1 + seed % 3), Vec::new());
        for _ in 0..60 {
            let (first, count) = (node.host.first_kept, node.entries.len() as u64);
            match dice.below(12) {
                0..=3 => {
                    (count..count + dice.below(120)).for_each(|at| node.append(dice.entry(at)))
                }
                4 | 5 => tamper(&mut node, &mut dice, &mut earlier),
                6 => node.restart(),
                7 => node.host.first_kept += dice.below((count - first) / 4 + 1),
                // A restore continues an earlier log, perhaps with entries that were archived.
                8 => {
                    node.truncate((count - dice.below((count - first) / 4 + 1)) as usize);
                    node.host.first_kept = dice.pick(&[0, first]);
                    node.restart();
                }
                _ => {}
            }
            node.host.is_sealed = dice.one_in(8);
            node.host.free_bytes.set(if dice.one_in(8) { 2_000 } else { usize::MAX });
            for _ in 0..dice.below(200) {
                let _ = node.step();
            }
            for _ in 0..6 {
                let Range { start, end } = node.kept();
                let start = start + dice.below(2) * dice.below(end - start + 1);
                node.check_range(&dice.query(end), start..end, dice.one_in(2));
            }
        }
        node.host.is_sealed = false;
        node.host.free_bytes.set(usize::MAX);
        node.catch_up();
    }
}

#[test]
fn a_search_reads_only_the_blocks_of_its_results_at_every_level() {
    let mut node = TestNode::uniform(1, 4_096 + 256 + 16 + 1);
    let names = ["1-0000000000000110.run", "2-0000000000000010.run", "3-0000000000000000.run"];
    assert_eq!(node.file_names(), names);
    for number in [0, 255, 256, 4_095, 4_096, 4_360, 4_368] {
        assert_eq!(node.check(&by_request(number)), 1);
    }
    assert_eq!(node.check(&Query { period_ms: 1_250..=1_259, ..Query::default() }), 10);
    assert_eq!(node.check(&Query { caller: Some("nobody".into()), ..Query::default() }), 0);
    assert_eq!(node.check(&Query { outcome: Some(Outcome::Denied), ..by_request(7) }), 0);
}

#[test]
fn an_entry_takes_under_five_bytes_and_a_start_reads_only_the_newest_blocks() {
    let mut node = TestNode::uniform(256, 2 * 4_096 + 600);
    let stored: Vec<u8> = node.files().values().flatten().copied().collect();
    assert!((8_192..5 * 8_192).contains(&stored.len()), "{} bytes", stored.len());
    node.restart();
    node.catch_up();
    assert_eq!((node.index.indexed_entries(), node.index.rebuilds()), (512, 0));
    assert_eq!(node.check(&by_request(5)), 256 + 600 % 256);
}

#[test]
fn every_changed_byte_and_a_cut_of_a_run_cause_a_rebuild() {
    let mut node = TestNode::uniform(1, 16);
    let (span, intact) = node.files().pop_first().unwrap();
    for at in 0..intact.len() {
        let mut changed = intact.clone();
        changed[at] ^= 1;
        let cut = (at % 32 == 0 || at + 1 == intact.len()).then(|| intact[..at].to_vec());
        for bytes in [changed].into_iter().chain(cut) {
            node.files().insert(span, bytes);
            node.restart();
            node.step().unwrap();
            node.check_every_entry();
            assert_eq!(node.index.rebuilds(), 1, "byte {at}");
        }
    }
    node.catch_up();
    assert_eq!(node.check(&by_request(3)), 1);
}

#[test]
fn swapped_and_missing_files_are_rebuilt_and_no_others() {
    let mut node = TestNode::uniform(1, 64);
    let [first, second, third, _] = node.files().keys().copied().collect::<Vec<_>>()[..] else {
        panic!("four runs");
    };
    let moved = node.files()[&first].clone();
    let replaced = node.files().insert(second, moved).unwrap();
    node.files().insert(first, replaced);
    node.files().remove(&third);
    node.check_every_entry();
    node.catch_up();
    assert_eq!((node.index.rebuilds(), node.index.indexed_entries()), (3, 64 + 48));
    assert_eq!(node.check(&by_request(20)), 1);
}

#[test]
fn the_run_of_another_history_is_rebuilt() {
    let mut node = TestNode::uniform(1, 32);
    node.truncate(20);
    (100..112).for_each(|number| node.append(uniform_entry(number)));
    node.restart();
    node.catch_up();
    assert_eq!((node.index.rebuilds(), node.index.indexed_entries()), (1, 16));
    node.check_every_entry();
}

#[test]
fn a_run_beyond_the_log_waits_for_the_replay() {
    let mut node = TestNode::uniform(1, 256);
    node.truncate(40);
    node.restart();
    node.catch_up();
    (40..256).for_each(|number| node.append(uniform_entry(number)));
    node.catch_up();
    assert_eq!((node.index.rebuilds(), node.index.indexed_entries()), (0, 40));
    assert_eq!(node.file_names(), ["2-0000000000000000.run"]);
}

#[test]
fn a_full_disk_stops_the_indexer_and_no_search() {
    let mut node = TestNode::new(1);
    node.host.free_bytes.set(100);
    (0..100).for_each(|number| node.append(uniform_entry(number)));
    let failures = (0..100).filter(|_| matches!(node.step(), Err(IndexError::Disk(_)))).count();
    assert_eq!((failures, node.index.lag(&node.kept())), (84, 84));
    assert!(node.files().is_empty());
    node.check_every_entry();
    node.host.free_bytes.set(usize::MAX);
    node.catch_up();
}

#[test]
fn archived_runs_are_removed_and_the_rest_still_merges() {
    let mut node = TestNode::uniform(2, 100);
    node.host.first_kept = 71;
    node.catch_up();
    assert_eq!(node.file_names(), ["1-0000000000000002.run"]);
    (100..512).for_each(|number| node.append(uniform_entry(number)));
    node.catch_up();
    assert_eq!(node.file_names(), ["2-0000000000000000.run"]);
    assert_eq!(node.check(&by_request(71)), 1);
    // A search that began before the archiving must still meet the archived entries.
    node.check_range(&by_request(3), 0..512, true);
}

#[test]
fn every_search_reads_an_unreadable_entry_and_an_entry_with_too_many_terms() {
    let mut node = TestNode::uniform(1, 13);
    node.host.append_opening(Vec::new(), 0, 1);
    node.host.append_opening(vec![0x12, 0x7f], 0, 1);
    let resources = (0..5_000).map(|number| number.to_string()).collect();
    node.host.append(&Entry { resources, ..Entry::default() }, 1);
    node.catch_up();
    assert_eq!(node.candidates(&by_request(2), 0..16, false), [2, 13, 14, 15]);
}

#[test]
fn only_the_names_of_runs_are_read_as_runs() {
    let name = "4-00000000000000ff.run";
    assert_eq!(Span::from_file_name(name).unwrap().file_name(), name);
    for foreign in
        ["0-0000000000000000.run", "5-0000000000000000.run", "1-ffffffffffffffff.run", "1-1.run"]
    {
        assert_eq!(Span::from_file_name(foreign), None, "{foreign}");
    }
}
