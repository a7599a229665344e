//! Key stores in `doctor`, plans, reports and the list of undone changes.

use conclave_analysis::access::{KeyTable, Manifest, Model, Plan};
use conclave_analysis::change_list::ChangeList;
use conclave_analysis::health::{Observation, Severity, run_checks};
use conclave_analysis::inventory::{Inventory, InventoryKey};
use conclave_analysis::key_stores::StoreSummary;
use conclave_proto::v1::{
    self, KeyStoreObjectProblem, KeyStoreProblemKind, KeyStoreState, KeyStoreStatus, NodeStatus,
    PlacementStatus, StatusResponse,
};
use conclave_test_domain::TestDomain;

use crate::common::{create_key, event, finish_key, read_model};

/// A node in `region` whose store `main` has one problem with `main.ca`, or none.
fn node(id: &str, region: &str, problem: Option<KeyStoreProblemKind>) -> NodeStatus {
    let problems = problem.map(|kind| KeyStoreObjectProblem {
        label: "main.ca".to_owned(),
        kind: kind.into(),
        detail: String::new(),
    });
    let store = KeyStoreStatus {
        name: "main".to_owned(),
        state: KeyStoreState::Ready.into(),
        keys: 2,
        problems: Vec::from_iter(problems),
        ..Default::default()
    };
    let [id, region] = [id, region].map(str::to_owned);
    NodeStatus { zone: id.clone(), id, region, key_stores: vec![store], ..Default::default() }
}

fn in_state(mut node: NodeStatus, state: KeyStoreState) -> NodeStatus {
    node.key_stores[0].set_state(state);
    node
}

/// The problems of the check, or `None` if `doctor` leaves it out.
fn diagnose(goal: &str, nodes: &[NodeStatus]) -> Option<Vec<(Severity, String)>> {
    let placement = Some(PlacementStatus { survive: goal.to_owned(), ..Default::default() });
    let status = StatusResponse { nodes: nodes.to_vec(), placement, ..Default::default() };
    let seen = Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
    let (_, problems) = run_checks(&seen).into_iter().find(|(name, _)| *name == "key stores")?;
    Some(problems.into_iter().map(|problem| (problem.severity, problem.message)).collect())
}

#[test]
fn doctor_names_the_single_loss_that_takes_the_last_copy_of_an_object() {
    let missing = Some(KeyStoreProblemKind::Missing);
    let nodes = [node("n1", "eu", None), node("n2", "eu", None), node("n3", "us", missing)];
    let message = "after the loss of the region eu, no node could use the object main.ca";
    for goal in ["region", "standby"] {
        assert_eq!(diagnose(goal, &nodes).unwrap(), [(Severity::Failure, message.to_owned())]);
    }
    for goal in ["zone", ""] {
        assert_eq!(diagnose(goal, &nodes).unwrap(), []);
    }

    let failing = in_state(node("n2", "eu", None), KeyStoreState::Failing);
    let nodes = [nodes[0].clone(), failing, nodes[2].clone()];
    let message = "after the loss of n1, no node could use the object main.ca";
    assert_eq!(diagnose("", &nodes).unwrap(), [(Severity::Warning, message.to_owned())]);
    assert_eq!(StoreSummary::list(&nodes)[0].ready_nodes, ["n1"]);
}

#[test]
fn a_weak_object_a_silent_node_and_a_single_node_are_no_single_loss() {
    let weak = node("n2", "us", Some(KeyStoreProblemKind::Weak));
    let silent = NodeStatus { key_stores: Vec::new(), ..weak.clone() };
    for others in [vec![weak], vec![silent.clone()], vec![]] {
        let nodes = [vec![node("n1", "eu", None)], others].concat();
        assert_eq!(diagnose("region", &nodes).unwrap(), []);
    }
    assert_eq!(diagnose("", &[silent]), None);
}

#[test]
fn a_disconnected_store_is_a_problem_only_with_keys_and_by_the_newest_records() {
    let mut ahead = in_state(node("n1", "eu", None), KeyStoreState::Disconnected);
    ahead.applied_index = 9;
    let found = diagnose("", &[ahead.clone(), node("n2", "eu", None)]).unwrap();
    assert!(
        matches!(&found[..], [(Severity::Warning, text)] if text.contains("main is disconnected"))
    );
    ahead.key_stores[0].keys = 0;
    assert_eq!(diagnose("", &[ahead]).unwrap(), []);
}

fn table(hsm: Option<&str>, hsm_key: Option<&str>) -> KeyTable {
    let [hsm, hsm_key] = [hsm, hsm_key].map(|name| name.map(str::to_owned));
    KeyTable { hsm, hsm_key, ..KeyTable::default() }
}

fn plan(model: &Model, mut table: KeyTable) -> Result<Plan, String> {
    table.parse_store()?;
    let manifest = Manifest { keys: [("alias/k".to_owned(), table)].into(), ..Manifest::default() };
    Plan::new(model, &manifest, false).map_err(|error| error.0)
}

#[test]
fn a_plan_refuses_a_table_that_no_store_could_serve() {
    let model = read_model(&TestDomain::default());
    let in_store = || table(Some("main"), None);
    for (table, reason) in [
        (table(None, Some("ca")), "`hsm_key` needs `hsm`"),
        (table(Some("a.b"), None), "no name of a key store"),
        (table(Some("main"), Some("other.ca")), "sees only labels"),
        (KeyTable { multi_region: true, ..in_store() }, "neither imported nor multi-region"),
        (KeyTable { spec: Some("RSA_2048".to_owned()), ..in_store() }, "needs `hsm_key`"),
    ] {
        let error = plan(&model, table).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn the_store_and_the_object_of_a_key_cannot_change_and_a_disconnect_is_no_drift() {
    let domain = TestDomain::default();
    let mut model = read_model(&domain);
    let new = plan(&model, table(Some("main"), Some("own"))).unwrap();
    let new = new.model.key("alias/k").unwrap();
    assert_eq!(new.metadata.origin, "EXTERNAL_KEY_STORE");
    let metadata = v1::KeyMetadata {
        aliases: vec!["alias/k".to_owned()],
        key_state: "Unavailable".to_owned(),
        origin: new.metadata.origin.clone(),
        key_store: "main".to_owned(),
        xks_key_configuration: Some(v1::XksKeyConfiguration { id: "main.own".to_owned() }),
        ..create_key(&domain, Default::default())
    };
    model.keys.insert(metadata.arn.clone(), finish_key(&domain, metadata, new.policy_text.clone()));

    for name in ["own", "main.own"] {
        let same = plan(&model, table(Some("main"), Some(name))).unwrap();
        assert!(same.steps.is_empty() && same.warnings.is_empty());
    }
    for (hsm, hsm_key) in
        [(None, None), (Some("main"), None), (Some("main"), Some("b")), (Some("b"), Some("own"))]
    {
        let error = plan(&model, table(hsm, hsm_key)).err().unwrap();
        assert!(error.contains("main, with the object main.own and cannot change"), "{error}");
    }
}

#[test]
fn the_inventory_gives_no_region_for_a_pair_in_a_store() {
    let key = |is_pair| {
        let object = v1::KeyStoreObject { is_pair, ..Default::default() };
        let key = v1::KeyMetadata {
            key_store: "main".to_owned(),
            key_store_objects: vec![object],
            ..Default::default()
        };
        InventoryKey::new(key, &Default::default(), None, &Default::default(), 0)
    };
    let keys = vec![key(false), key(true)];
    let table =
        Inventory { keys, regions: vec!["eu".to_owned()], ..Default::default() }.to_table(2);
    let column = table.columns.iter().position(|name| *name == "RESIDENCY").unwrap();
    assert_eq!(table.rows[0][column], "eu; needs the key store main");
    assert_eq!(
        table.rows[1][column],
        "in the key store main, which regions and rules do not cover"
    );
}

#[test]
fn a_restore_says_that_the_keys_of_a_disconnected_store_come_back() {
    let mut changes = ChangeList::default();
    changes.add(&event(0, "DisconnectCustomKeyStore", &[], &[("KeyStore", "main")]));
    let text = changes.to_text();
    assert!(text.contains("repeat `conclave hsm disconnect`"), "{text}");
    assert!(text.contains("KeyStore=main"), "{text}");
}
