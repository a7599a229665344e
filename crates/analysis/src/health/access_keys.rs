//! The access keys that escape the limit on their lifetime. The calendar has those that expire.

use conclave_kms::AccessKeyId;
use conclave_kms::calendar::REPLACE_ACCESS_KEY;
use conclave_proto::v1::{AccessKeyInfo, PrincipalInfo};

use super::code::Code;
use super::problem::Problem;

/// Names the keys that are older than the limit in the settings, and so never expire.
pub fn check_access_keys(principal: &PrincipalInfo) -> Vec<Problem> {
    let mut problems = Vec::new();
    for AccessKeyInfo { access_key_id: id, expires_ms, .. } in &principal.access_keys {
        if *expires_ms == 0 && !AccessKeyId::parse(id).is_some_and(AccessKeyId::is_for_xks) {
            let message = format!("the access key {id} of {} never expires", principal.name);
            problems.push(Problem::warning(
                Code::AccessKeyWithoutExpiry,
                id,
                message,
                REPLACE_ACCESS_KEY,
            ));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_named_if_it_escapes_the_limit() {
        let for_xks = "A".repeat(30);
        for (id, expires_ms, expected) in
            [("CK1", 500, ""), ("CK1", 0, "access-key-without-expiry"), (for_xks.as_str(), 0, "")]
        {
            let key = AccessKeyInfo { access_key_id: id.to_owned(), created_ms: 100, expires_ms };
            let principal = PrincipalInfo { access_keys: vec![key], ..Default::default() };
            let problems = check_access_keys(&principal);
            assert_eq!(problems.into_iter().map(|it| it.code).collect::<String>(), expected);
        }
    }
}
