//! The switch to the two-person rule, and what the commands tell about enrolments.

use serde_json::Value;

use crate::harness::certificates::{assert_fails, command, command_as, enable_ca, succeed};
use crate::harness::{Cluster, json};

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect()
}

#[test]
fn after_the_switch_an_enrolment_takes_two_people_and_earlier_ones_are_listed() {
    let cluster = Cluster::start(1);
    let by = |name: &str, line: &str| json(&mut command_as(&cluster, &format!("pki/{name}"), line));
    let with_shares = |line: &str, shares| {
        let mut command = cluster.command(line, shares);
        command.current_dir(cluster.dir.path());
        command
    };
    let lacks_rule = || {
        let report = command(&cluster, "doctor").output().unwrap();
        String::from_utf8_lossy(&report.stdout).contains("enrolment-rule-missing")
    };
    for (name, role) in [("olga", "operator"), ("kim", "key-administrator")] {
        succeed(&cluster, &format!("pki issue client {name} --dir pki --days 1"));
        succeed(&cluster, &format!("principal create {name} --role {role}"));
    }
    assert!(!lacks_rule());
    enable_ca(&cluster, "1d");
    assert!(lacks_rule());
    let review = with_shares("operator approve --enable-ca issuing-ca.pem", &[1]).output().unwrap();
    assert!(String::from_utf8_lossy(&review.stderr).contains("one operator alone"), "{review:?}");

    by("olga", "certificate token early --role operator").unwrap();
    succeed(&cluster, "certificate enrol --in early.token --dir early");
    let first = by("olga", "--request-id same certificate token open --role key-user").unwrap();
    let retried =
        by("olga", "--request-id same certificate token open --role key-user --out again").unwrap();
    assert_eq!(retried["serial"], first["serial"]);
    let open = &succeed(&cluster, "principal list")["open_tokens"];
    assert_eq!(names(open), ["open"]);
    assert!(open[0]["creator"] == "olga" && open[0]["roles"][0] == "key-user", "{open}");
    let further = by("olga", "certificate token open --out further").unwrap();
    assert_eq!(further["other_open_tokens"][0]["serial"], first["serial"]);

    let enable = "certificate ca enable --in issuing-ca.pem --enrolment two-person";
    let switched = json(&mut with_shares(enable, &[1, 2, 3])).unwrap();
    assert_eq!(names(&switched["enrolled_by_one_person"]), ["early"]);
    assert!(!lacks_rule());
    assert_fails(
        command(&cluster, "certificate enrol --in open.token --dir open"),
        1,
        "two people",
    );
    assert!(names(&succeed(&cluster, "principal list")["open_tokens"]).is_empty());

    by("kim", "key create --alias pay").unwrap();
    let granted = by("kim", "grant create pay --grantee shop --operation Decrypt").unwrap();
    assert_eq!(granted["unknown_names"][0], "shop");
    let answer = succeed(&cluster, "key who-can pay").to_string();
    assert!(answer.contains("gets its rights: shop."), "{answer}");
    let token = "certificate token shop --role auditor";
    assert_fails(command_as(&cluster, "pki/olga", token), 1, "needs a second person");
    let id = by("kim", "approval list").unwrap()["requests"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!(
        by("kim", &format!("approval show {id}")).unwrap()["name_uses"][0]["detail"],
        "Decrypt"
    );
    by("kim", &format!("approval approve {id} --yes")).unwrap();
    by("olga", token).unwrap();
    succeed(&cluster, "certificate enrol --in shop.token --dir shop");
    assert_eq!(
        names(&succeed(&cluster, "certificate ca status")["enrolled_by_one_person"]),
        ["early"]
    );

    let replace = "certificate token shop --replace --out shop-2.token";
    assert_fails(command_as(&cluster, "pki/olga", replace), 1, "needs a second person");
    let request = &by("kim", "approval list").unwrap()["requests"][0];
    assert!(request["parameters"].to_string().contains("auditor"), "{request}");
    by("kim", &format!("approval approve {} --yes", request["id"].as_str().unwrap())).unwrap();
    by("olga", replace).unwrap();
    assert_eq!(succeed(&cluster, "principal list")["open_tokens"][0]["replaces"], true);
    succeed(&cluster, "certificate enrol --in shop-2.token --dir shop-2");
    json(&mut command_as(&cluster, "shop-2/client", "principal list")).unwrap();
    for line in ["principal list", "status"] {
        let output = command_as(&cluster, "shop/client", line).output().unwrap();
        assert!(
            !output.status.success() && format!("{output:?}").contains("is revoked"),
            "{output:?}"
        );
    }
    assert_fails(command(&cluster, "certificate token olga --replace"), 1, "is an operator");

    let revoked = succeed(&cluster, "certificate revoke --file pki/olga.pem");
    assert_eq!(names(&revoked["enrolled_principals"]), ["early", "shop"]);
    assert_eq!(names(&succeed(&cluster, "principal remove kim")["enrolled_principals"]), ["shop"]);
}
