//! Only nodes of allowed regions get the root key, and the status judges the survival goal.

use super::start;

#[test]
fn init_sets_the_placement() {
    let cluster = start("b,a,a", "standby", &["--home", "a"]);
    let placement = cluster.status().unwrap()["placement"].clone();
    assert_eq!(placement["regions"], serde_json::json!(["a", "b"]));
    assert_eq!(placement["goal_met"], true);
}
