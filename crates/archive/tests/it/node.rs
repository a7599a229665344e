//! A node, and the rounds of its loops.

use std::ops::Range;

use conclave_archive::Expiry;
use conclave_archive::keep::{
    Archivist, BuiltFile, Cursor, CursorChange, CursorEdit, Host, KeepError, Removable, Scrub,
};
use conclave_audit::archive::{Extractor, FileFacts, FileWriter, HOUR_MS, Link, Summary};
use conclave_audit::export::Header;
use conclave_audit::{Checkpoint, Hash, Origin, VerifierKey};
use conclave_crypto::{Key, SigningKey};
use conclave_proto::audit::ArchiveExtract;
use futures::future::BoxFuture;

use crate::store::{Files, pause};
use crate::world::{DOMAIN, SEGMENT_ENTRIES, Shared, World};

pub(crate) struct Node {
    world: Shared,
    number: usize,
    files: Files,
}

/// One round of one of the leader's loops.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Round {
    Write,
    Scrub,
    Trim,
}

pub(crate) const ROUNDS: [Round; 3] = [Round::Write, Round::Scrub, Round::Trim];

fn origin() -> Origin {
    Origin::new("test", "eu").unwrap()
}

fn signing_key() -> &'static SigningKey {
    static KEY: std::sync::OnceLock<SigningKey> = std::sync::OnceLock::new();
    KEY.get_or_init(|| SigningKey::from_seed(&Key::from_slice(&[4; 32]).unwrap()))
}

pub(crate) fn audit_key() -> VerifierKey {
    VerifierKey::new(origin().as_str(), signing_key().verifying_key()).unwrap()
}

impl World {
    /// The entries of the next file, if that is complete.
    pub(crate) fn next_file(&self, cursor: &Cursor) -> Option<Range<u64>> {
        let first = cursor.head.size;
        let hour = self.log.get(first as usize)?.data.time_ms / HOUR_MS;
        if cursor.links.is_empty() || cursor.state.is_forgotten {
            return Some(first..first + 1);
        }
        let later = &self.log[first as usize + 1..];
        let mut ends = later
            .iter()
            .filter(|it| it.index % SEGMENT_ENTRIES == 0 || it.data.time_ms / HOUR_MS > hour);
        Some(first..ends.next()?.index)
    }

    fn build(&self, entries: Range<u64>) -> BuiltFile {
        let start = self.heads[entries.start as usize].clone();
        let mut writer = FileWriter::new(Header { audit_key: audit_key(), domain: DOMAIN, start });
        let mut extractor = Extractor::default();
        for entry in &self.log[entries.start as usize..entries.end as usize] {
            extractor.push(entry, None);
            writer.push(entry.clone()).unwrap();
        }
        let extract = extractor.finish();
        let note = Checkpoint::of(origin(), writer.head(), extract.last_ms).sign(signing_key());
        let (facts, compressed) = writer.finish(note);
        BuiltFile { facts, compressed, extract }
    }
}

impl Node {
    /// Opens the node's location.
    pub(crate) fn new(world: &Shared, number: usize) -> Self {
        let (place, began) = {
            let world = world.lock();
            (world.mounts[number], world.step)
        };
        Self { world: world.clone(), number, files: Files { world: world.clone(), place, began } }
    }

    pub(crate) fn archivist(&self) -> Archivist<'_> {
        Archivist { host: self, files: &self.files }
    }

    pub(crate) async fn run(self, round: Round) -> Result<(), KeepError> {
        let cursor = self.read_cursor()?;
        match round {
            Round::Write => {
                let built = {
                    let world = self.world.lock();
                    world.next_file(&cursor).map(|entries| world.build(entries))
                };
                let Some(built) = built else { return Ok(()) };
                self.archivist().add_file(&cursor, &built).await
            }
            Round::Scrub => {
                Scrub::look(self.archivist()).await?;
                let mut scrub = Scrub::default();
                for _ in 0..2 {
                    scrub.reread_next(self.archivist()).await?;
                }
                Ok(())
            }
            Round::Trim => {
                let start = {
                    let world = self.world.lock();
                    let later = cursor.start.segment..=world.newest_segment() / SEGMENT_ENTRIES;
                    let mut removable =
                        Removable::new(later.map(|it| (it + 1, it * SEGMENT_ENTRIES)).collect());
                    removable.limit_to(cursor.head.size, String::new());
                    removable.starts.last().map(|(_, first)| world.start_at(*first))
                };
                let Some(start) = start else { return Ok(()) };
                self.archivist().trim(&cursor, &start).await
            }
        }
    }

    fn require_kept(&self, index: u64) -> Result<(), KeepError> {
        let is_kept = index >= self.world.lock().start.head.size;
        is_kept.then_some(()).ok_or_else(|| KeepError::Node(format!("entry {index} is archived")))
    }
}

impl Host for Node {
    fn expiry(&self) -> Expiry {
        let world = self.world.lock();
        Expiry { days: world.stated_days, now_ms: world.now_ms }
    }

    fn read_cursor(&self) -> Result<Cursor, KeepError> {
        Ok(self.world.lock().cursor())
    }

    fn update_cursor<'a>(
        &'a self,
        change: CursorChange,
        edit: &'a CursorEdit<'a>,
    ) -> BoxFuture<'a, Result<(), KeepError>> {
        Box::pin(async move {
            pause().await;
            {
                let mut world = self.world.lock();
                world.fail_at_random()?;
                let mut cursor = world.cursor();
                if !edit(&mut cursor) {
                    return Err(KeepError::Node("the cursor has moved".into()));
                }
                world.check_change(&change, &cursor, self.files.began);
                world.record = cursor.to_record();
                world.start = cursor.start;
            }
            pause().await;
            Ok(self.world.lock().fail_at_random()?)
        })
    }

    fn hash_at(&self, size: u64) -> BoxFuture<'_, Result<Hash, KeepError>> {
        Box::pin(async move {
            self.require_kept(size)?;
            Ok(self.world.lock().heads[size as usize].hash)
        })
    }

    fn rebuild_file(&self, facts: FileFacts) -> BoxFuture<'_, Result<Vec<u8>, KeepError>> {
        Box::pin(async move {
            self.require_kept(facts.header.start.size)?;
            Ok(self.world.lock().build(facts.header.start.size..facts.end.size).compressed)
        })
    }

    fn sign_summary(
        &self,
        earlier: Vec<Link>,
        file: FileFacts,
        extract: ArchiveExtract,
    ) -> BoxFuture<'_, Result<(Link, Vec<u8>), KeepError>> {
        let (name, days) = (self.number.to_string(), self.expiry().days);
        Box::pin(async move {
            Ok(Summary::encode(&name, &earlier, &file, extract, days, signing_key()))
        })
    }

    fn other_voters(&self) -> Result<Vec<String>, KeepError> {
        let others = (0..self.world.lock().voters).filter(|it| *it != self.number);
        Ok(others.map(|it| it.to_string()).collect())
    }

    fn ask_voter<'a>(
        &'a self,
        voter: &'a str,
        links: &'a [Link],
        with_entries: bool,
    ) -> BoxFuture<'a, Result<Option<String>, KeepError>> {
        Box::pin(async move {
            let voter = Self::new(&self.world, voter.parse().unwrap());
            voter.archivist().check_for_leader(links, with_entries).await
        })
    }

    fn new_identity(&self) -> Vec<u8> {
        self.world.lock().pick(usize::MAX).to_be_bytes().into()
    }
}
