//! After the share holders have signed the terms, a team and the platform work without them.

use super::*;

impl Person<'_> {
    /// Sends a request that needs `second`, who approves with these further `flags`.
    fn succeed_with(&self, second: &Person<'_>, line: &str, flags: &str) {
        let denial = self.fail(line, "marked person");
        let id = &denial.split_once("approval approve ").unwrap().1[..32];
        second.succeed(format!("approval approve {id} --yes {flags}").trim_end());
        self.succeed(line);
    }
}

#[test]
fn a_team_enrols_a_person_is_suspended_and_finds_it_all_in_its_events() {
    let cluster = Cluster::start_with(1, &["--accounts", OWNER]);
    let [admin, ada, ben, app] =
        ["dev", "quince.ada", "quince.ben", "quince.app"].map(|name| Person::new(&cluster, name));
    admin.succeed("principal create amy --role auditor");
    admin.succeed("certificate ca request");
    admin.succeed("pki sign-ca --dir pki --request issuing-ca.csr");
    let enable = "certificate ca enable --in issuing-ca.pem --client-lifetime 1d --enrolment two-person \
        --person dev --person amy --person quince.ada --person quince.ben";
    json(cluster.command(enable, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "A".repeat(43) });
    admin.save("keys.json", &json!({ "keys": [key] }).to_string());
    let register = "issuer add prod --url https://issuer.test --audience kms --keys keys.json \
        --trusts two-person --subject-prefix ns:{account}:";
    json(cluster.command(register, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();

    let cy = Person { cluster: &cluster, files: "cy/client".into() };
    let prepared = cy.succeed("certificate enrol --new-key --dir cy");
    let fingerprint = prepared["fingerprint"].as_str().unwrap();
    let token = format!("certificate token quince.cy --role operator --person {fingerprint}");
    ada.succeed_with(&ben, &token, &format!("--fingerprint {}", fingerprint.to_uppercase()));
    ada.fail("certificate enrol --in quince.cy.token --dir thief", "bound to another key");
    cy.succeed("certificate enrol --in quince.cy.token --dir cy");
    assert_eq!(cy.succeed("whoami")["marked"], true);
    cy.succeed_with(&ada, "role trust key-user --issuer prod --subject ns:quince:web", "");
    assert_eq!(admin.succeed("issuer remove prod")["affected_accounts"], json!([OWNER]));

    admin.succeed("access set --access-key-days 90");
    assert_ne!(app.succeed("access-key create")["expires_ms"], 0);
    let key = ada.succeed("key create --alias cards")["arn"].as_str().unwrap().to_owned();
    ada.succeed(
        "grant create cards --grantee arn:aws:iam::000000000000:user/amy --operation Encrypt",
    );
    app.save("plain", "text");
    app.succeed("encrypt cards --in plain --out card.enc");
    admin.fail("decrypt --in card.enc --out stolen", "InvalidCiphertext");

    admin.fail("account suspend quince", "--yes");
    let suspended = admin.succeed("account suspend quince --yes");
    assert_eq!(suspended["dependencies"][&key]["shared_with"], json!(["000000000000"]));
    app.fail("decrypt --in card.enc --out card", "is suspended");
    cy.succeed("certificate renew");
    ada.fail("doctor", "has problems");
    assert_ne!(ada.succeed("status")["suspended_ms"], 0);
    let revoked = admin.succeed("certificate revoke --file pki/quince.ben.pem");
    assert_eq!(revoked["omits_other_accounts"], true);
    admin.succeed("account resume quince");
    app.succeed("decrypt --in card.enc --out card");

    let is_alone =
        || ada.succeed("doctor")["problems"].to_string().contains("second-person-missing");
    assert!(!is_alone());
    ada.succeed("principal mark quince.cy --remove");
    assert!(is_alone());

    let events = String::from_utf8(ada.command("audit events").output().unwrap().stdout).unwrap();
    let of_platform = events.lines().filter(|line| line.contains("account/000000000000"));
    let actions: Vec<_> = of_platform
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["eventName"].clone())
        .collect();
    for action in
        ["EnableIssuingCa", "PutAccessSettings", "Decrypt", "SuspendAccount", "ResumeAccount"]
    {
        assert!(actions.contains(&json!(action)), "{action} in {actions:?}");
    }
    assert!(events.contains("principal/quince.ada") && !events.contains("principal/amy"));
    ada.save("events", &events);
    ada.succeed("audit gaps --in events");
    let kept: Vec<_> = events.lines().filter(|line| !line.contains("SuspendAccount")).collect();
    ada.save("events", &kept.join("\n"));
    ada.fail("audit gaps --in events", "gaps: 1");
}
