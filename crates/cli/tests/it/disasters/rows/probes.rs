//! Preparations and probes that several rows share.

use conclave_input::time::unix_time;
use serde_json::{Value, json};

use crate::disasters::row::{Probe, probe, require};
use crate::disasters::signed_call::Listener;
use crate::disasters::site::{Site, attempt_at, eventually};
use crate::harness::Cluster;
use crate::harness::faults::issuer::IssuerKey;
use crate::harness::files::read_tree;

/// A request that every key user may send.
pub(super) const USE: &str = "random --bytes 8";

pub(super) fn unix_secs() -> u64 {
    unix_time().as_secs()
}

/// The command succeeds.
pub(super) fn succeeds(line: String) -> Probe {
    probe(move |site| site.attempt(&line).map(drop))
}

/// The command succeeds for this client.
pub(super) fn succeeds_as(client: String, line: &str) -> Probe {
    let line = line.to_owned();
    probe(move |site| site.attempt_as(&client, &line).map(drop))
}

/// The command fails for this client, and the error names `cause`.
pub(super) fn is_refused(client: String, line: &str, cause: &'static str) -> Probe {
    let line = line.to_owned();
    probe(move |site| match site.attempt_as(&client, &line) {
        Ok(_) => Err("the request succeeds".to_owned()),
        Err(error) => require(error.contains(cause), error),
    })
}

/// The command prints `words`.
pub(super) fn prints(line: &str, words: String) -> Probe {
    let line = line.to_owned();
    probe(move |site| {
        let output = site.attempt(&line)?;
        require(output.contains(&words), output)
    })
}

/// The field of the status at the JSON `pointer` has its present value.
pub(super) fn keeps_status(site: &Site, pointer: &'static str) -> Probe {
    let before = site.status().pointer(pointer).unwrap().clone();
    assert!(!before.is_null(), "{pointer}");
    probe(move |site| {
        let after = site.status().pointer(pointer).cloned().unwrap_or_default();
        require(after == before, format!("{before} has become {after}"))
    })
}

/// A ciphertext of a new key decrypts.
pub(super) fn decrypts(site: &mut Site) -> Probe {
    let file = site.new_name();
    site.write("plain", "hello");
    site.run(&format!("encrypt {} --in plain --out {file}", site.new_key()));
    prints(&format!("decrypt --in {file}"), "hello".to_owned())
}

/// A new revocation is in force.
pub(super) fn stays_revoked(site: &mut Site) -> Probe {
    let name = site.new_name();
    site.run(&format!("pki issue client key-user --dir pki --days 1 --out pki/{name}"));
    site.run(&format!("certificate revoke --file pki/{name}/key-user.pem"));
    is_refused(format!("{name}/key-user"), USE, "revoked")
}

/// A new access key signs a request.
pub(super) fn signs(site: &mut Site, listener: Listener) -> Probe {
    let flag = match listener {
        Listener::SigV4 => "",
        Listener::Xks => "--xks",
    };
    let owner = site.new_client();
    let key = site.attempt_as(&owner, &format!("access-key create {flag} --output json")).unwrap();
    let key: Value = serde_json::from_str(&key).unwrap();
    probe(move |site| listener.call(site, &key))
}

/// Collects the approvals for a token of a new name. Returns the name, and the command for `dev`.
pub(super) fn approve_token(site: &mut Site) -> (String, String) {
    let name = site.new_name();
    let line = format!("certificate token {name} --role key-user");
    let id = site.ask("dev", &line);
    site.approve("auditor", &id);
    site.approve("key-administrator", &id);
    (name, line)
}

/// Creates a token. Returns the name of its client.
pub(super) fn new_token(site: &mut Site) -> String {
    let (name, line) = approve_token(site);
    site.run(&line);
    name
}

/// Returns the client for [`Site::attempt_as`].
pub(super) fn enrol(site: &Site, name: &str) -> Result<String, String> {
    let endpoints = &site.cluster.env()["CONCLAVE_ENDPOINTS"];
    let flags = format!("--in {name}.token --dir pki/{name} --endpoints {endpoints}");
    site.attempt(&format!("certificate enrol {flags}"))?;
    Ok(format!("{name}/client"))
}

/// Registers a new issuer and a role of the same name that trusts it. Returns the name, which is
/// also that of the file with a token of the issuer.
pub(super) fn new_workload(site: &mut Site) -> String {
    let name = site.new_name();
    write_key_and_token(site, &name, "k");
    let terms = format!("--url https://{name}.test --audience kms");
    site.run_with_shares(&format!("issuer add {name} {terms} --keys {name}.jwks"));
    trust_workload(site, &name);
    name
}

/// Creates the role `name`, which trusts the tokens of the issuer `name`.
pub(super) fn trust_workload(site: &Site, name: &str) {
    create_role(site, name);
    site.run_with_shares(&format!("role trust {name} --issuer {name} --subject pod"));
}

/// Gives the issuer `name` a new key. Writes its key set to `NAME.jwks`, and a token to `NAME`.
pub(super) fn write_key_and_token(site: &Site, name: &str, kid: &str) {
    let key = IssuerKey::generate(&format!("https://{name}.test"), kid);
    site.write(&format!("{name}.jwks"), key.key_set);
    site.write(name, key.token);
}

/// The command that writes the file `WORKLOAD.session`.
pub(super) fn login(site: &Site, workload: &str) -> String {
    let endpoint = Listener::SigV4.address(site);
    format!(
        "login --role {workload} --token-file {workload} --out {workload}.session --endpoints https://{endpoint}"
    )
}

/// Creates a role that allows [`USE`].
pub(super) fn create_role(site: &Site, name: &str) {
    let statement = json!({ "Effect": "Allow", "Action": "kms:GenerateRandom", "Resource": "*" });
    site.write("role.json", json!({ "Version": "2012-10-17", "Statement": statement }).to_string());
    site.run(&format!("role create {name} --policy role.json"));
}

/// Creates a stored key with the name `disk` under `key`, and returns its id.
pub(super) fn new_stored_key(site: &mut Site, key: &str) -> String {
    let name = site.new_client();
    let statement = json!({ "Effect": "Allow", "Action": "kms:CreateStoredKey", "Resource": "*" });
    site.write("role.json", json!({ "Version": "2012-10-17", "Statement": statement }).to_string());
    site.run(&format!("role create {name} --policy role.json"));
    site.run(&format!("principal set-roles {name} --role {name} --role key-user"));
    let created = site.attempt_as(&name, &format!("stored-key create {key} --name disk"));
    created.unwrap().split_whitespace().last().unwrap().to_owned()
}

/// Creates a key in `from`, and replicates it to the domain `to`. Returns the key's id.
pub(super) fn replicate(from: &Cluster, to: &str) -> Result<String, String> {
    let key = attempt_at(from, "key create --multi-region --output json")?;
    let key: Value = serde_json::from_str(&key).unwrap();
    let id = key["key_id"].as_str().unwrap();
    let replica = attempt_at(from, &format!("key replicate {id} --to {to} --output json"))?;
    require(replica.contains("Enabled"), replica)?;
    Ok(id.to_owned())
}

/// Sends a request under a new request id, and returns the id.
pub(super) fn leave_audit_entry(site: &mut Site) -> String {
    let id = site.new_name();
    site.run(&format!("{USE} --request-id {id}"));
    id
}

/// Waits until a new audit entry is shipped. Returns all shipped events.
pub(super) fn ship_audit_entry(site: &mut Site) -> Result<String, String> {
    let id = leave_audit_entry(site);
    eventually(|| {
        let files = read_tree(&site.storage("events")).into_values();
        let events = String::from_utf8_lossy(&files.collect::<Vec<_>>().concat()).into_owned();
        require(events.contains(&id), "the entry is not shipped")?;
        Ok(events)
    })
}

/// A key whose deletion is due in seven days gets destroyed.
pub(super) fn gets_destroyed(site: &mut Site) -> Probe {
    let key = site.new_key();
    site.run(&format!("key schedule-deletion {key} --days 7"));
    probe(move |site| eventually(|| site.attempt(&format!("key tombstone {key}")).map(drop)))
}

/// A new account is suspended, so its operator can do nothing.
pub(super) fn stays_suspended(site: &mut Site) -> Probe {
    let name = site.new_name();
    site.run(&format!("account create {name} --operator {name}.ada --operator {name}.ben"));
    site.run(&format!("pki issue client {name}.ada --dir pki --days 1"));
    site.run(&format!("account suspend {name} --yes"));
    probe(move |site| {
        let outcome = site.attempt_as(&format!("{name}.ada"), "access settings");
        require(
            outcome.as_ref().is_err_and(|it| it.contains("is suspended")),
            format!("{outcome:?}"),
        )
    })
}
