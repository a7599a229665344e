//! The access keys that their holders should replace.

use conclave_kms::AccessKeyId;
use conclave_proto::v1::{AccessKeyInfo, PrincipalInfo};

use super::code::Code;
use super::problem::Problem;
use crate::text::utc;

const NEXT_STEP: &str = "let the principal run `conclave access-key create` and switch to the new key; \
    then run `conclave access-key delete ID`. A principal with two valid keys deletes one first";

/// Names the keys in the last quarter of their lifetime or beyond it. If the settings have a limit,
/// also names the keys that are older than the limit, and so never expire.
pub fn check_access_keys(principal: &PrincipalInfo, has_limit: bool, now_ms: u64) -> Vec<Problem> {
    let mut problems = Vec::new();
    for AccessKeyInfo { access_key_id: id, created_ms, expires_ms } in &principal.access_keys {
        let is_for_xks = AccessKeyId::parse(id).is_some_and(AccessKeyId::is_for_xks);
        let quarter_ms = expires_ms.saturating_sub(*created_ms) / 4;
        let (code, state) = match *expires_ms {
            0 if has_limit && !is_for_xks => {
                (Code::AccessKeyWithoutExpiry, "never expires".to_owned())
            }
            0 => continue,
            end if end <= now_ms => (Code::AccessKeyExpiry, format!("expired at {}", utc(end))),
            end if end - quarter_ms <= now_ms => {
                (Code::AccessKeyExpiry, format!("expires at {}", utc(end)))
            }
            _ => continue,
        };
        let message = format!("the access key {id} of {} {state}", principal.name);
        problems.push(Problem::warning(code, id, message, NEXT_STEP));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_named_in_its_last_quarter_or_if_it_escapes_the_limit() {
        let for_xks = "A".repeat(30);
        for (id, expires_ms, has_limit, now_ms, expected) in [
            ("CK1", 500, true, 399, ""),
            ("CK1", 500, true, 400, "access-key-expiry"),
            ("CK1", 500, false, 900, "access-key-expiry"),
            ("CK1", 0, false, 900, ""),
            ("CK1", 0, true, 900, "access-key-without-expiry"),
            (for_xks.as_str(), 0, true, 900, ""),
        ] {
            let key = AccessKeyInfo { access_key_id: id.to_owned(), created_ms: 100, expires_ms };
            let principal = PrincipalInfo { access_keys: vec![key], ..Default::default() };
            let problems = check_access_keys(&principal, has_limit, now_ms);
            assert_eq!(problems.into_iter().map(|it| it.code).collect::<String>(), expected);
        }
    }
}
