//! A person comes back under their own name, with a new key.

use super::*;

/// Lets `requester` ask for `token` and `second` approve it, and returns what `second` has seen.
fn ask(requester: &Person<'_>, second: &Person<'_>, token: &str, fingerprint: &str) -> String {
    let line = format!("certificate token {token} --person {fingerprint}");
    let denial = requester.fail(&line, "approval approve ");
    let id = &denial.split_once("approval approve ").unwrap().1[..32];
    let mut seen = String::new();
    for line in
        ["approval list", &format!("approval approve {id} --yes --fingerprint {fingerprint}")]
    {
        let mut command = second.sign_in(second.cluster.cli());
        seen += &String::from_utf8(run(command.args(line.split(' ')))).unwrap();
    }
    requester.succeed(&line);
    seen
}

#[test]
fn a_person_returns_into_the_old_directory_and_the_old_key_is_refused() {
    let cluster = Cluster::start_with(1, &["--accounts", OWNER]);
    let [admin, ada, ben] = ["dev", "quince.ada", "quince.ben"].map(|it| Person::new(&cluster, it));
    admin.succeed("principal create amy --role auditor");
    admin.succeed("certificate ca request");
    admin.succeed("pki sign-ca --dir pki --request issuing-ca.csr");
    let enable = "certificate ca enable --in issuing-ca.pem --enrolment two-person --person dev \
        --person amy --person quince.ada --person quince.ben --tokens replacements,successors";
    json(cluster.command(enable, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();

    let cy = Person { cluster: &cluster, files: "cy/client".into() };
    let new_key = || {
        let prepared = cy.succeed("certificate enrol --new-key --dir cy");
        prepared["fingerprint"].as_str().unwrap().to_owned()
    };
    let first = new_key();
    ask(&ada, &ben, "quince.cy --role operator --out first", &first);
    cy.succeed("certificate enrol --in first --dir cy");
    ada.succeed("key create --alias cards");
    ada.succeed("grant create cards --grantee quince.cy --operation Encrypt");
    let laptop = Person { cluster: &cluster, files: "laptop".into() };
    for ending in ["pem", "key"] {
        let [from, to] = [&cy, &laptop].map(|it| format!("{}.{ending}", it.files));
        fs::copy(cluster.dir.path().join(from), cluster.dir.path().join(to)).unwrap();
    }

    // The used token must not cost the new key.
    let second = new_key();
    cy.succeed("certificate enrol --in first --dir cy");
    assert!(second != first && second == new_key());
    let seen = ask(&ada, &ben, "quince.cy --replace --out second", &second);
    for part in ["a new key for quince.cy", "goes to a NEW KEY", "never from quince.ada"] {
        assert!(seen.contains(part), "{seen}");
    }
    cy.succeed("certificate enrol --in second --dir cy");
    assert_eq!(cy.succeed("whoami")["marked"], true);
    cy.save("plain", "text");
    cy.succeed("encrypt cards --in plain --out card.enc");
    laptop.fail("key list", "is revoked");

    // Ada is alone once the other certificates are revoked.
    ada.succeed("principal remove quince.ben");
    ada.succeed("certificate revoke --file cy/client.pem");
    let seen = ask(&ada, &admin, "quince.cy --replace --successor --out third", &new_key());
    assert!(seen.contains("quince.cy: RevokeCertificate by quince.ada, THE REQUESTER"), "{seen}");
    cy.succeed("certificate enrol --in third --dir cy");
    assert_eq!(cy.succeed("whoami")["marked"], true);
}
