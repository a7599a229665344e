//! Changes after the backup, or after the last write that the surviving disk has.

use super::followed_issuer::stays_stopped;
use super::probes::*;
use super::remedies::{ALWAYS, CREATE_ACCESS_KEY, after_theft};
use crate::disasters::row::{ENDS, Fate, Phase, Probe, Row, SURVIVES};
use crate::disasters::signed_call::Listener;
use crate::disasters::site::{RENEWING, Site};

pub(super) fn rows() -> Vec<Row> {
    let [restore, recovery, promotion, ..] = undone("CreateAccessKey");
    let access_key = [restore, recovery, promotion, CREATE_ACCESS_KEY, SURVIVES];
    let rows = [
        Row::new("a revocation", ALWAYS, stays_revoked),
        Row::new("the stop of following an issuer", ALWAYS, stays_stopped),
        Row::new("a new access key", after_theft(CREATE_ACCESS_KEY), |site| {
            signs(site, Listener::SigV4)
        }),
        Row::new("an enrolment", ALWAYS, enrols),
        Row::new("a new stored key", ALWAYS, |site| {
            let key = site.new_key();
            let id = new_stored_key(site, &key);
            prints(&format!("stored-key describe {key} --name disk"), id)
        }),
        Row::new("a new key", ALWAYS, decrypts),
        Row::new("without the key journal: a new key", undone("CreateKey"), |site| {
            site.wait_for_journal().unwrap();
            site.run("backup journal set off");
            decrypts(site)
        }),
        Row::new("without it: a revocation", undone("RevokeCertificate"), stays_revoked),
        Row::new("without it: a new access key", access_key, |site| signs(site, Listener::SigV4)),
        Row::new("without it: an enrolment", undone("EnrolClient"), enrols),
        Row::new("without it: a client that has renewed its certificate once", ALWAYS, |site| {
            site.attempt_as(RENEWING, "certificate renew").unwrap();
            succeeds_as(RENEWING.to_owned(), "access-key list")
        }),
    ];
    rows.map(|row| row.at(Phase::AfterCopy)).into()
}

fn enrols(site: &mut Site) -> Probe {
    let name = new_token(site);
    succeeds_as(enrol(site, &name).unwrap(), USE)
}

/// A restore and a promotion list the change, with these `words`. A recovery has no later copy of
/// the audit log, and names only the time.
fn undone(words: &'static str) -> [Fate; 5] {
    let listed = ENDS.named(words, "is listed");
    let dated = ENDS.named("All changes committed after log entry", "check your own records");
    [listed, dated, listed, SURVIVES, SURVIVES]
}
