//! The report on the copies of a key, from the logs of several domains.

use conclave_audit::residency::{
    DomainHistory, DomainLog, DomainReport, GapKind, Moment, Verdict, report_domains,
};

use super::script::{entry, gaps, holders};

const RULE: &str = "PutResidencyRules Rules=r Rule.r.TagKey=data Rule.r.TagValue=eu Rule.r.Regions";

/// Folds lines of the form `MINUTE ACTION WORD…`, by the node n1 in `region`. `Sync` stands for
/// the long name of the action. The id of the domain is `NAME-REGION`, and the log ends at minute 99.
fn log(name: &str, region: &str, script: &str) -> DomainLog {
    let mut history = DomainHistory::default();
    let script = format!("0 Init n1 members=n1={region}\n{script}").replace("RULE", RULE);
    for (index, line) in (0..).zip(script.lines().map(str::trim).filter(|it| !it.is_empty())) {
        let (minute, line) = line.split_once(' ').unwrap();
        let mut entry = entry(&format!("n1@{region} {line}"));
        entry.action = entry.action.replace("Sync", "SynchronizeMultiRegionKey");
        entry.resources.iter_mut().for_each(|it| *it = it.replace(":eu:", &format!(":{name}:")));
        history.push(Moment { index, time_ms: minute.parse::<u64>().unwrap() * 60_000 }, &entry);
    }
    DomainLog { name: name.into(), id: format!("{name}-{region}"), end_ms: 99 * 60_000, history }
}

fn eu(more: &str) -> DomainLog {
    let script = "1 AddLink Link=ie Regions=dub,cork
        2 CreateKey key/k Alias=alias/k
        30 ReplicateKey key/k ReplicaRegion=ie PermanentId=ie-dub Copies=eu,ie Primary=eu
        31 Sync key/k Step=send Link=ie PermanentId=ie-dub MaterialSent=1 Copies=eu,ie Primary=eu";
    log("eu", "fra", &format!("{script}\n{more}"))
}

fn ie(before: &str, after: &str) -> DomainLog {
    let link = "1 AddLink Link=eu Regions=fra";
    let created = "31 Sync key/k Step=receive Link=eu PermanentId=eu-fra Created=true Copies=eu,ie Primary=eu";
    log("ie", "dub", &format!("{link}\n{before}\n{created}\n{after}"))
}

fn reports(logs: &[DomainLog]) -> Vec<DomainReport> {
    report_domains(logs, Some("k")).unwrap().into_iter().map(|(_, report)| report).collect()
}

/// The verdict, and each copy as `DOMAIN@REGIONS`, with `?` if the export is missing.
#[track_caller]
fn check(logs: &[DomainLog], verdict: Verdict, copies: &str) {
    for name in [Some("k"), None] {
        let reports = report_domains(logs, name).unwrap();
        let found = reports[0].1.copies.iter().map(|copy| {
            let regions: Vec<_> = copy.regions.iter().map(String::as_str).collect();
            format!(
                "{}@{}{}",
                copy.domain,
                regions.join(","),
                if copy.has_export { "" } else { "?" }
            )
        });
        assert_eq!(found.collect::<Vec<_>>().join(" "), copies);
        assert_eq!(reports.iter().map(|(_, report)| report.verdict).max(), Some(verdict));
    }
}

#[test]
fn a_report_is_complete_only_with_the_export_of_every_copy() {
    check(&[eu("")], Verdict::Incomplete, "ie@cork,dub?");
    check(&[ie("", "")], Verdict::Incomplete, "eu@fra?");
    check(&[eu(""), ie("", "")], Verdict::Ok, "ie@dub");
    let alone = eu("").history.report_key("k").unwrap();
    assert!(alone.gaps[0].message.starts_with("incomplete without the export of ie;"));
    assert_eq!(reports(&[eu(""), ie("", "")])[0].copies[0].since_ms, 30 * 60_000);

    let stranger = log("us", "iad", "1 CreateKey key/other");
    assert_eq!(reports(&[stranger, eu(""), ie("", "")]).len(), 2);
    let logs = [ie("", ""), eu("")];
    assert_eq!(report_domains(&logs, Some("alias/k")).unwrap()[0].0, 1);
    assert!(report_domains(&logs, Some("unknown")).is_err());
}

#[test]
fn a_dry_run_and_a_refused_replication_make_no_copy() {
    let eu = log("eu", "fra", "1 CreateKey key/k\n 2 ReplicateKey key/k ReplicaRegion=ie refused");
    check(&[eu, log("ie", "dub", "2 Sync key/k Step=check Link=eu")], Verdict::Ok, "");
}

#[test]
fn a_copy_that_was_passed_on_behind_a_removed_link_is_found() {
    let eu = || eu("40 RULE=fra,dub\n 41 TagResource key/k Tag.data=eu\n 42 RemoveLink Link=ie");
    let passed_on = "50 RemoveLink Link=eu
        51 UpdatePrimaryRegion key/k PromotedOver=eu Copies=eu,ie Primary=ie
        52 AddLink Link=us Regions=iad
        53 ReplicateKey key/k ReplicaRegion=us PermanentId=us-iad Copies=eu,ie,us Primary=ie";
    check(&[eu()], Verdict::Incomplete, "ie@cork,dub?");
    check(&[eu(), ie("", passed_on)], Verdict::Violated, "ie@dub us@iad?");
    let us = log("us", "iad", "54 Sync key/k Step=receive Link=ie Created=true");
    let found = reports(&[eu(), ie("", passed_on), us]);
    assert!(found[0].gaps.is_empty() && found[0].pins[0].outside.contains("iad"));
    assert_eq!(found[0].copies[0].link_removed_ms, Some(42 * 60_000));
}

#[test]
fn only_a_pin_of_a_primary_binds_the_other_copies() {
    // The rule of ie is narrower than the rule of eu, and binds the replica by its name.
    let by_name = "40 Sync key/k Step=receive Link=eu Copies=eu,ie Primary=eu Pins=r";
    let found = reports(&[eu(""), ie("2 RULE=dub", by_name)]);
    assert_eq!((found[1].pins.len(), found[1].verdict), (1, Verdict::Ok));
    assert!(found[1].key.as_ref().unwrap().travelling_rules.contains("r"));

    let promoted = format!("{by_name}\n 41 UpdatePrimaryRegion key/k Copies=eu,ie Primary=ie");
    check(&[eu(""), ie("2 RULE=dub", &promoted)], Verdict::Violated, "ie@dub");
    let grown = format!("{by_name}\n 41 AddNodes n2 step=admit region=iad");
    check(&[eu(""), ie("2 RULE=dub", &grown)], Verdict::Violated, "ie@dub,iad");
}

#[test]
fn a_former_pin_does_not_cover_a_later_copy() {
    let eu = || {
        let script = "1 RULE=fra\n 2 CreateKey key/k Tag.data=eu\n 10 PutResidencyRules Rules=
             30 ReplicateKey key/k ReplicaRegion=ie Copies=eu,ie Primary=eu Regions=dub";
        log("eu", "fra", script)
    };
    check(&[eu(), ie("", "")], Verdict::Ok, "ie@dub");
    assert_eq!(reports(&[eu()])[0].pins[0].verdict, Verdict::Ok);
}

#[test]
fn a_new_domain_does_not_stand_in_for_a_lost_domain_of_its_name() {
    let eu = || {
        eu("40 RemoveLink Link=ie\n 41 AddLink Link=ie Regions=ork
            42 ReplicateKey key/k ReplicaRegion=ie PermanentId=ie-ork Copies=eu,ie Primary=eu")
    };
    let new = || log("ie", "ork", "43 Sync key/k Step=receive Link=eu Created=true");
    check(&[eu(), new()], Verdict::Incomplete, "ie@cork,dub? ie@ork");
    assert!(reports(&[eu(), new()])[0].gaps[0].message.contains("with the domain id ie-dub"));
    check(&[eu(), new(), ie("", "")], Verdict::Ok, "ie@dub ie@ork");
}

#[test]
fn an_export_from_before_the_last_sending_proves_too_little() {
    let later = "60 Sync key/k Step=send Link=ie MaterialSent=2";
    for (ie, end_minute) in [(log("ie", "dub", ""), 20), (ie("", ""), 50)] {
        let ie = DomainLog { end_ms: end_minute * 60_000, ..ie };
        assert_eq!(gaps(&reports(&[eu(later), ie])[0]), [GapKind::OutdatedExport]);
    }
}

#[test]
fn machines_count_from_the_first_message_unless_that_entry_may_be_lost() {
    let removed = "2 AddNodes n2 step=admit region=lon
        3 AddNodes n1 n2 step=commit epoch=2 threshold=1
        4 RemoveNode n1 step=commit epoch=3 threshold=1";
    let of_ie = |ie: DomainLog| reports(&[eu(""), ie]).remove(1);
    let rotated = format!("{removed}\n 5 RotateDomainKey");
    assert_eq!(holders(&of_ie(ie(&rotated, ""))), "n1@dub");
    // The material was in the refused message.
    let refused =
        format!("{removed}\n 5 Sync key/k Step=receive Link=eu refused\n 6 RotateDomainKey");
    assert_eq!(holders(&of_ie(ie(&refused, ""))), "n1@dub n2@lon");
    assert_eq!(holders(&of_ie(log("ie", "dub", &rotated))), "n1@dub n2@lon");

    let restored = |minute: u64| {
        format!("{minute} RecoverDomain step=commit sourceAuditSize=2\n {minute} RotateDomainKey")
    };
    assert_eq!(gaps(&of_ie(ie(&restored(5), ""))), []);
    assert_eq!(gaps(&of_ie(ie(&restored(31), ""))), [GapKind::Recovery]);
}

#[test]
fn a_destroyed_copy_stays_in_the_report() {
    let dropped = "50 Sync key/k Step=receive Link=ie Destroyed=true Copies=eu Primary=eu";
    check(&[eu(dropped)], Verdict::Incomplete, "ie@cork,dub?");
    let copy = reports(&[eu(dropped), ie("", "49 DestroyKey key/k")]).remove(0).copies.remove(0);
    assert_eq!((copy.destroyed_ms, copy.unlisted_ms), (Some(49 * 60_000), Some(50 * 60_000)));

    let again = "49 DestroyKey key/k\n 60 Sync key/k Step=receive Link=eu Created=true";
    assert_eq!(reports(&[eu(""), ie("", again)])[0].copies[0].destroyed_ms, None);
}
