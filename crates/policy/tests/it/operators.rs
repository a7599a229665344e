//! The condition operators at their boundaries, without the simulator.

use serde_json::json;

use crate::decisions::effects;

const TENANT: &str = "kms:EncryptionContext:tenant";

#[test]
fn numbers_and_dates_compare_below_at_and_above_the_limit() {
    for (relation, expected) in [
        ("Equals", [false, true, false]),
        ("NotEquals", [true, false, true]),
        ("LessThan", [true, false, false]),
        ("LessThanEquals", [true, true, false]),
        ("GreaterThan", [false, false, true]),
        ("GreaterThanEquals", [false, true, true]),
    ] {
        for (family, key) in [("Numeric", "conclave:MfaAge"), ("Date", "aws:CurrentTime")] {
            let condition = json!({format!("{family}{relation}"): {key: "300"}});
            for (value, holds) in ["299", "300", "301"].into_iter().zip(expected) {
                let found = effects(&condition, key, &[value]);
                assert_eq!(found, (holds, holds), "{condition} {value}");
            }
        }
    }
}

#[test]
fn a_date_with_milliseconds_lies_between_two_seconds() {
    let condition = json!({"DateLessThan": {"aws:CurrentTime": "1970-01-01T00:05:00.500Z"}});
    assert_eq!(effects(&condition, "aws:CurrentTime", &["300"]), (true, true));
    assert_eq!(effects(&condition, "aws:CurrentTime", &["301"]), (false, false));
}

#[test]
fn if_exists_holds_for_an_absent_key_and_still_compares_a_present_key() {
    for (operator, values, holds) in [
        ("StringEquals", &[][..], false),
        ("StringEqualsIfExists", &[], true),
        ("StringEqualsIfExists", &["a"], true),
        ("StringEqualsIfExists", &["b"], false),
    ] {
        let found = effects(&json!({operator: {TENANT: "a"}}), TENANT, values);
        assert_eq!(found, (holds, holds), "{operator} {values:?}");
    }
}

#[test]
fn a_wildcard_stays_within_its_part_of_an_arn_but_a_lone_star_matches_every_arn() {
    let pattern = "arn:aws:iam::*:user/uma";
    let longer = "arn:aws:iam::111111111111:role/x:user/uma";
    for (operator, pattern, value, holds) in [
        ("ArnLike", pattern, "arn:aws:iam::111111111111:user/uma", true),
        ("ArnLike", pattern, longer, false),
        ("StringLike", pattern, longer, true),
        ("ArnLike", "arn:aws:iam::*:*/uma", longer, true),
        ("ArnLike", "*", longer, true),
        ("ArnLike", "*", "uma", false),
    ] {
        let found = effects(&json!({operator: {TENANT: pattern}}), TENANT, &[value]);
        assert_eq!(found, (holds, holds), "{operator} {pattern} {value}");
    }
}
