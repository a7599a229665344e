//! `conclave link`, and the links in `conclave doctor`.

use super::{SHARES, Terminal};
use crate::harness::shell::assert_contains;
use crate::harness::{LONG, wait_for};
use crate::links::{cut, start_domains};

#[test]
#[ignore = "long: a further fault"]
fn operators_add_watch_suspend_and_remove_a_link() {
    let [eu_domain, us_domain] = start_domains([("eu", "frankfurt"), ("us", "virginia")]);
    let (eu, us) = (Terminal::at(&eu_domain), Terminal::at(&us_domain));
    assert_contains(&eu.text(0, "link status"), &["has no links"]);

    // Offline approvals name the regions as a set, and bind them.
    let us_id = us_domain.id();
    for number in 1..=3 {
        let approve = format!(
            "operator approve --add-link us --id {us_id} --regions virginia,ohio,virginia --share-file share-{number}"
        );
        let output = eu.run(0, &approve);
        let shown = String::from_utf8(output.stderr).unwrap();
        assert_contains(&shown, &["the domain us", &us_id, "regions: ohio, virginia."]);
        eu.write(&format!("approval-{number}"), output.stdout);
    }
    let approvals = "--approval approval-1 --approval approval-2 --approval approval-3";
    let add = format!("link add us --to {} --id {us_id}", eu_domain.prepare_link(&us_domain));
    assert_contains(&eu.text(1, &format!("{add} --regions virginia {approvals}")), &["approvals"]);
    assert_contains(&eu.text(1, &format!("{add} --regions virginia")), &["approvals"]);
    let misplaced = "operator approve --remove-link us --regions ohio --share-file share-1";
    assert_contains(&eu.text(2, misplaced), &["--add-link"]);
    let added = eu.text(0, &format!("{add} --regions ohio,virginia {approvals}"));
    let own_values = format!("--id {} --regions frankfurt", eu_domain.id());
    assert_contains(&added, &["us: waiting for `conclave link add eu` in us", &own_values]);

    let add =
        format!("link add eu --to {} --id {}", us_domain.prepare_link(&eu_domain), eu_domain.id());
    let wait_state = |at: &Terminal<'_>, state: &str| {
        wait_for(state, LONG, || {
            Some(at.json(0, "link status")["links"][0].take()).filter(|it| it["state"] == state)
        })
    };
    us.run(0, &format!("{add} --regions frankfurt {SHARES}"));
    wait_state(&us, "active");
    eu_domain.wait_link("us", "active");
    assert_eq!(wait_state(&eu, "active")["healthy"], true);
    assert_contains(&eu.text(0, "link status us"), &[&us_id, "ohio, virginia"]);

    let to_us = format!("--to {} --regions virginia {SHARES}", eu_domain.prepare_link(&us_domain));
    let typo = eu.text(1, &format!("link add uss --id {us_id} {to_us}"));
    assert_contains(&typo, &["the link us has this domain id already"]);
    let wrong_id = eu.text(1, &format!("link add us --id {} {to_us}", "01".repeat(16)));
    assert_contains(&wrong_id, &["carries no keys", "the node claims the domain id"]);
    eu.run(0, &format!("link add us --id {us_id} {to_us}"));
    eu_domain.wait_link("us", "active");
    us_domain.wait_link("eu", "active");

    // The records still call the link active.
    let key = eu.replicated_key("orders", "us");
    cut(&eu_domain, &us_domain);
    let rotated = eu.json(0, "key rotate orders");
    assert_eq!((&rotated["versions"], &rotated["pending_version"]), (&1.into(), &true.into()));
    assert_contains(&eu.text(0, "key describe orders"), &["a rotation waits"]);
    assert_contains(&eu.text(0, "key rotation status orders"), &["for the other copies"]);
    let broken = wait_state(&eu, "broken");
    assert_eq!((&broken["healthy"], &broken["waiting_changes"]), (&false.into(), &1.into()));
    assert!(broken["oldest_change_age_seconds"].as_u64().unwrap() < 600, "{broken}");
    assert_ne!(broken["problems"][0].as_str().unwrap(), "");
    assert_contains(&eu.text(1, "doctor"), &["FAIL  links:", "carries no keys: us"]);

    assert_contains(&eu.text(0, "link suspend us"), &["us: suspended"]);
    assert_contains(&eu.text(0, "link status"), &["suspended: dev has suspended the link"]);
    for line in [format!("link remove uss {SHARES}"), "link status uss".to_owned()] {
        assert_contains(&eu.text(1, &line), &["no link named uss; its links are: us"]);
    }
    assert_eq!(eu.json(0, "link status")["links"].as_array().unwrap().len(), 1);

    for number in 1..=3 {
        let approve = format!("operator approve --remove-link us --share-file share-{number}");
        eu.write(&format!("approval-{number}"), eu.run(0, &approve).stdout);
    }
    assert_eq!(eu.json(0, &format!("link remove us {approvals}"))["state"], "removed");
    eu.wait_key(&key, "the rotation to go on without us", |key| key["versions"] == 2);
    eu.run(0, &format!("link remove asia --never-linked {SHARES}"));
    assert_eq!(eu.json(0, "link status asia")["links"][0]["state"], "removed");
}
