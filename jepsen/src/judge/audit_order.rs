//! The first judge takes the audit log as the order of the calls, and checks this order in linear time.

use std::collections::{HashMap, HashSet};

use anyhow::{Context, Result, ensure};

use crate::history::{AuditEntry, Call, Outcome};
use crate::model::{Op, Output, State};

/// Checks that the audit log respects real time, explains each answer, and has each write at most once.
///
/// # Errors
/// The first violation.
pub(super) fn check(history: &[Call], audit: &[AuditEntry]) -> Result<()> {
    ensure!(
        audit.is_sorted_by(|a, b| a.revision < b.revision),
        "the revisions of the audit log do not grow"
    );
    let calls: HashMap<u64, &Call> = history.iter().map(|call| (call.number, call)).collect();
    let mut objects: HashMap<usize, Replay> = HashMap::new();
    let (mut applied, mut answered) = (HashSet::new(), HashSet::new());
    let mut latest_start_ns = 0;
    for entry in audit {
        let call = calls.get(&entry.call).with_context(|| format!("no client sent {entry:?}"))?;
        // A retried read has one audit entry for each attempt.
        ensure!(applied.insert(call.number) || !call.op.is_write(), "applied twice: {call:?}");
        let object = objects.entry(call.object).or_default();
        let expected = object.apply(call);
        let must_succeed = !matches!(expected, Output::Refused(_));
        ensure!(entry.succeeded == must_succeed, "expected {expected:?}: {entry:?} of {call:?}");
        match &call.outcome {
            Outcome::Ok(revision, output) if *revision == entry.revision => {
                ensure!(
                    latest_start_ns <= call.ended_ns,
                    "ordered after a call that began later: {call:?}"
                );
                ensure!(
                    *output == expected || object.allows_earlier_listing(call, output),
                    "expected {expected:?}: {call:?}"
                );
                answered.insert(call.number);
            }
            // The client reports an unanswered read as failed, although a node may have audited the read.
            Outcome::Fail(_) => ensure!(
                matches!(call.op, Op::Read { .. } | Op::List),
                "a failed call took effect: {call:?}"
            ),
            _ => {}
        }
        latest_start_ns = latest_start_ns.max(call.began_ns);
    }
    for call in history.iter().filter(|call| matches!(call.outcome, Outcome::Ok(..))) {
        ensure!(
            answered.contains(&call.number),
            "acknowledged, but not in the audit log: {call:?}"
        );
    }
    Ok(())
}

#[derive(Default)]
struct Replay {
    state: State,
    /// When the last change of the alias was acknowledged. `i64::MAX`: the outcome was unknown.
    moved_ns: i64,
}

impl Replay {
    fn apply(&mut self, call: &Call) -> Output {
        let target = self.state.apply(Op::List);
        let output = self.state.apply(call.op);
        if self.state.apply(Op::List) != target {
            self.moved_ns =
                if let Outcome::Ok(..) = call.outcome { call.ended_ns } else { i64::MAX };
        }
        output
    }

    /// A listing reads before its audit entry and without guards, so the listing may miss a concurrent change.
    fn allows_earlier_listing(&self, call: &Call, output: &Output) -> bool {
        call.op == Op::List && matches!(output, Output::Target(_)) && call.began_ns < self.moved_ns
    }
}
