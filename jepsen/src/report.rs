//! The summary of one run, and the report over many runs.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::history::{Call, Outcome};
use crate::judge::Verdict;
use crate::plan::Plan;

const SUMMARY_FILE: &str = "summary.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) plan: Plan,
    pub(crate) verdict: Verdict,
    pub(crate) seconds: u64,
    pub(crate) calls: Counts,
    pub(crate) faults: Vec<Injection>,
}

/// One fault, with times on the clock of the history.
#[derive(Serialize, Deserialize)]
pub(crate) struct Injection {
    pub(crate) began_ns: i64,
    pub(crate) healed_ns: i64,
    pub(crate) proof: String,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    ok: usize,
    fail: usize,
    unknown: usize,
}

impl Counts {
    pub(crate) fn of(history: &[Call]) -> Self {
        let mut counts = Self::default();
        for call in history {
            match call.outcome {
                Outcome::Ok(..) => counts.ok += 1,
                Outcome::Fail(_) => counts.fail += 1,
                Outcome::Unknown(_) => counts.unknown += 1,
            }
        }
        counts
    }
}

impl Summary {
    pub(crate) fn load(dir: &Path) -> Result<Self> {
        let path = dir.join(SUMMARY_FILE);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(serde_json::from_slice(&text)?)
    }

    pub(crate) fn save(&self, dir: &Path) -> Result<()> {
        Ok(fs::write(dir.join(SUMMARY_FILE), serde_json::to_vec_pretty(self)?)?)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plan, verdict, seconds, calls: Counts { ok, fail, unknown }, .. } = self;
        write!(f, "{plan}: {ok} ok, {fail} fail, {unknown} unknown in {seconds} s: {verdict:?}")
    }
}

/// Prints the finished runs in `out` as Markdown.
pub(crate) fn print(out: &Path) -> Result<()> {
    let mut runs = Vec::new();
    for entry in fs::read_dir(out).with_context(|| format!("cannot read {}", out.display()))? {
        let dir = entry?.path();
        if dir.join(SUMMARY_FILE).exists() {
            runs.push(Summary::load(&dir)?);
        }
    }
    runs.sort_by_key(|run| run.plan.to_string());
    let valid: Vec<_> = runs.iter().filter(|run| run.verdict == Verdict::Valid).collect();
    let cells: BTreeSet<_> =
        valid.iter().map(|run| (run.plan.workload as u8, run.plan.fault as u8)).collect();
    println!(
        "{} of {} runs are valid. The valid runs have {} answered operations and {} faults with a proven effect, in {} workload × fault cells and {} minutes.\n",
        valid.len(),
        runs.len(),
        valid.iter().map(|run| run.calls.ok).sum::<usize>(),
        valid.iter().map(|run| run.faults.len()).sum::<usize>(),
        cells.len(),
        valid.iter().map(|run| run.seconds).sum::<u64>() / 60,
    );
    println!("| run | ok | fail | unknown | verdict |\n|---|---:|---:|---:|---|");
    for Summary { plan, verdict, calls: Counts { ok, fail, unknown }, .. } in &runs {
        println!("| {plan} | {ok} | {fail} | {unknown} | {verdict:?} |");
    }
    Ok(())
}
