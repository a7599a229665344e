//! Whether an account still has the two people that its daily work needs.

use conclave_kms::access::BuiltInRole;
use conclave_kms::calendar::may_sign_in;
use conclave_proto::v1::{CertificateInfo, PrincipalInfo};

use super::choices::Choice;
use super::code::Code;
use super::problem::Problem;
use crate::text::utc;

/// Warns unless the account has an operator and a second person. A principal does not count if all
/// its certificates in the `inventory` are revoked or have expired.
pub fn check_second_person<'a>(
    principals: impl Iterator<Item = &'a PrincipalInfo>,
    inventory: &[CertificateInfo],
    requires_marks: bool,
) -> Option<Problem> {
    let may_approve = |it: &&PrincipalInfo| {
        if requires_marks { it.marked } else { BuiltInRole::has_administrator(&it.roles) }
    };
    let people: Vec<_> =
        principals.filter(may_approve).filter(|it| may_sign_in(it, inventory)).collect();
    let mut roles = people.iter().flat_map(|it| &it.roles);
    let (who, next_step) = match requires_marks {
        true => (
            "marked person",
            "bring a marked person back as the check calendar advises, give one the role operator, or let the share holders approve `conclave principal mark NAME`. For a team's last operator, see --successor in `conclave certificate token --help`",
        ),
        false => (
            "operator or key administrator",
            "bring a person back as the check calendar advises, or give a second person one of these roles and a certificate from `conclave pki issue client`, which the share holders or the offline CA sign",
        ),
    };
    let state = match people[..] {
        [] => format!("the account has no {who} with a valid certificate"),
        [only] => format!("{} is the account's only {who} with a valid certificate", only.name),
        _ if roles.any(|role| role == BuiltInRole::Operator.name()) => return None,
        _ => "none of the account's people is an operator".to_owned(),
    };
    let message = format!("{state}, so nothing that needs two people can be done");
    Some(Problem::warning(Code::SecondPersonMissing, "", message, next_step))
}

/// Warns of a suspension, which is meant for the time of an incident, and says if it stops an approver.
pub fn check_suspension(principal: &PrincipalInfo, approvers: &[String]) -> Option<Problem> {
    let PrincipalInfo { name, suspended_ms, .. } = principal;
    (*suspended_ms != 0).then(|| {
        let effect = if approvers.contains(name) { ", and so cannot act as an approver" } else { "" };
        let message = format!("{name} has been suspended since {}{effect}", utc(*suspended_ms));
        let next_step = "once its credentials are safe, an operator runs `conclave principal resume`; otherwise remove the principal";
        Problem::warning(Code::PrincipalSuspended, name, message, next_step)
    })
}

/// The choice of a first account in which one operator is the only marked person, while a single
/// share can approve a second one. It takes the place of [`check_second_person`].
pub fn find_sole_operator<'a>(
    principals: impl Iterator<Item = &'a PrincipalInfo>,
    inventory: &[CertificateInfo],
    operator_threshold: u32,
) -> Option<Choice> {
    let marked: Vec<_> = principals.filter(|it| it.marked).collect();
    let [only] = marked[..] else { return None };
    let is_operator = only.roles.iter().any(|role| role == BuiltInRole::Operator.name());
    (operator_threshold == 1 && is_operator && may_sign_in(only, inventory)).then(|| Choice {
        code: "one-person",
        message: format!(
            "{} is the only marked person, so what needs two people takes the operator share or the offline CA",
            only.name
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_marked_operator_is_a_choice_only_with_a_single_share() {
        let person = |role: &str| PrincipalInfo {
            roles: vec![role.to_owned()],
            marked: true,
            ..Default::default()
        };
        for (people, threshold, is_choice) in [
            (vec![person("operator")], 1, true),
            (vec![person("operator")], 3, false),
            (vec![person("auditor")], 1, false),
            (vec![person("operator"), person("operator")], 1, false),
        ] {
            assert_eq!(find_sole_operator(people.iter(), &[], threshold).is_some(), is_choice);
        }
    }

    #[test]
    fn an_account_needs_an_operator_and_a_second_person_who_can_sign_in() {
        let person = |name: &str, role: &str, marked| PrincipalInfo {
            name: name.to_owned(),
            roles: vec![role.to_owned()],
            marked,
            ..Default::default()
        };
        let inventory = [CertificateInfo {
            kind: "client".to_owned(),
            name: "robbed".to_owned(),
            state: "revoked".to_owned(),
            ..Default::default()
        }];
        // The last column says whether the check passes without marks, and with them.
        for (first_role, second, expected) in [
            ("operator", person("ben", "key-administrator", false), [true, false]),
            ("operator", person("ben", "auditor", true), [false, true]),
            ("operator", person("robbed", "operator", true), [false, false]),
            ("key-administrator", person("ben", "key-administrator", true), [false, false]),
        ] {
            let people = [person("ada", first_role, true), second];
            let passes = |marks| check_second_person(people.iter(), &inventory, marks).is_none();
            assert_eq!([false, true].map(passes), expected, "{people:?}");
        }
    }
}
