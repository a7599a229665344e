//! Warns before an account can create no more keys, principals or roles.

use conclave_proto::v1::{QuotaUse, StatusResponse};

use super::code::Code;
use super::problem::Problem;

/// The check with its problems. An older node reports no quotas, so only a problem shows the check.
pub(super) fn check_quotas(status: &StatusResponse) -> Option<(&'static str, Vec<Problem>)> {
    let problems: Vec<_> = status.quotas.iter().filter(|it| it.is_nearly_used).map(warn).collect();
    (!problems.is_empty()).then_some(("quotas", problems))
}

fn warn(QuotaUse { account, account_name, quota, used, max, .. }: &QuotaUse) -> Problem {
    let next_step = match quota.as_str() {
        _ if account_name.is_empty() => {
            "delete keys, lower the quota of another account, or raise limits.keys on every node"
        }
        "keys" => {
            "delete keys, or let the first account run `conclave account update NAME --keys-max NUMBER`"
        }
        _ => "remove those that `conclave audit unused` lists",
    };
    let owner = match account_name.as_str() {
        "" => "the first account".to_owned(),
        name => format!("the account {name}"),
    };
    let message = format!("{owner} has {used} of at most {max} {quota}");
    Problem::warning(Code::QuotaNearlyUsed, &format!("{account}/{quota}"), message, next_step)
}
