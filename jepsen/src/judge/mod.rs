//! Two judges with different methods. A history is valid only if both accept the history.

mod audit_order;
mod linearizability;
pub(crate) mod use_counts;

use porcupine_rs::CheckResult;
use serde::{Deserialize, Serialize};

use crate::history::{AuditEntry, Call, Outcome};
use crate::model::{INVALID_STATE, Op, Output};

/// The result of a run. Only `Valid` passes.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Valid,
    /// The cluster broke a promise or did not recover, or a fault had no effect.
    Invalid(String),
    /// The history proves nothing.
    Undecided(String),
}

pub(crate) fn judge(history: &[Call], audit: &[AuditEntry]) -> Verdict {
    let ok = history.iter().filter(|call| matches!(call.outcome, Outcome::Ok(..))).count();
    let unknown = history.iter().filter(|call| matches!(call.outcome, Outcome::Unknown(_))).count();
    match (audit_order::check(history, audit), linearizability::check(history, audit)) {
        (Err(violation), Some((object, CheckResult::Illegal))) => {
            Verdict::Invalid(format!("{violation}; and object {object} is not linearizable"))
        }
        (Err(violation), _) => Verdict::Invalid(violation.to_string()),
        (Ok(()), Some((object, CheckResult::Illegal))) => {
            Verdict::Invalid(format!("object {object} is not linearizable"))
        }
        (Ok(()), Some((object, _))) => {
            Verdict::Undecided(format!("the search for object {object} timed out"))
        }
        (Ok(()), None) if ok <= 4 * unknown => {
            Verdict::Undecided(format!("{unknown} unknown outcomes, and only {ok} answers"))
        }
        (Ok(()), None) => Verdict::Valid,
    }
}

/// A run with key stores proves nothing unless its devices have answered, and its stores have come and gone.
pub(crate) fn judge_coverage(history: &[Call]) -> Verdict {
    let has = |is_wanted: fn(Op, &Output) -> bool| {
        history.iter().any(|it| matches!(&it.outcome, Outcome::Ok(_, out) if is_wanted(it.op, out)))
    };
    let is_covered = has(|_, output| matches!(output, Output::Plaintext(_)))
        && has(|op, output| op == Op::SetConnected { connected: true } && *output == Output::Done)
        // This workload schedules no deletion, so only a disconnect gives this error.
        && has(|_, output| matches!(output, Output::Refused(name) if name == INVALID_STATE));
    match is_covered {
        true => Verdict::Valid,
        false => {
            Verdict::Undecided("no decryption, no connect, or no use after a disconnect".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVE: Op = Op::MoveAlias { key: 1 };

    fn ok(index: u64, output: Output) -> Outcome {
        Outcome::Ok((index, 0), output)
    }

    /// Whether each judge accepts two consecutive calls. `audit` has the call of each log index.
    fn accepted(calls: [(Op, Outcome); 2], audit: &[u64]) -> (bool, bool) {
        let call = |(number, (op, outcome)): (u8, _)| {
            let began_ns = 10 * i64::from(number);
            Call {
                number: number.into(),
                client: 0,
                object: 0,
                op,
                began_ns,
                ended_ns: began_ns + 1,
                outcome,
            }
        };
        let history: Vec<_> = (0..).zip(calls).map(call).collect();
        let entry = |(index, &call)| AuditEntry { revision: (index, 0), call, succeeded: true };
        let audit: Vec<_> = (0..).zip(audit).map(entry).collect();
        (
            audit_order::check(&history, &audit).is_ok(),
            linearizability::check(&history, &audit).is_none(),
        )
    }

    #[test]
    fn both_judges_accept_a_fresh_read_and_reject_a_stale_read() {
        for read in [Op::Encrypt, Op::List] {
            let calls =
                |target| [(MOVE, ok(0, Output::Done)), (read, ok(1, Output::Target(target)))];
            assert_eq!(accepted(calls(1), &[0, 1]), (true, true));
            assert_eq!(accepted(calls(0), &[0, 1]), (false, false));
        }
    }

    #[test]
    fn both_judges_reject_a_use_after_a_disconnect() {
        let disconnect = (Op::SetConnected { connected: false }, ok(0, Output::Done));
        let calls = [disconnect, (Op::Encrypt, ok(1, Output::Target(0)))];
        assert_eq!(accepted(calls, &[0, 1]), (false, false));
    }

    #[test]
    fn only_a_write_with_an_unknown_outcome_may_take_effect_late() {
        let calls = |outcome| [(MOVE, outcome), (Op::Encrypt, ok(0, Output::Target(0)))];
        assert_eq!(accepted(calls(Outcome::Unknown(String::new())), &[1, 0]), (true, true));
        assert_eq!(accepted(calls(ok(1, Output::Done)), &[1, 0]), (false, false));
    }

    #[test]
    fn both_judges_reject_the_effect_of_a_failed_write() {
        let calls = [(MOVE, Outcome::Fail(String::new())), (Op::Encrypt, ok(1, Output::Target(1)))];
        assert_eq!(accepted(calls, &[0, 1]), (false, false));
    }

    #[test]
    fn the_first_judge_finds_missing_repeated_and_invented_audit_entries() {
        for audit in [&[0][..], &[0, 1, 1], &[0, 1, 7]] {
            let calls = [(MOVE, ok(0, Output::Done)), (MOVE, ok(1, Output::Done))];
            assert_eq!(accepted(calls, audit), (false, true), "{audit:?}");
        }
    }

    #[test]
    fn a_history_without_responses_is_undecided() {
        assert!(matches!(judge(&[], &[]), Verdict::Undecided(_)));
    }
}
