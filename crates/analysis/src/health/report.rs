//! The problems of all checks together.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::collections::BTreeMap;

use super::calendar::Calendar;
use super::choices::Choice;
use super::code::Code;
use super::problem::{Problem, Severity};

/// The result of a run.
#[derive(Default)]
pub struct Report {
    /// The problems of the completed checks.
    pub checks: Vec<(&'static str, Vec<Problem>)>,
    /// What the site has given up on purpose.
    pub choices: Vec<Choice>,
    /// Everything that ends. Its due rows are among the problems.
    pub calendar: Calendar,
    /// The differences from the baseline.
    pub changes: Vec<String>,
    /// The checks that were not made in full, each with the missing part.
    pub not_checked: BTreeMap<&'static str, String>,
}

impl Report {
    pub fn problems(&self) -> Vec<Problem> {
        self.checks.iter().flat_map(|(_, problems)| problems).cloned().collect()
    }

    pub fn is_serving(&self) -> bool {
        !self.problems().iter().any(|it| it.is(Code::NoQuorum) || it.is(Code::NotInitialized))
    }

    /// Lists new and solved problems as changes. A new warning is a failure of the change, except
    /// for the mixed versions of a rolling upgrade, for warnings that nodes of 0.5 cannot cause, and
    /// for keys that clients have created meanwhile.
    pub fn compare_problems(&mut self, before: &[Problem]) {
        let now = self.problems();
        let solved = before.iter().filter(|old| !now.iter().any(|new| new.is_same(old)));
        self.changes.extend(solved.map(|old| format!("solved: {}", old.message)));
        for problem in self.checks.iter_mut().flat_map(|(_, problems)| problems) {
            let of_upgrade = [Code::MixedVersions, Code::JournalOff, Code::BackupOnDataDisk];
            let is_expected =
                of_upgrade.iter().any(|code| problem.is(*code)) || problem.may_come_with_use();
            if !is_expected && !before.iter().any(|old| old.is_same(problem)) {
                problem.severity = Severity::Failure;
                self.changes.push(format!("new: {}", problem.message));
            }
        }
    }
}
