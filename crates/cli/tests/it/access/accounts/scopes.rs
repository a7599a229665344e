//! Every listing is complete, or names the account that it covers.

use super::*;

const OF_ONE_ACCOUNT: [&str; 11] = [
    "key list",
    "key list --ids-only",
    "key list --sort created",
    "key inventory",
    "alias list",
    "grant list --retirable-by role/key-user",
    "principal list",
    "role list",
    "access-key list --all",
    "certificate list",
    "audit unused",
];
const OF_THE_LOG: [&str; 3] = ["audit list", "audit usage", "audit unusual"];
/// These list the parts of one key, or what exists once in a domain.
const COMPLETE: [&str; 9] = [
    "key rotation list",
    "stored-key list",
    "service list",
    "account list",
    "schedule list",
    "issuer list",
    "node list",
    "backup list",
    "drill list",
];

#[test]
fn every_listing_is_complete_or_states_its_scope() {
    let reference = include_str!("../../../../../../docs/reference/commands.md");
    let listings = reference
        .lines()
        .filter_map(|line| line.strip_prefix("#### conclave "))
        .filter(|name| name.ends_with(" list"));
    let known = [&OF_ONE_ACCOUNT[..], &OF_THE_LOG, &COMPLETE, &["approval list"]].concat();
    assert_eq!(
        Vec::from_iter(listings.filter(|name| !known.iter().any(|line| line.starts_with(name)))),
        [""; 0]
    );

    let cluster = Cluster::start_with(1, &["--accounts", OWNER]);
    let [admin, ada] = ["dev", "quince.ada"].map(|name| Person::new(&cluster, name));
    for line in OF_ONE_ACCOUNT {
        assert_eq!(admin.succeed(line)["account"]["further_accounts"], 1, "{line}");
    }
    for line in OF_ONE_ACCOUNT.into_iter().chain(OF_THE_LOG) {
        assert_eq!(ada.succeed(line)["account"]["name"], OWNER, "{line}");
    }
    for line in ["audit list", "certificate list --all-accounts"] {
        let whole = admin.succeed(line);
        assert!(whole["account"].is_null() && whole.to_string().contains("quince.ada"), "{line}");
    }
    assert_eq!(ada.succeed("approval list")["scope"], "own-and-approvable");
}
