//! P12: a cluster whose chains have a flaw that earlier releases accepted.

use super::{
    draft::{CRL_SIGN, Draft, KEY_ENCIPHERMENT, uri},
    verifiers::{assert_accepts, assert_refuses},
};

#[test]
fn a_flaw_in_the_own_file_is_tolerated_until_the_file_is_replaced() {
    let root = Draft::ca("root").self_signed();
    let flawed_ca = |name| Draft::ca(name).key_usage(CRL_SIGN);
    let old_n1 = root.issue(flawed_ca("east")).issue(Draft::node("n1"));
    let old_n2 = root.issue(flawed_ca("west")).issue(Draft::node("n2"));
    let old = old_n1.load(&root).unwrap();
    assert!(old.warning().unwrap().contains("CN=east\" is a CA, but its key usage lacks"));
    assert!(old.check_flawless().is_err());
    assert_accepts(&old, &old_n2);

    // The tolerance covers one kind of flaw, and no other rule.
    let other_flaw = root.issue(Draft::node("n1").key_usage(KEY_ENCIPHERMENT));
    assert_refuses(&old, &other_flaw, "without digitalSignature");
    let constrained = root.issue(flawed_ca("north").constraints(&[uri("other")], &[]));
    assert_refuses(&old, &constrained.issue(Draft::node("n3")), "outside the name constraints");

    // A renewal may keep the flaw, but may bring no new flaw.
    let renewed = root.issue(flawed_ca("east")).issue(Draft::node("n1"));
    renewed.load(&root).unwrap().check_replaces(&old).unwrap();
    assert!(other_flaw.load(&root).unwrap().check_replaces(&old).is_err());

    // During the repair, the old chain follows the new chain in the file.
    let mut new_n1 = root.issue(Draft::ca("new")).issue(Draft::node("n1"));
    let repaired = new_n1.load(&root).unwrap();
    new_n1.chain.extend(old_n1.chain);
    let between = new_n1.load(&root).unwrap();
    between.check_replaces(&old).unwrap();
    between.check_replaces(&repaired).unwrap();
    between.check_flawless().unwrap();
    assert!(between.warning().is_some());
    assert_accepts(&between, &old_n2);
    assert_accepts(&repaired, &new_n1);

    assert_eq!(repaired.warning(), None);
    assert_refuses(&repaired, &old_n2, "lacks keyCertSign");
    assert!(old.check_replaces(&repaired).is_err());
}

#[test]
fn a_trusted_ca_has_no_flaws() {
    let root = Draft::ca("root").self_signed();
    let sub = root.issue(Draft::ca("sub").key_usage(CRL_SIGN));
    let material = sub.issue(Draft::node("n1")).load(&sub).unwrap();
    assert_eq!(material.warning(), None);
    let below = sub.issue(Draft::ca("low").key_usage(CRL_SIGN));
    assert_refuses(&material, &below.issue(Draft::node("n2")), "lacks keyCertSign");
}
