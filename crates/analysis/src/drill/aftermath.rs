//! The problems that a drill has left behind.

use conclave_proto::v1::NodeStatus;

use crate::health::Problem;

/// The problems of `after` that `before` lacks. A new leader takes over the problems of the leader's
/// jobs, so the node in a problem's subject makes no difference.
pub fn find_new_problems(
    before: &[Problem],
    after: Vec<Problem>,
    nodes: &[NodeStatus],
) -> Vec<Problem> {
    let key = |problem: &Problem| {
        let words = problem.subject.split(' ').filter(|word| nodes.iter().all(|it| it.id != *word));
        (problem.code.clone(), words.collect::<Vec<_>>().join(" "))
    };
    let known: Vec<_> = before.iter().map(key).collect();
    after.into_iter().filter(|it| !it.may_come_with_use() && !known.contains(&key(it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Code;

    #[test]
    fn a_problem_that_moves_with_the_leader_or_comes_with_the_canary_is_not_new() {
        let problem = |code, subject| Problem::warning(code, subject, String::new(), "");
        let nodes = ["n1", "n2"].map(|id| NodeStatus { id: id.to_owned(), ..Default::default() });
        let before = [problem(Code::NodeNotice, "n1 siem")];
        let new = [problem(Code::NodeNotice, "n2 archive"), problem(Code::HsmFailed, "n1 siem")];
        let old = [problem(Code::NodeNotice, "n2 siem"), problem(Code::BackupLacksKey, "")];
        assert_eq!(find_new_problems(&before, [old, new.clone()].concat(), &nodes), new);
    }
}
