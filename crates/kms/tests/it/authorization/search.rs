//! SearchKeys: its order and filters, what it hides, and the work that it takes.

use conclave_kms::{Decision, decide, refresh_catalog, refresh_written_keys};
use conclave_store::{Kind, Outcome};

use super::*;
use crate::common::spy::Spy;
use crate::common::{create_alias, created, tags};

type Search = v1::SearchKeysRequest;

impl Service {
    fn team_key(&mut self, alias: &str, team: &str) -> String {
        self.now_ms += 1_000;
        let request = v1::CreateKeyRequest {
            alias: alias.to_owned(),
            description: alias.trim_start_matches("alias/").to_owned(),
            tags: tags(&[("team", team)]),
            ..Default::default()
        };
        created(self.call("ada", request)).key_id
    }

    fn search(&mut self, principal: &str, request: Search) -> v1::SearchKeysResponse {
        self.call(principal, request).reply.unwrap().try_into().unwrap()
    }

    /// The descriptions of the keys on all pages of one key, then `total` and `unsearched`.
    fn search_line(&mut self, principal: &str, request: Search) -> String {
        let mut request = Search { limit: Some(1), ..request };
        let mut names = Vec::new();
        loop {
            let page = self.search(principal, request.clone());
            names.extend(page.keys.iter().map(|key| match &key.key_metadata {
                Some(metadata) if metadata.description.is_empty() => "-".to_owned(),
                Some(metadata) => metadata.description.clone(),
                None => "?".to_owned(),
            }));
            match page.next_marker {
                Some(marker) => request.marker = marker,
                None => return format!("{} {}+{}", names.join(","), page.total, page.unsearched),
            }
        }
    }

    /// Decides a search of `aud`. Returns the number of turns, and of decrypted keys and aliases.
    fn count_work(&mut self, request: Search) -> [usize; 2] {
        let store = self.store.clone();
        let spy = Spy::new(&store);
        let caller = self.caller("aud");
        let request = request.try_into().unwrap();
        let mut turns = 1;
        while matches!(decide(&mut self.ctx(&spy, &caller), &request).unwrap(), Decision::Continue)
        {
            turns += 1;
        }
        [turns, spy.count_blobs(&[Kind::Key, Kind::Alias])]
    }

    /// Refreshes the catalog. Returns the number of decrypted keys and aliases.
    fn refresh(&mut self, version: u64) -> usize {
        let store = self.store.clone();
        let spy = Spy::new(&store);
        let caller = self.caller("node/node-1");
        while refresh_catalog(&self.ctx(&spy, &caller), version) {}
        spy.count_blobs(&[Kind::Key, Kind::Alias])
    }

    /// Creates keys with an alias each, without a copy of the store for each decision.
    pub(super) fn create_many(&mut self, count: usize) {
        let store = self.store.clone();
        for number in 0..count {
            let request =
                v1::CreateKeyRequest { alias: format!("alias/k{number:04}"), ..Default::default() };
            let caller = self.caller("ada");
            let plan = self.decide_over(&store, &caller, &request.try_into().unwrap());
            let outcome = self.store.commit(plan.body, self.now_ms);
            assert!(matches!(outcome, Outcome::Committed(_)), "{outcome:?}");
        }
    }
}

fn sorted(sort: &str, reverse: bool) -> Search {
    Search { sort: sort.to_owned(), reverse, ..Default::default() }
}

fn with_team(team: Option<&str>) -> Search {
    let tag = v1::TagFilter { tag_key: "team".to_owned(), tag_value: team.map(str::to_owned) };
    Search { tags: vec![tag], ..Default::default() }
}

fn in_state(state: &str) -> Search {
    Search { states: strings(&[state]), ..Default::default() }
}

fn with_alias(part: &str) -> Search {
    Search { alias_contains: part.to_owned(), ..Default::default() }
}

fn allow(actions: &[&str]) -> Value {
    json!({ "Effect": "Allow", "Action": actions, "Resource": "*" })
}

#[test]
fn keys_are_sorted_filtered_and_counted() {
    let mut service = Service::new();
    let pear = service.team_key("alias/Pear", "pay");
    service.team_key("", "pay");
    let apple = service.team_key("alias/apple", "shop");
    let fig = service.team_key("alias/fig", "pay");
    assert_eq!(service.search_line("aud", Search::default()), "apple,fig,Pear,- 4+0");

    // The catalog has all four keys now, and must notice each change.
    service.must("ada", v1::DisableKeyRequest { key_id: apple.clone() });
    service.must("ada", create_alias("alias/A-pear", &pear));
    service.now_ms += DAY_MS;
    service.encrypt(&fig, b"x");
    let now_ms = Some(service.now_ms);
    let key_ids = vec![fig, apple, "01234567-89ab-4def-8123-456789abcdef".to_owned(), "x".into()];
    for (request, expected) in [
        (sorted("alias", false), "Pear,apple,fig,- 4+0"),
        (sorted("alias", true), "fig,apple,Pear,- 4+0"),
        (sorted("created", false), "Pear,-,apple,fig 4+0"),
        (sorted("created", true), "fig,apple,-,Pear 4+0"),
        (in_state("Disabled"), "apple 1+0"),
        (with_team(Some("pay")), "Pear,fig,- 3+0"),
        (with_team(Some("")), " 0+0"),
        (with_team(None), "Pear,apple,fig,- 4+0"),
        (with_alias("alias/PEA"), "Pear 1+0"),
        (with_alias("lias"), " 0+0"),
        (Search { used_since_ms: now_ms, ..Default::default() }, "fig 1+0"),
        (Search { unused_since_ms: now_ms, ..with_team(Some("pay")) }, "Pear,- 2+0"),
        (Search { key_ids, ..Default::default() }, "apple,fig 2+0"),
    ] {
        assert_eq!(service.search_line("aud", request), expected);
    }

    let marker = service.search("aud", Search { limit: Some(1), ..Default::default() }).next_marker;
    for (request, exception) in [
        (Search { marker: marker.unwrap(), ..sorted("created", false) }, "InvalidMarkerException"),
        (Search { marker: "00".to_owned(), ..Default::default() }, "InvalidMarkerException"),
        (sorted("size", false), "ValidationException"),
        (in_state("enabled"), "ValidationException"),
        (with_alias(&"a".repeat(257)), "ValidationException"),
    ] {
        assert_eq!(Request::try_from(request).unwrap_err().name(), exception);
    }
}

/// The search evaluates policies by its own route, which must agree with the single operations.
#[test]
fn a_search_shows_exactly_what_the_single_operations_allow() {
    let mut service = Service::new();
    let keys: Vec<String> = [("a", "pay"), ("b", "shop"), ("c", "pay"), ("d", "shop"), ("e", "hr")]
        .map(|(name, team)| service.team_key(&format!("alias/{name}"), team))
        .into();
    let arn = format!("arn:aws:kms:eu:{ACCOUNT}:key/{}", keys[1]);
    let reads = ["kms:DescribeKey", "kms:ListResourceTags", "kms:GetKeyLastUsage"];
    let under = |condition: Value| json!({ "Effect": "Allow", "Action": reads, "Resource": "*", "Condition": condition });
    let holders = [
        ("all", allow(&reads)),
        ("none", allow(&["kms:ListKeys"])),
        ("describer", allow(&["kms:DescribeKey"])),
        ("by-arn", json!({ "Effect": "Allow", "Action": reads, "Resource": arn })),
        ("by-tag", under(json!({ "StringEquals": { "aws:ResourceTag/team": "pay" } }))),
        (
            "by-alias",
            under(json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": "alias/d" } })),
        ),
        ("by-spec", under(json!({ "StringEquals": { "kms:KeySpec": "HMAC_256" } }))),
        ("approved", under(json!({ "NumericGreaterThan": { "conclave:Approvals": 0 } }))),
    ];
    for (name, statement) in &holders {
        service.add_holder(name, json!([allow(&["kms:ListKeys", "kms:ListAliases"]), statement]));
    }
    // The catalog must notice the new policies.
    service.refresh(1);
    let is_pay = json!({ "StringEquals": { "aws:ResourceTag/team": "pay" } });
    for key in &keys[2..4] {
        service.must("ada", key_policy(key, "Deny", "kms:DescribeKey", is_pay.clone()));
    }
    let is_all = json!({ "StringEquals": { "aws:username": "all" } });
    service.must("ada", key_policy(&keys[4], "Deny", "kms:ListResourceTags", is_all));
    for key in [&keys[0], &keys[2]] {
        let grant = v1::CreateGrantRequest {
            key_id: key.clone(),
            grantee_principal: "none".to_owned(),
            operations: strings(&["DescribeKey"]),
            ..Default::default()
        };
        service.must("ada", grant);
    }

    let mut described = Vec::new();
    for (name, _) in &holders {
        let page = service.search(name, Search::default());
        assert_eq!((page.keys.len(), page.total), (5, 5), "{name}");
        described.push(page.keys.iter().filter(|key| key.key_metadata.is_some()).count());
        for found in page.keys {
            let key_id = || found.key_id.clone();
            let describe = v1::DescribeKeyRequest { key_id: key_id(), ..Default::default() };
            let reply = service.call(name, describe).reply.ok();
            let mut metadata =
                reply.and_then(|it| v1::DescribeKeyResponse::try_from(it).unwrap().key_metadata);
            let list_tags = v1::ListResourceTagsRequest { key_id: key_id(), ..Default::default() };
            let last_use = v1::GetKeyLastUsageRequest { key_id: key_id() };
            let is_hidden = [service.outcome(name, list_tags), service.outcome(name, last_use)]
                .map(|outcome| metadata.is_none() || outcome != "ok");
            assert_eq!([found.tags_hidden, found.last_use_hidden], is_hidden, "{name}");
            if let Some(metadata) = metadata.as_mut().filter(|_| found.tags_hidden) {
                metadata.tags.clear();
            }
            assert_eq!(found.key_metadata, metadata, "{name}");
        }
    }
    assert_eq!(described, [4, 1, 4, 1, 1, 1, 0, 0]);
}

#[test]
fn hidden_details_change_no_order_no_match_and_no_count() {
    let mut service = Service::new();
    let keys = ["alias/m", "alias/n", "alias/o"].map(|alias| service.team_key(alias, "pay"));
    service.add_holder("lister", json!([allow(&["kms:ListKeys"])]));
    service.add_holder("describer", json!([allow(&["kms:ListKeys", "kms:DescribeKey"])]));
    let since_ms = Some(service.now_ms);
    let observe = |service: &mut Service, principal: &str| {
        let requests = [
            Search { limit: Some(2), ..sorted("alias", false) },
            sorted("alias", true),
            sorted("created", true),
            with_alias("a-first"),
            with_team(Some("shop")),
            Search { used_since_ms: since_ms, ..Default::default() },
            Search { unused_since_ms: since_ms, ..Default::default() },
            in_state("Disabled"),
        ];
        requests.map(|it| v1::SearchKeysResponse { read_index: 0, ..service.search(principal, it) })
    };
    let before = ["lister", "describer", "aud"].map(|name| observe(&mut service, name));
    assert_eq!(service.search_line("lister", Search::default()), "?,?,? 3+0");
    assert_eq!(service.search_line("lister", in_state("Enabled")), " 0+3");
    assert_eq!(service.search_line("describer", with_team(None)), " 0+3");
    assert!(before[1][0].aliases_hidden && !before[2][0].aliases_hidden);

    service.must("ada", create_alias("alias/a-first", &keys[2]));
    let retag = v1::TagResourceRequest { key_id: keys[1].clone(), tags: tags(&[("team", "shop")]) };
    service.must("ada", retag);
    service.encrypt(&keys[0], b"x");
    assert_eq!(observe(&mut service, "describer"), before[1]);
    service.must("ada", v1::DisableKeyRequest { key_id: keys[0].clone() });
    assert_eq!(observe(&mut service, "lister"), before[0]);
    for (now, before) in observe(&mut service, "aud").iter().zip(&before[2]) {
        assert_ne!(now, before, "each request must be able to see a change");
    }
}

#[test]
fn a_search_decrypts_only_its_page_and_the_changed_keys() {
    const KEYS: usize = 400;
    let mut service = Service::new();
    service.create_many(KEYS);
    let page = || Search { limit: Some(25), ..Default::default() };

    let [turns, decrypted] = service.count_work(page());
    assert!(turns >= 3 && decrypted == 2 * KEYS + 25, "{turns} turns, {decrypted} records");
    assert_eq!(service.count_work(page()), [1, 25]);
    let key_id = service.id_of("alias/k0399");
    service.must("ada", v1::DisableKeyRequest { key_id });
    assert_eq!(service.count_work(page()), [1, 2 + 25]);

    // Sealing wipes the catalog, and the refresh spares the first search its work.
    service.cache.clear();
    assert_eq!([service.refresh(1), service.refresh(2)], [2 * KEYS, 0]);
    assert_eq!(service.count_work(page()), [1, 25]);
    service.key("alias/new");
    assert_eq!([service.refresh(2), service.refresh(3)], [0, 2]);

    service.cache.clear();
    let entries = service.store.chain_entries().len();
    let found = service.search("aud", page());
    assert_eq!((found.total as usize, found.keys.len()), (KEYS + 1, 25));
    assert_eq!(found.keys[24].key_metadata.as_ref().unwrap().aliases, ["alias/k0024"]);
    assert_eq!(service.store.chain_entries().len(), entries + 1);
}

#[test]
fn a_search_under_way_does_not_outlive_a_right() {
    let mut service = Service::new();
    service.create_many(200);
    service.add_holder("lister", json!([allow(&["kms:ListKeys"])]));
    service.add_principal("viewer", &["auditor"]);
    let caller = service.caller("viewer");
    let request = in_state("Enabled").try_into().unwrap();
    let store = service.store.clone();
    let first_turn = decide(&mut service.ctx(&store, &caller), &request).unwrap();
    assert!(matches!(first_turn, Decision::Continue));

    let roles = strings(&["lister"]);
    service.must("olga", v1::SetPrincipalRolesRequest { name: "viewer".to_owned(), roles });
    let reply = service.call_as(&caller, &request).reply.unwrap();
    let page = v1::SearchKeysResponse::try_from(reply).unwrap();
    assert_eq!((page.keys.len(), page.total, page.unsearched), (0, 0, 200));
}

#[test]
fn a_refresh_of_written_records_reads_only_their_keys() {
    let mut service = Service::new();
    service.create_many(3);
    let store = service.store.clone();
    let caller = service.caller("node/node-1");
    let keys = store.state().list(Kind::Key, None, 3);
    let aliases = conclave_store::ChildSet::new(keys[1], Kind::Alias);
    let destroyed = conclave_store::RecordId::numbered(Kind::Key, 1);
    let mut written = [keys[0], store.state().children(&aliases, None, 1)[0], destroyed].into();
    let spy = Spy::new(&store);
    refresh_written_keys(&service.ctx(&spy, &caller), &mut written);
    assert_eq!((spy.count_blobs(&[Kind::Key, Kind::Alias]), written.len()), (4, 0));
    assert_eq!(service.refresh(1), 2);
}

#[test]
fn a_walk_by_id_examines_only_its_pages() {
    let mut service = Service::new();
    service.create_many(30);
    let mut request = Search { limit: Some(4), ..sorted("id", false) };
    assert_eq!(service.count_work(request.clone()), [1, 2 * 5 + 4]);
    let listed: v1::ListKeysResponse =
        service.call("aud", v1::ListKeysRequest::default()).response();
    let expected: Vec<_> = listed.keys.into_iter().map(|key| key.key_id).collect();
    let is_auditor = json!({ "StringEquals": { "aws:username": "aud" } });
    service.must("ada", key_policy(&expected[3], "Deny", "kms:DescribeKey", is_auditor));
    let mut found = Vec::new();
    loop {
        let page = service.search("aud", request.clone());
        found.extend(page.keys.into_iter().map(|key| key.key_id));
        let Some(marker) = page.next_marker else { break };
        request.marker = marker;
    }
    assert_eq!(found, expected);
}
