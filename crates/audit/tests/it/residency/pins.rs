//! The verdicts on residency rules.

use conclave_audit::residency::Verdict::{self, Incomplete, Violated};

use super::script::fold;

const INIT: &str = "n1@a Init n1 n2 members=n1=a,n2=b";
const RULE: &str = "n1@a PutResidencyRules Rules=r Rule.r.TagKey=Data Rule.r.TagValue=eu";
const NO_RULES: &str = "n1@a PutResidencyRules Rules=";
const TAGGED: &str = "n1@a CreateKey key/k Tag.DATA=eu";
const REMOVE: &str = "n1@a RemoveNode n1 step=commit epoch=2 threshold=1\n n1@a RotateDomainKey";

/// Each pin as its key, whether the pin is in force, and its verdict.
#[track_caller]
fn check(lines: &[&str], expected: &[(&str, bool, Verdict)]) {
    let history = fold(&format!("{INIT}\n{}", lines.join("\n")));
    let report = history.report();
    let pins =
        report.pins.iter().map(|pin| (pin.key_id.as_str(), pin.until.is_none(), pin.verdict));
    assert_eq!(pins.collect::<Vec<_>>(), expected);
    assert_eq!(report.verdict == Violated, expected.iter().any(|pin| pin.2 == Violated));
    for pin in &report.pins {
        assert!(history.report_key(&pin.key_id).unwrap().pins.contains(pin));
    }
}

fn rule(regions: &str) -> String {
    format!("{RULE} Rule.r.Regions={regions}")
}

#[test]
fn a_rule_pins_its_keys_and_its_tag_without_the_exceptions() {
    let rule = rule("a,b") + " Rule.r.Keys=listed Rule.r.Except=excepted";
    let keys = "n1@a CreateKey key/listed
                n1@a CreateKey key/excepted Tag.data=eu
                n1@a CreateKey key/other Tag.data=EU
                n1@a CreateKey key/untagged Tag.data=eu
                n1@a UntagResource key/untagged Tag.data=
                n1@a CreateKey key/late";
    let tag =
        "n1@a TagResource key/late Tag.data=eu\n n1@a TagResource key/other Tag.data=eu refused";
    let pinned = ["k", "late", "listed"].map(|key| (key, true, Verdict::Ok));
    check(&[keys, &rule, TAGGED, tag, &rule], &pinned);
}

#[test]
fn a_present_pin_covers_the_whole_life_of_the_key() {
    check(&[TAGGED, REMOVE, &rule("a")], &[("k", true, Violated)]);
    check(&[REMOVE, TAGGED, &rule("a")], &[("k", true, Verdict::Ok)]);
}

#[test]
fn a_former_pin_covers_only_its_own_period() {
    let admit = "n1@a AddNodes n3 step=admit region=c";
    check(&[TAGGED, &rule("a,b"), NO_RULES, admit], &[("k", false, Verdict::Ok)]);
    check(&[TAGGED, &rule("a,b"), admit, NO_RULES], &[("k", false, Violated)]);
    check(&[TAGGED, REMOVE, &rule("a"), NO_RULES], &[("k", false, Verdict::Ok)]);
    let widened = [("k", false, Violated), ("k", true, Verdict::Ok)];
    check(&[TAGGED, &rule("a"), &rule("a,b")], &widened);
}

#[test]
fn a_gap_leaves_a_pin_unproven_but_hides_no_violation() {
    let unknown = "n1@a AddNodes n3 step=admit";
    check(&[TAGGED, &rule("a,b"), unknown], &[("k", true, Incomplete)]);
    check(&[TAGGED, "-", &rule("a,b")], &[("k", true, Incomplete)]);
    check(&[TAGGED, &rule("a"), unknown], &[("k", true, Violated)]);
}
