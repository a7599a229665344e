//! The rows' issuer whose keys the leader follows, with a web server for its key set.

use std::fs;

use super::probes::{login, trust_workload, write_key_and_token};
use crate::disasters::row::{Probe, probe, require};
use crate::disasters::site::{Site, eventually};
use crate::harness::faults::issuer::KeyServer;

/// A token under a key that the issuer makes after the disaster logs in.
pub(super) fn follows_new_key(site: &mut Site) -> Probe {
    let name = follow_issuer(site);
    trust_workload(site, &name);
    probe(move |site| {
        write_key_and_token(site, &name, "after");
        eventually(|| site.attempt(&login(site, &name)).map(drop))
    })
}

/// A following that an operator has stopped is not running again.
pub(super) fn stays_stopped(site: &mut Site) -> Probe {
    let name = follow_issuer(site);
    site.run(&format!("issuer unfollow {name}"));
    probe(move |site| {
        let listed = site.attempt("issuer list")?;
        require(listed.contains(&format!("{name} no longer follows")), listed)
    })
}

/// Registers a new issuer, and returns its name. The server runs until the test ends.
fn follow_issuer(site: &mut Site) -> String {
    let name = site.new_name();
    write_key_and_token(site, &name, "before");
    let key_set = site.path(&format!("{name}.jwks"));
    // With a byte order mark, as a file from Windows has.
    let server = KeyServer::start(move || {
        Some((200, format!("\u{feff}{}", fs::read_to_string(&key_set).ok()?)))
    });
    site.write("issuer-ca.pem", &server.ca_pem);
    let source = format!("--keys-url {} --keys-ca issuer-ca.pem", server.url);
    site.run_with_shares(&format!(
        "issuer add {name} --url https://{name}.test --audience kms {source}"
    ));
    name
}
