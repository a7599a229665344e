//! A second domain as the store: the team's domain has the HMAC key, and the platform hosts the keys.

use super::{add_section, pipe_at, wait_for_problem};
use crate::harness::keys::audited;
use crate::harness::shell::assert_contains;
use crate::harness::{Cluster, json, run};
use crate::seals::kms::write_private;

fn create_secret(domain: &Cluster) -> String {
    let create = "key create --alias half --spec HMAC_256 --usage GENERATE_VERIFY_MAC";
    json(&mut domain.command(create, &[])).unwrap()["arn"].as_str().unwrap().to_owned()
}

fn section(name: &str, domain: &Cluster, arn: &str) -> String {
    let [ca, cert, key] =
        ["ca.pem", "key-user.pem", "key-user.key"].map(|it| domain.pki().join(it));
    let [endpoint, id] = ["CONCLAVE_ENDPOINTS", "CONCLAVE_DOMAIN"].map(|it| &domain.env()[it]);
    format!(
        "[key_stores.{name}]\nprovider = 'conclave'\nkey_arn = {arn:?}\nendpoints = [{endpoint:?}]\n\
         domain_id = {id:?}\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n"
    )
}

/// The same through the AWS API of a cluster with `--sigv4`.
fn aws_section(name: &str, domain: &Cluster, arn: &str) -> String {
    let credentials = domain.memory_dir.path().join(name);
    write_private(&credentials, run(domain.cli_as("key-user").args(["access-key", "create"])));
    format!(
        "[key_stores.{name}]\nprovider = 'aws'\nkey_arn = {arn:?}\nendpoint = {:?}\nca = {:?}\n\
         credentials = {{ source = 'file', path = {credentials:?} }}\n",
        domain.env()["CONCLAVE_SIGV4_ENDPOINTS"],
        domain.pki().join("ca.pem"),
    )
}

fn start() -> Cluster {
    Cluster::start_with(1, &["--seal", "file", "--sigv4"])
}

fn count(domain: &Cluster, action: &str) -> usize {
    audited(domain, action).values().sum()
}

#[test]
fn each_use_is_in_both_logs_and_the_team_can_cut_the_platform_off() {
    let team = start();
    let mut platform = start();
    add_section(&mut platform, "n1", &section("team", &team, &create_secret(&team)));
    run(&mut platform.command("hsm connect team", &[]));
    run(&mut platform.command("key create --alias ledger --hsm team", &[]));

    let before = count(&team, "GenerateMac");
    let ciphertext = pipe_at(&platform, "n1", "encrypt ledger", b"x").unwrap();
    let decrypt = || pipe_at(&platform, "n1", "decrypt", &ciphertext);
    for _ in 0..3 {
        assert_eq!(decrypt().unwrap(), b"x");
    }
    assert_eq!(count(&platform, "Decrypt"), 3);
    // On a slow machine, the minute's probe adds one.
    assert!((4..=5).contains(&(count(&team, "GenerateMac") - before)));

    run(&mut team.command("key disable half", &[]));
    assert_contains(&decrypt().unwrap_err(), &["team.default", "DisabledException"]);
    run(&mut team.command("key enable half", &[]));
    assert_eq!(decrypt().unwrap(), b"x");
}

#[test]
#[ignore = "long: two clusters, and three restarts"]
fn the_aws_api_serves_too_but_never_the_own_domain_and_a_circle_gets_a_warning() {
    let mut team = start();
    let mut platform = start();
    let of_team = create_secret(&team);
    let of_platform = create_secret(&platform);
    let sections = [
        aws_section("aws", &team, &of_team),
        aws_section("own", &platform, &of_platform),
        section("team", &team, &of_team),
    ];
    add_section(&mut platform, "n1", &sections.concat());
    run(&mut platform.command("hsm connect aws", &[]));
    run(&mut platform.command("key create --alias ledger --hsm aws", &[]));
    let ciphertext = pipe_at(&platform, "n1", "encrypt ledger", b"x").unwrap();
    assert_eq!(pipe_at(&platform, "n1", "decrypt", &ciphertext).unwrap(), b"x");
    let refused = json(&mut platform.command("hsm connect own", &[])).unwrap_err();
    assert_contains(&refused, &["is a key of this domain"]);

    run(&mut platform.command("hsm connect team", &[]));
    add_section(&mut team, "n1", &section("platform", &platform, &of_platform));
    run(&mut team.command("hsm connect platform", &[]));
    wait_for_problem(&team, "key-store-entangled");
}
