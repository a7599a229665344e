//! The loss of the primary's domain, and its return.

use std::time::Instant;

use conclave_proto::v1::{CreateKeyRequest, ReplicateKeyRequest};
use futures::{StreamExt, stream};

use super::{SHARES, Terminal};
use crate::harness::shell::{administration, assert_contains, key_rule, policy};
use crate::harness::{LONG, count_from, wait_for};
use crate::links::{cut, heal, start_linked};

#[test]
#[ignore = "long: processor time"]
fn after_a_promotion_and_the_return_one_primary_remains_and_everything_decrypts() {
    let [eu_domain, us_domain] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let (eu, us) = (Terminal::at(&eu_domain), Terminal::at(&us_domain));
    let [orders, guarded, doomed] =
        ["orders", "guarded", "doomed"].map(|alias| eu.replicated_key(alias, "us"));
    us.replicated_key("own", "eu");
    us.run(0, "key create");
    us.run(0, &format!("key schedule-deletion {doomed} --days 7"));
    let mut ciphertexts = vec![("before", eu.encrypt(&orders, "before"))];

    cut(&eu_domain, &us_domain);
    let too_early = us.text(0, "key promote --all");
    assert_contains(&too_early, &["promoted: 0, skipped: 3, failed: 0", "link remove eu"]);
    us.run(2, "key promote");
    us.run(2, &format!("key promote {orders} --all"));
    us.run(0, &format!("link remove eu {SHARES}"));

    let named = wait_for("the finding", LONG, || us_domain.finding("primary-lost", "eu"));
    assert!(named.contains(&orders) && !named.contains(&doomed), "{named}");
    assert_contains(&us.text(0, "key list"), &["replica of eu, primary lost", "eu, replica lost"]);

    // A failure stops no other key, and a second run does the rest.
    let deny = key_rule("Stay", "Deny", &["user/dev"], &["kms:UpdatePrimaryRegion"]);
    us.write("deny.json", policy([administration(), deny]).to_string());
    us.write("allow.json", policy([administration()]).to_string());
    us.run(0, &format!("key policy put {guarded} --in deny.json"));
    let first = us.json(1, "key promote --all");
    for (id, result) in [(&orders, "promoted"), (&guarded, "failed"), (&doomed, "skipped")] {
        let key = first["keys"].as_array().unwrap().iter().find(|key| key["key_id"] == **id);
        assert_eq!(key.unwrap()["result"], result, "{first}");
    }
    us.run(0, &format!("key policy put {guarded} --in allow.json"));
    assert_contains(&us.text(0, "key promote --all"), &["promoted: 1, skipped: 1, failed: 0"]);
    assert_contains(&us.text(0, "key promote --all"), &["promoted: 0, skipped: 1, failed: 0"]);
    assert_eq!(us.json(0, &format!("key promote {orders}"))["multi_region"]["role"], "primary");

    // Each side takes the other for lost, and makes a version 2 of its own.
    eu.run(0, &format!("link remove us {SHARES}"));
    for (at, name) in [(&us, "us"), (&eu, "eu")] {
        assert_eq!(at.json(0, &format!("key rotate {orders}"))["versions"], 2);
        ciphertexts.push((name, at.encrypt(&orders, name)));
    }
    us.write("foreign", &ciphertexts[2].1);
    us.run(1, "decrypt --in foreign");

    eu_domain.add_link(&us_domain);
    us_domain.add_link(&eu_domain);
    heal(&eu_domain, &us_domain);
    for (at, role) in [(&us, "primary"), (&eu, "replica")] {
        at.wait_key(&orders, "the merge", |key| key["multi_region"]["extra_versions"] == 1);
        let copies = &at.describe(&orders)["multi_region"];
        assert_eq!((&copies["role"], &copies["primary"]), (&role.into(), &"us".into()));
    }
    wait_for("the end of the findings", LONG, || {
        let kinds = ["primary-lost", "replica-lost", "copy-cut-off"];
        kinds.iter().all(|kind| us_domain.finding(kind, "eu").is_none()).then_some(())
    });
    assert_contains(&eu.text(0, "key describe orders"), &["extra versions:", "only decrypt"]);
    us.run(0, &format!("key rotate {orders}"));
    eu.wait_key(&orders, "a common version", |key| key["versions"] == 3);
    ciphertexts.push(("after", eu.encrypt(&orders, "after")));
    for (plaintext, ciphertext) in &ciphertexts {
        assert_eq!([eu.decrypt(ciphertext), us.decrypt(ciphertext)], [*plaintext; 2]);
    }
}

/// `CONCLAVE_PROMOTED_KEYS=10000` is the long size.
#[test]
#[ignore = "long: sustained load"]
fn many_replicas_are_promoted_in_one_run() {
    let count = count_from("CONCLAVE_PROMOTED_KEYS", 100);
    let [eu, us_domain] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    eu.call(async |client| {
        let replicate = |_| async {
            let create = CreateKeyRequest { multi_region: true, ..Default::default() };
            let key = client.create_key(create).await.unwrap().value.key_metadata.unwrap();
            let (key_id, replica_region) = (key.key_id, "us".to_owned());
            let request = ReplicateKeyRequest { key_id, replica_region, ..Default::default() };
            client.replicate_key(request).await.unwrap();
        };
        stream::iter(0..count).for_each_concurrent(16, replicate).await;
    });
    eu.wait_link("us", "active");
    drop(eu);
    us_domain.remove_link("eu");
    let (us, began) = (Terminal::at(&us_domain), Instant::now());
    assert_eq!(us.json(0, "key promote --all")["promoted"], count);
    eprintln!("promoted {count} keys in {:?}", began.elapsed());
    assert_contains(&us.text(0, "key promote --all"), &["has no replicas"]);
}
