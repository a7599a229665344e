//! The columns of the table, with the commands of their guides. The node `n3` outlives each disaster.

use std::fs;

use super::row::require;
use super::site::{Site, eventually};
use crate::harness::key_store::DevStore;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Disaster {
    Restore,
    Recovery,
    Promotion,
    StolenNode,
    NewShares,
}

impl Disaster {
    pub(super) const ALL: [Self; 5] =
        [Self::Restore, Self::Recovery, Self::Promotion, Self::StolenNode, Self::NewShares];

    pub(super) fn heading(self) -> &'static str {
        match self {
            Self::Restore => "[restore](../guides/restore.md)",
            Self::Recovery => "[recovery](../guides/recover.md)",
            Self::Promotion => "[promotion](../guides/lose-a-region.md)",
            Self::StolenNode => "[stolen node](../guides/stolen-node.md)",
            Self::NewShares => "[new operator shares](../guides/rekeying.md)",
        }
    }

    /// Makes the backup or stops the standby, so that the copy lacks all later changes.
    pub(super) fn take_copy(self, site: &mut Site) {
        match self {
            Self::Restore => {
                let create = format!("backup create --to {}", site.storage("backups").display());
                site.backup = site.json(&create)["id"].as_str().unwrap().to_owned();
            }
            Self::Recovery | Self::Promotion => {
                // A node answers a listing only after it has applied all earlier changes.
                site.cluster.set_endpoints(&["n3"]);
                site.run("alias list");
                site.cluster.kill("n3");
                site.cluster.set_endpoints(&["n1", "n2"]);
            }
            Self::StolenNode | Self::NewShares => {}
        }
    }

    /// Runs the disaster, up to the point at which the domain serves again.
    pub(super) fn strike(self, site: &mut Site) {
        site.last_index = site.node_status("n1")["applied_index"].as_u64().unwrap();
        match self {
            Self::Restore => restore(site),
            Self::Recovery => recover(site, ""),
            Self::Promotion => promote(site),
            Self::StolenNode => {
                site.cluster.kill("n2");
                site.cluster.set_endpoints(&["n3", "n1"]);
                replace_shares(site, "node remove n2 --compromised");
                // The removal may have revoked its certificate.
                site.run("pki issue node n2 --host 127.0.0.1 --region a --days 10 --dir pki --out new-n2");
                for suffix in ["pem", "key"] {
                    let new = site.path(&format!("new-n2/n2.{suffix}"));
                    fs::rename(new, site.path(&format!("n2/node.{suffix}"))).unwrap();
                }
            }
            Self::NewShares => {
                replace_shares(site, "operator deal");
                wait_for_reencryption(site);
            }
        }
    }
}

pub(super) fn recover(site: &mut Site, flags: &str) {
    lose_home_region(site);
    let disk = site.take_disk("n3");
    let begin = format!("recover begin --data-dir {disk} --config n3/conclave.toml --yes {flags}");
    site.follow_guide(&begin);
    finish(site);
}

fn restore(site: &mut Site) {
    site.run("audit export --out history.jsonl");
    lose_home_region(site);
    site.cluster.kill("n3");
    site.take_disk("n3");
    let store = DevStore::of(&site.cluster);
    if store.exists() {
        store.replace_with_clone(&mut site.cluster, "n3");
    }
    let backup = format!("{} --backup {}", site.storage("backups").display(), site.backup);
    site.follow_guide(&format!(
        "backup restore {backup} --history history.jsonl --config n3/conclave.toml --yes"
    ));
    finish(site);
}

fn promote(site: &mut Site) {
    lose_home_region(site);
    site.follow_guide("standby promote --config n3/conclave.toml --switched-off n1,n2");
    finish(site);
    site.follow_guide("standby lost-changes --data-dir n1/data");
}

fn lose_home_region(site: &mut Site) {
    site.cluster.kill("n1");
    site.cluster.kill("n2");
}

fn finish(site: &mut Site) {
    site.cluster.restart("n3");
    site.cluster.set_endpoints(&["n3"]);
    // A node that has only just started does not know its records yet.
    eventually(|| require(site.status()["initialized"] == true, "no records")).unwrap();
    site.follow_guide("recover finish");
}

fn replace_shares(site: &mut Site, command: &str) {
    site.follow_guide(&format!("{command} --shares-out new-shares"));
    let shares = site.path("new-shares");
    let id = fs::read_to_string(shares.join("domain-id")).unwrap();
    site.cluster.use_operator_shares((shares, id.trim().to_owned()));
    let audit_key = site.status()["audit_verifier_key"].as_str().unwrap().to_owned();
    site.cluster.extend_env([("CONCLAVE_AUDIT_KEY".to_owned(), audit_key)]);
}

/// The re-encryption of a policy ends its approvals, so no probe may overtake it.
fn wait_for_reencryption(site: &Site) {
    eventually(|| {
        let status = site.status();
        let is_done =
            status["records_to_reencrypt"] == 0 || status["older_domain_keys"][0].is_null();
        require(is_done, status)
    })
    .unwrap();
}
