//! Every way in which a machine gets a root key, or keeps one.

use conclave_audit::residency::GapKind::{self, *};
use conclave_audit::residency::{Cause, Moment, UnknownKey, Verdict};

use super::script::{ARN, entry, fold, gaps, holders};

const INIT: &str = "n1@a Init n1 n2 members=n1=a,n2=b\n n1@a CreateKey key/old Alias=alias/old";
const PLACED: &str = "n1@a Init n1 n2 members=n1=a,n2=b regions=a,b";
const DEALT: &str = "step=commit epoch=2 threshold=1";
const NEW_ROOT: &str = "n1@a RotateRoot n1 n2 step=commit epoch=3 threshold=2";
const ROTATE: &str = "n1@a RotateDomainKey";
const ADMIT: &str = "n1@a AddNodes n3 step=admit region=c";

/// The holders of a key from before `lines` and of a key from after, each with the gaps.
#[track_caller]
fn check(lines: &[&str], old: (&str, &[GapKind]), new: (&str, &[GapKind])) {
    let last = lines.last().unwrap().split(' ').next().unwrap();
    let history = fold(&format!("{INIT}\n{}\n{last} CreateKey key/new", lines.join("\n")));
    for (key, expected) in [("old", old), ("new", new)] {
        let report = history.report_key(key).unwrap();
        assert_eq!((holders(&report).as_str(), gaps(&report).as_slice()), expected, "{key}");
        assert_eq!(report.verdict == Verdict::Ok, expected.1.is_empty());
    }
    assert_eq!(holders(&history.report()), old.0);
}

#[test]
fn a_removed_node_counts_until_a_new_root_key_and_then_a_new_domain_key() {
    let (remove, both) = (format!("n1@a RemoveNode n1 {DEALT}"), ("n1@a n2@b", &[][..]));
    check(&[&remove], both, both);
    check(&[ROTATE, &remove], both, both);
    check(&[&remove, &format!("{ROTATE} refused")], both, both);
    check(&[&format!("{remove} refused"), ROTATE], both, both);
    check(&[&remove, ROTATE], both, ("n1@a", &[]));
    // A request of the removed node commits late.
    check(&[&remove, "n2@b Encrypt key/old", ROTATE], both, ("n1@a", &[]));
}

#[test]
fn a_node_that_runs_its_own_removal_knows_the_next_root_key() {
    let (remove, both) = (format!("n2@b RemoveNode n1 {DEALT}"), ("n1@a n2@b", &[][..]));
    check(&[&remove, ROTATE], both, both);
    check(&[&remove, &format!("n1@a RotateRoot n1 {DEALT}"), ROTATE], both, ("n1@a", &[]));
}

#[test]
fn a_failed_admission_counts_until_it_is_revoked_or_displaced() {
    let all = ("n1@a n2@b n3@c", &[][..]);
    check(&[ADMIT, "n1@a AddNodes n3 step=end refused", NEW_ROOT, ROTATE], all, all);
    let forget = "n1@a RemoveNode n3 step=forget~admission";
    check(&[ADMIT, forget, ROTATE], all, all);
    check(&[ADMIT, forget, NEW_ROOT, ROTATE], all, ("n1@a n2@b", &[]));
    let again = "n1@a AddNodes n3 step=admit region=d";
    let promote = format!("n1@a AddNodes n1 n2 n3 {DEALT}");
    let (old, new) = ("n1@a n2@b n3@c n3@d", "n1@a n2@b n3@d");
    check(&[ADMIT, again, &promote, ROTATE], (old, &[]), (new, &[]));
    check(&[&format!("{ADMIT} refused")], ("n1@a n2@b", &[]), ("n1@a n2@b", &[]));
}

#[test]
fn an_admission_without_a_region_is_a_gap_until_the_node_writes_an_entry() {
    let (admit, resume) = ("n1@a AddNodes n3 step=admit", "n1@a AddNodes n3 step=resume");
    let (unknown, known) = (("n1@a n2@b n3@?", &[UnknownRegion][..]), ("n1@a n2@b n3@c", &[][..]));
    check(&[admit], unknown, unknown);
    check(&[admit, "n3@c Open n3"], known, known);
    let resumed = ("n1@a n2@b n3@c n3@?", &[UnknownRegion][..]);
    check(&[ADMIT, resume], resumed, resumed);
    check(&[ADMIT, resume, "n3@c Open n3"], known, known);
    check(&[ADMIT, &format!("{resume} region=c")], known, known);
}

#[test]
fn a_former_region_counts_like_a_removed_node() {
    let (set, both) = ("n2@b SetNodeLocation n2 step=commit region=c", ("n1@a n2@b n2@c", &[][..]));
    check(&[set, NEW_ROOT, ROTATE], both, both);
    check(&[set, "n2@c Open n2", ROTATE], both, both);
    check(&[set, "n2@c Open n2", NEW_ROOT, ROTATE], both, ("n1@a n2@c", &[]));
    check(&["n2@c Open n2 memberRegion=b", NEW_ROOT, ROTATE], both, both);
    check(&["n2@c Decrypt key/old refused"], both, both);
}

#[test]
fn a_cluster_without_regions_gets_complete_reports_only_for_later_keys() {
    let history = fold(
        "n1@ Init n1
         n1@ Open n1
         n1@a Open n1 memberRegion=
         n1@a SetPlacement step=commit regions=a members=n1=a
         n1@a CreateKey key/old
         n1@a RotateRoot n1 step=commit epoch=2 threshold=1
         n1@a RotateDomainKey
         n1@a CreateKey key/new",
    );
    let [old, new] = ["old", "new"].map(|key| history.report_key(key).unwrap());
    assert_eq!((holders(&old).as_str(), old.verdict), ("n1@ n1@a", Verdict::Incomplete));
    assert_eq!((holders(&new).as_str(), new.verdict), ("n1@a", Verdict::Ok));
}

#[test]
fn a_thief_makes_the_reports_on_the_keys_in_reach_incomplete() {
    let declare = "n1@a DealOperatorShares n2 step=begin compromised=true";
    let stolen = ("n1@a n2@b", &[Theft][..]);
    check(&[declare, NEW_ROOT, ROTATE], stolen, stolen);
    check(
        &[declare, &format!("n1@a DealOperatorShares n1 {DEALT}"), ROTATE],
        stolen,
        ("n1@a", &[]),
    );
}

#[test]
fn a_recovery_is_a_gap_for_the_keys_that_the_lost_group_could_read() {
    for name in ["n1", "n9"] {
        let node = format!("{name}@c");
        let (open, deal) = (format!("{node} Open"), format!("{node} RecoverDomain step=deal"));
        let commit = format!("{node} RecoverDomain step=commit epoch=2 sourceAuditSize=2");
        let all = format!("n1@a n2@b {node}");
        let all = (all.as_str(), &[Recovery][..]);
        check(&[&open, &deal, &commit], all, all);
        check(&[&open, &deal, &commit, &format!("{node} RotateDomainKey")], all, (&node, &[]));
    }
    let unfinished = ("n1@a n2@b", &[Recovery][..]);
    check(&["n1@a Open", "n1@a RecoverDomain step=deal"], unfinished, unfinished);
}

#[test]
fn a_key_from_the_journal_was_with_the_lost_group_too() {
    let history = fold(&format!(
        "{INIT}\n n9@c Open\n n9@c RecoverDomain step=commit epoch=2 sourceAuditSize=2
         n9@c RotateDomainKey
         n9@c RestoreKey key/saved {ARN}:alias/saved Created=true VersionsRestored=1
         n9@c RestoreKey key/destroyed VersionsRestored=0
         n9@c RestoreKey step=end restoredKeys=1"
    ));
    let report = history.report_key("alias/saved").unwrap();
    assert_eq!((holders(&report).as_str(), gaps(&report)), ("n1@a n2@b n9@c", vec![Recovery; 2]));
    assert!(history.report_key("destroyed").is_err());
}

#[test]
fn a_lossless_promotion_is_no_gap_and_closes_no_earlier_gap() {
    let deal = "n2@b RecoverDomain step=deal lossless=true";
    let commit = "n2@b RecoverDomain step=commit epoch=2 sourceAuditSize=2 lossless=true";
    let report = fold(&format!("n1@a Init n1 n2\n n2@b Open\n {deal}\n {commit}")).report();
    assert_eq!(holders(&report), "n1@a n2@b n2@b");
    assert_eq!(report.gaps, []);

    let earlier = "n2@b RecoverDomain step=deal";
    let report = fold(&format!("n1@a Init n1 n2\n {earlier}\n {deal}\n {commit}")).report();
    assert_eq!(report.gaps.iter().map(|gap| gap.kind).collect::<Vec<_>>(), [Recovery]);
}

#[test]
fn a_recovered_node_does_not_name_the_region_of_its_lost_namesake() {
    let script = "n1@a Init n1 n2\n n2@c Open\n n2@c RecoverDomain step=commit sourceAuditSize=1";
    let report = fold(script).report();
    assert_eq!(holders(&report), "n1@a n2@? n2@c");
    assert_eq!(report.holders[2].cause, Cause::Recovery);
}

#[test]
fn a_restore_drill_is_a_holder() {
    let open = "n1@a RunDrill step=open kind=restore drill=1 region=c";
    let finish = "n1@a RunDrill step=finish kind=restore drill=1";
    let (drill, none) = (("n1@a n2@b alice@c", &[][..]), ("n1@a n2@b", &[][..]));
    check(&[open, finish, ROTATE], drill, drill);
    check(&[open, NEW_ROOT, ROTATE], drill, none);
    check(&[open, NEW_ROOT, ROTATE, finish], drill, drill);
    check(&[finish, NEW_ROOT, ROTATE], ("n1@a n2@b alice@?", &[UnknownRegion]), none);
    check(&[&format!("{open} refused"), "n1@a RunDrill step=finish kind=zone"], none, none);
}

#[test]
fn entries_that_the_fold_cannot_explain_are_gaps() {
    let stranger = ("n1@a n2@b n7@c", &[UnexplainedNode][..]);
    check(&["n7@c Encrypt"], stranger, stranger);
    let missing = ("n1@a n2@b n7@c", &[MissingEntries][..]);
    check(&["-", "n7@c Encrypt"], missing, missing);
    let unreadable = ("n1@a n2@b", &[UnreadableEntry][..]);
    for line in ["ReplicateKey key/old", "SetPlacement step=commit", "PutResidencyRules Rules=x"] {
        check(&[&format!("n1@a {line}")], unreadable, unreadable);
    }
}

#[test]
fn only_a_holder_during_a_list_of_allowed_regions_violates_the_list() {
    let narrow = "n1@a SetPlacement step=commit regions=a members=n1=a";
    let recover = "n9@c Open\n n9@c RecoverDomain step=commit sourceAuditSize=1";
    for (lines, expected) in [
        (ADMIT.to_owned(), "n3@c"),
        (format!("n1@a SetPlacement step=commit regions=a,b,c\n{ADMIT}"), ""),
        (format!("{ADMIT}\nn1@a SetPlacement step=commit regions=a,b,c"), "n3@c"),
        (narrow.to_owned(), "n2@b"),
        (format!("n1@a RemoveNode n1 {DEALT}\n{narrow}"), ""),
        (format!("n2@a Open memberRegion=b\n{narrow},n2=a"), ""),
        ("n2@ Encrypt".to_owned(), "n2@"),
        ("n1@a RunDrill kind=restore drill=1 region=c".to_owned(), "alice@c"),
        (recover.to_owned(), "n9@c"),
        (format!("{recover} addRegion=c"), ""),
    ] {
        let report = fold(&format!("{PLACED}\n{lines}")).report();
        let found = report.violations.iter().map(|it| format!("{}@{}", it.name, it.region));
        assert_eq!(found.collect::<String>(), expected, "{lines}");
        assert_eq!(report.verdict == Verdict::Violated, !expected.is_empty(), "{lines}");
    }
}

#[test]
fn a_destroyed_key_still_counts_later_nodes() {
    let history = fold(&format!("{INIT}\nn1@a DestroyKey key/old\n{NEW_ROOT}\n{ROTATE}\n{ADMIT}"));
    let report = history.report_key("old").unwrap();
    assert_eq!(holders(&report), "n1@a n2@b n3@c");
    assert_eq!(report.key.unwrap().destroyed.unwrap().index, 2);
    assert_eq!(history.report_key("alias/old"), Err(UnknownKey::Alias("alias/old".into())));
}

#[test]
fn a_key_has_the_names_of_the_end_of_the_log() {
    let history = fold(&format!(
        "{INIT}
         n1@a CreateKey key/new
         n1@a UpdateAlias key/new key/old AliasName=alias/old TargetKeyId=key/new
         n1@a CreateAlias AliasName=alias/gone TargetKeyId=key/old
         n1@a DeleteAlias AliasName=alias/gone
         n1@a CreateKey key/denied refused"
    ));
    let id = |name: &str| history.report_key(name).map(|report| report.key.unwrap().key_id);
    for name in ["NEW", "alias/old", &format!("{ARN}:key/new"), &format!("{ARN}:alias/old")] {
        assert_eq!(id(name).unwrap(), "new");
    }
    let moved = history.report_key("alias/old").unwrap().key.unwrap();
    assert_eq!(Vec::from_iter(moved.former_keys), ["old"]);
    assert!(matches!(id("alias/gone"), Err(UnknownKey::Alias(_))));
    assert!(matches!(id("denied"), Err(UnknownKey::Id(_))));
    assert!(matches!(id("arn:aws:kms:us:123456789012:key/new"), Err(UnknownKey::OtherDomain(_))));
    assert_eq!(gaps(&fold("-\nn1@a Encrypt").report_key("archived").unwrap()), [MissingEntries]);
}

#[test]
fn imports_and_backups_are_listed_for_their_keys() {
    let backup = "n1@a CreateBackup step=begin\nn1@a CreateBackup step=verified location";
    let history = fold(&format!(
        "{INIT}\n{backup}=s3://x\n n1@a ImportKeyMaterial key/old\n n1@a CreateKey key/new
         {backup}=s3://x\n{backup}=/mnt\n n1@a CreateBackup step=begin"
    ));
    for (key, imports, in_bucket) in [("old", 1, 2), ("new", 0, 1)] {
        let report = history.report_key(key).unwrap();
        let backups: Vec<_> = report.backups.iter().map(|it| (&*it.location, it.count)).collect();
        assert_eq!(backups, [("/mnt", 1), ("s3://x", in_bucket)]);
        assert_eq!((report.imports.len(), report.backups_without_location), (imports, 1));
    }
}

#[test]
fn uses_of_keys_and_repeated_entries_leave_nothing_in_memory() {
    let (mut history, used) = (fold(INIT), entry("n2@b Encrypt key/old"));
    let before = format!("{history:?}");
    history.push(Moment { index: 0, time_ms: 0 }, &entry("n1@a Init n1 n2"));
    (2..100_000).for_each(|index| history.push(Moment { index, time_ms: index }, &used));
    assert_eq!(format!("{history:?}").replace("size: 100000", "size: 2"), before);
}
