//! The problems that a drill has left behind.

use conclave_proto::v1::NodeStatus;

use crate::health::Problem;

/// The problems of `after` that are new, worse or more frequent than in `before`. A new leader takes
/// over the problems of the leader's jobs, so a problem may move to another node.
pub fn find_new_problems(
    before: &[Problem],
    after: Vec<Problem>,
    nodes: &[NodeStatus],
) -> Vec<Problem> {
    let key = |problem: &Problem| {
        let words = problem.subject.split(' ').filter(|word| nodes.iter().all(|it| it.id != *word));
        (problem.code.clone(), words.collect::<Vec<_>>().join(" "))
    };
    let mut unmatched = Vec::from_iter(before);
    let mut is_known = |new: &Problem| {
        let is_same = |old: &&Problem| key(old) == key(new) && old.severity <= new.severity;
        unmatched.iter().position(is_same).map(|at| unmatched.remove(at)).is_some()
    };
    after.into_iter().filter(|it| !it.may_come_with_use() && !is_known(it)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Code;

    #[test]
    fn a_problem_is_new_if_it_spreads_or_worsens_but_not_if_it_moves() {
        let warning = |code, subject| Problem::warning(code, subject, String::new(), "");
        let nodes = ["n1", "n2"].map(|id| NodeStatus { id: id.to_owned(), ..Default::default() });
        let before = [warning(Code::HsmFailed, "n1")];
        let count = |after: &[Problem]| find_new_problems(&before, after.to_vec(), &nodes).len();
        assert_eq!(count(&[warning(Code::HsmFailed, "n2"), warning(Code::BackupLacksKey, "")]), 0);
        assert_eq!(count(&[warning(Code::HsmFailed, "n1"), warning(Code::HsmFailed, "n2")]), 1);
        assert_eq!(count(&[Problem::failure(Code::HsmFailed, "n1", String::new(), "")]), 1);
        assert_eq!(count(&[warning(Code::KmsFailed, "n1")]), 1);
    }
}
