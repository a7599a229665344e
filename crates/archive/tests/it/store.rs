//! A store that fails, and everything that people and rules do to it.

use std::fmt;
use std::task::Poll;
use std::time::SystemTime;

use conclave_archive::listing::{Form, Listing, StoredObject};
use conclave_archive::{Absence, ArchiveFiles, Computation, Outage, Stored};
use conclave_audit::archive::FileName;
use futures::future::{BoxFuture, poll_fn};

use crate::world::{ARCHIVE, DAY_MS, Object, RULE_DAYS, Shared, State, World};

/// One place, as a node or a command has opened it.
pub(crate) struct Files {
    pub(crate) world: Shared,
    pub(crate) place: usize,
    /// The step at which the procedure has begun.
    pub(crate) began: u64,
}

/// What happens to one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alteration {
    Remove,
    Spoil,
    Change(State),
}

pub(crate) const ALTERATIONS: [Alteration; 6] = [
    Alteration::Remove,
    Alteration::Spoil,
    Alteration::Change(State::Cold),
    Alteration::Change(State::Hidden),
    Alteration::Change(State::Linked),
    Alteration::Change(State::Unpacked),
];

/// Lets the search run something else, or end the procedure.
pub(crate) async fn pause() {
    let mut has_paused = false;
    poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl World {
    pub(crate) fn fail_at_random(&mut self) -> Result<(), Outage> {
        match self.failure_odds > 0 && self.pick(self.failure_odds) == 0 {
            true => Err(Outage("throttled".into())),
            false => Ok(()),
        }
    }

    pub(crate) fn paths(&self, folder: &str) -> Vec<String> {
        self.places[ARCHIVE].keys().filter(|path| path.starts_with(folder)).cloned().collect()
    }

    pub(crate) fn touch(&mut self, path: &str, touch: Alteration) {
        self.note(format!("{touch:?}"), path);
        self.truth.touched.insert(path.to_owned(), self.step);
        self.truth.is_harmed |= touch != Alteration::Change(State::Cold);
        self.truth.is_summary_touched |= path.starts_with("summaries");
        let object = self.places[ARCHIVE].get_mut(path).unwrap();
        match touch {
            Alteration::Remove => drop(self.places[ARCHIVE].remove(path)),
            Alteration::Spoil => {
                object.content.truncate(object.content.len() / 2);
                object.is_intact = false;
            }
            Alteration::Change(state) if object.state == State::Warm => object.state = state,
            Alteration::Change(_) => {}
        }
    }

    /// A bucket with versions only adds a delete marker at first.
    pub(crate) fn apply_rule(&mut self, has_versions: bool) {
        for path in self.paths("entries") {
            let object = self.places[ARCHIVE].get_mut(&path).unwrap();
            if self.now_ms - object.written_ms >= u64::from(RULE_DAYS) * DAY_MS {
                match has_versions && object.state == State::Warm {
                    true => object.state = State::Hidden,
                    false => drop(self.places[ARCHIVE].remove(&path)),
                }
                self.truth.touched.insert(path.clone(), self.step);
                self.truth.expired.entry(path).or_insert(self.step);
            }
        }
    }
}

impl Files {
    async fn request<T>(&self, answer: impl FnOnce(&mut World) -> T) -> Result<T, Outage> {
        pause().await;
        let mut world = self.world.lock();
        world.fail_at_random()?;
        Ok(answer(&mut world))
    }
}

impl ArchiveFiles for Files {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Stored, Outage>> {
        Box::pin(self.request(move |world| {
            let object = world.places[self.place].get(path).ok_or(Absence::Missing)?;
            match object.state {
                State::Warm => Ok(object.content.clone()),
                State::Cold => Err(Absence::Cold),
                State::Hidden => Err(Absence::Hidden),
                State::Linked => Err(Absence::Linked),
                State::Unpacked => Err(Absence::Missing),
            }
        }))
    }

    fn read_hidden<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stored>, Outage>> {
        Box::pin(self.request(move |world| {
            let hidden = world.places[self.place].get(path).filter(|it| it.state == State::Hidden);
            Some(hidden.map(|it| it.content.clone()).ok_or(Absence::Missing))
        }))
    }

    fn has<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, Outage>> {
        Box::pin(self.request(move |world| {
            let state_of = |path: &str| world.places[self.place].get(path).map(|it| it.state);
            matches!(state_of(path), Some(State::Warm | State::Cold | State::Linked))
                || state_of(&format!("{path}.gz")) == Some(State::Unpacked)
        }))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Listing, Outage>> {
        Box::pin(self.request(move |world| {
            let mut listing = Listing::default();
            for (path, object) in
                world.places[self.place].iter().filter(|it| it.0.starts_with(folder))
            {
                let (path, form) = match object.state {
                    State::Warm => (path.as_str(), Form::File),
                    State::Cold => (path.as_str(), Form::Cold),
                    State::Hidden => (path.as_str(), Form::Hidden),
                    State::Linked => (path.as_str(), Form::Link),
                    State::Unpacked => (path.trim_end_matches(".gz"), Form::File),
                };
                let changed = SystemTime::UNIX_EPOCH;
                match path.rsplit_once('/').unwrap().0 {
                    parent if parent == folder => {
                        listing.objects.push(StoredObject { path: path.into(), changed, form })
                    }
                    parent => listing.folders.push(parent.into()),
                }
            }
            listing.sorted()
        }))
    }

    fn describe_unseen(&self) -> Option<String> {
        None
    }

    fn write<'a>(&'a self, path: &'a str, content: &'a [u8]) -> BoxFuture<'a, Result<(), Outage>> {
        Box::pin(async move {
            let writing = self.request(move |world| {
                if let Some(name) = FileName::parse(path) {
                    world.check_write(path, &name, self.began);
                }
                let written_ms = world.now_ms;
                let object = Object {
                    content: content.into(),
                    state: State::Warm,
                    is_intact: true,
                    written_ms,
                };
                world.places[self.place].insert(path.into(), object);
            });
            writing.await?;
            // The response may get lost, or the node may end before it arrives.
            self.request(|_| ()).await
        })
    }

    fn run(&self, work: Computation) -> BoxFuture<'_, Result<(), Outage>> {
        work();
        Box::pin(std::future::ready(Ok(())))
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "place {}", self.place)
    }
}
