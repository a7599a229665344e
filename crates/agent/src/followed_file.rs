//! A file that the agent reads at its start and every few seconds, in the same way.
//!
//! Each file is a neighbour of its own, so one that hangs delays no revocation by another.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_neighbour::Neighbour;
use parking_lot::RwLock;

use crate::error::SetupError;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

type Loader<T> = dyn Fn(&Path) -> Result<T, SetupError> + Send + Sync;

/// What an unusable file means for its protocol.
pub(crate) struct FileRole<T> {
    /// Begins each line in the log.
    pub(crate) protocol: &'static str,
    /// What the protocol does without the content.
    pub(crate) without: &'static str,
    /// The name of the content, if it outlives its file. `None` if deleting the file revokes a
    /// client. A file that hangs then counts as deleted, because the agent cannot tell.
    pub(crate) kept_as: Option<&'static str>,
    /// Finds a problem that leaves the content in use, such as a near expiry.
    pub(crate) inspect: fn(&T) -> Option<&'static str>,
}

pub(crate) struct FollowedFile<T> {
    path: PathBuf,
    role: FileRole<T>,
    load: Arc<Loader<T>>,
    list_flaws: fn(&T) -> &[String],
    state: RwLock<FileState<T>>,
}

struct FileState<T> {
    content: Option<Arc<T>>,
    /// Of the last read.
    error: Option<SetupError>,
}

impl<T: Send + Sync + 'static> FollowedFile<T> {
    /// Has no content before the first [`Self::reload`]. `load` may block.
    pub(crate) fn new(
        path: PathBuf,
        role: FileRole<T>,
        load: impl Fn(&Path) -> Result<T, SetupError> + Send + Sync + 'static,
    ) -> Self {
        let state = RwLock::new(FileState { content: None, error: None });
        Self { path, role, load: Arc::new(load), list_flaws: |_| &[], state }
    }

    /// Also reports the parts that the loader has left out.
    pub(crate) fn with_flaws(self, list_flaws: fn(&T) -> &[String]) -> Self {
        Self { list_flaws, ..self }
    }

    /// Returns the file after its first read.
    pub(crate) async fn loaded(self) -> Self {
        self.reload().await;
        self
    }

    pub(crate) fn content(&self) -> Option<Arc<T>> {
        self.state.read().content.clone()
    }

    pub(crate) async fn reload(&self) {
        let load = Arc::clone(&self.load);
        let loaded = use_file(&self.path, move |path| load(path)).await;
        let mut state = self.state.write();
        *state = match loaded {
            Ok(content) => FileState { content: Some(Arc::new(content)), error: None },
            Err(error) => {
                let content = state.content.take().filter(|_| self.role.kept_as.is_some());
                FileState { content, error: Some(error) }
            }
        };
    }

    /// What is wrong since the last read, and its effect.
    pub(crate) fn problems(&self) -> Vec<String> {
        let FileRole { protocol, without, kept_as, inspect } = self.role;
        let state = self.state.read();
        let mut problems = Vec::new();
        if let Some(error) = &state.error {
            problems.push(match kept_as.filter(|_| state.content.is_some()) {
                Some(name) => {
                    format!("{protocol}: keeping the previous {name} until the next start: {error}")
                }
                None => format!("{protocol}: {without}: {error}"),
            });
        }
        if let Some(problem) = state.content.as_deref().and_then(inspect) {
            problems.push(format!("{protocol}: {} {problem}", self.path.display()));
        }
        let flaws = state.content.as_deref().map(self.list_flaws).unwrap_or_default();
        problems.extend(flaws.iter().map(|flaw| format!("{protocol}: {flaw}")));
        problems
    }

    /// Reloads the file, and logs the beginning and the end of each problem. Never returns.
    pub(crate) async fn follow(&self, log: &dyn Fn(&str)) {
        let mut reported = Vec::new();
        loop {
            let problems = self.problems();
            for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
                log(&format!("warning: {problem}"));
            }
            if problems.is_empty() && !reported.is_empty() {
                log(&format!("{}: {} is usable now", self.role.protocol, self.path.display()));
            }
            reported = problems;
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.reload().await;
        }
    }
}

/// Runs blocking `work` on the thread of the file at `path`, with a deadline.
pub(crate) async fn use_file<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> Result<T, SetupError> + Send + 'static,
) -> Result<T, SetupError> {
    let path = path.to_owned();
    Neighbour::new(format!("the file {}", path.display())).call(move || work(&path)).await?
}
