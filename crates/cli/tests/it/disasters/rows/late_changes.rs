//! Changes after the backup, or after the last write that the surviving disk has.

use super::followed_issuer::stays_stopped;
use super::probes::*;
use super::remedies::{ALWAYS, CREATE_ACCESS_KEY, ENABLE_KEY, after_recovery};
use crate::disasters::row::{ENDS, Fate, Phase, Probe, Row, SURVIVES, probe, require};
use crate::disasters::signed_call::Listener;
use crate::disasters::site::{RENEWING, Site};

pub(super) fn rows() -> Vec<Row> {
    let [restore, recovery, promotion, ..] = undone("CreateAccessKey");
    let access_key = [restore, recovery, promotion, CREATE_ACCESS_KEY, SURVIVES];
    let rows = [
        Row::new("a new key, while the key journal is off", undone("CreateKey"), |site| {
            site.run("backup journal set off");
            let decrypted = decrypts(site);
            site.run("backup journal set follow");
            decrypted
        }),
        Row::new("a revocation", undone("RevokeCertificate"), stays_revoked),
        Row::new("the stop of following an issuer", undone("UnfollowIssuer"), stays_stopped),
        Row::new("a new access key", access_key, |site| signs(site, Listener::SigV4)),
        Row::new("an enrolment", undone("EnrolClient"), |site| {
            let name = new_token(site);
            succeeds_as(enrol(site, &name).unwrap(), USE)
        }),
        Row::new("a client that has renewed its certificate once", ALWAYS, |site| {
            site.attempt_as(RENEWING, "certificate renew").unwrap();
            succeeds_as(RENEWING.to_owned(), "access-key list")
        }),
        Row::new("a new stored key in the key journal", ALWAYS, |site| {
            let key = site.new_key();
            let id = new_stored_key(site, &key);
            site.wait_for_journal().unwrap();
            prints(&format!("stored-key describe {key} --name disk"), id)
        }),
        // Last, because the re-encryption under its new domain key would end the others' approvals.
        Row::new("a new key in the key journal", after_recovery(ENABLE_KEY), is_journaled),
    ];
    rows.map(|row| row.at(Phase::AfterCopy)).into()
}

/// The key is under a newer domain key than the copy has.
fn is_journaled(site: &mut Site) -> Probe {
    site.run("operator rotate-domain-key");
    let key = site.new_key();
    let file = site.new_name();
    site.write("plain", "hello");
    site.run(&format!("encrypt {key} --in plain --out {file}"));
    site.wait_for_journal().unwrap();
    probe(move |site| {
        site.attempt(&format!("key enable {key}"))?;
        let plaintext = site.attempt(&format!("decrypt --in {file}"))?;
        require(plaintext.contains("hello"), plaintext)
    })
}

/// A restore and a promotion list the change, with these `words`. A recovery has no later copy of
/// the audit log, and names only the time.
fn undone(words: &'static str) -> [Fate; 5] {
    let listed = ENDS.named(words, "is listed");
    let dated = ENDS.named("All changes committed after log entry", "check your own records");
    [listed, dated, listed, SURVIVES, SURVIVES]
}
