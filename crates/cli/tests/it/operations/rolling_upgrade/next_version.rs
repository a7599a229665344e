//! From this build to a stand-in for the next version, and back.
//!
//! `scripts/build-next-version` makes the second build. That build has additional fields in keys and
//! in their versions, and shows the fields as tags with the prefix `next:`.

use conclave_store::FEATURE_LEVEL;

use super::load::{CLIENTS, Load};
use super::{replace_binaries, replace_binary};
use crate::harness::{Cluster, LONG, wait_for};
use crate::membership::empty_nodes::EmptyNodes;
use crate::operations::upgrade::upgrade;

/// The level of the next version. The upgrade skips the level in between.
const NEXT_LEVEL: u32 = FEATURE_LEVEL + 2;
/// The field that the next version writes only at its own feature level.
const GATED: &str = "next:gated";

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn an_upgrade_and_a_downgrade_fail_no_request_and_lose_no_field() {
    let next = next_binary();
    let (next, next_level) = (Some(next.as_str()), NEXT_LEVEL.to_string());
    let mut cluster = Cluster::start(3);
    let load = Load::start(&cluster);
    for binary in [next, None, next] {
        replace_binaries(&mut cluster, &load, binary);
    }
    let keys = load.stop_and_verify();
    for name in ["next:key", "next:version-1", "next:version-2"] {
        let count = keys.values().filter(|fields| fields.contains_key(name)).count();
        eprintln!("{count} of {} keys have kept the field {name}", keys.len());
        assert!(count >= CLIENTS, "too few keys had the field");
    }
    assert!(keys.values().all(|fields| !fields.contains_key(GATED)));
    cluster.assert_consistent();

    // A single older member keeps the level down.
    for (binary, is_allowed) in [(None, false), (next, true)] {
        replace_binary(&mut cluster, "n3", binary);
        if is_allowed {
            wait_for("every member to report the level", LONG, || {
                let status = upgrade(&cluster, &["status"]).ok()?;
                (status["can_finalize"] == NEXT_LEVEL).then_some(())
            });
        } else {
            let refused = upgrade(&cluster, &["finalize", &next_level]).unwrap_err();
            assert!(refused.contains("n3 supports only level"), "{refused}");
        }
    }
    let load = Load::start(&cluster);
    upgrade(&cluster, &["finalize", &next_level]).unwrap();
    load.rewrite_every_key(&cluster);
    assert!(load.stop_and_verify().values().any(|fields| fields.contains_key(GATED)));
    assert_older_version_is_refused(&mut cluster, &next_level);
    cluster.node_mut("n3").select_binary(next);
    cluster.restart("n3");
    cluster.unseal("n3");
    cluster.assert_consistent();
}

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn a_new_domain_starts_at_the_highest_level_that_all_nodes_support() {
    let next = next_binary();
    let level_of =
        |cluster: &Cluster| upgrade(cluster, &["status"]).unwrap()["feature_level"].clone();
    assert_eq!(level_of(&Cluster::start_binary(&next, 3, &[])), NEXT_LEVEL);

    // The node that runs the init is newer than the third node.
    let members = ["n1", "n2", "n3"];
    let mut nodes = EmptyNodes::start(&members);
    for id in ["n1", "n2"] {
        nodes.node_mut(id).select_binary(Some(&next));
        nodes.restart(id);
    }
    nodes.init_and_unseal("n1", &members);
    nodes.wait_open(&members);
    let status = nodes.status("n1").unwrap();
    assert_eq!(status["feature_level"], FEATURE_LEVEL, "{status}");
}

fn next_binary() -> String {
    std::env::var("CONCLAVE_NEXT_BIN").expect("the output of scripts/build-next-version")
}

fn assert_older_version_is_refused(cluster: &mut Cluster, level: &str) {
    let refused = upgrade(cluster, &["finalize", "1"]).unwrap_err();
    assert!(refused.contains("never falls"), "{refused}");
    cluster.add_spare_node("n4");
    let refused = crate::harness::json(&mut cluster.add_command(&["n4"])).unwrap_err();
    assert!(refused.contains("n4 runs an older version"), "{refused}");
    cluster.kill("n4");
    cluster.nodes.pop();

    cluster.terminate("n3");
    cluster.node_mut("n3").select_binary(None);
    let from = cluster.log_of("n3").len();
    cluster.launch("n3", &[]);
    let log = cluster.wait_exited("n3", from);
    eprintln!("the older version says: {}", log.lines().last().unwrap_or_default());
    assert!(log.contains(&format!("needs feature level {level}")), "{log}");
}
