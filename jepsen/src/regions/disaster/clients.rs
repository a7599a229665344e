//! Applications that use the command line, and renew their own certificates.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::cluster::topology::HOME;
use crate::measure::probe::KEY;
use crate::regions::job::AWAY;
use crate::system::output;

/// Renews before and after each backup.
pub(super) const APP: Application = Application { name: "app", region: AWAY };
/// Renews for the first time after a backup, so its previous certificate is from the root.
pub(super) const SHOP: Application = Application { name: "shop", region: AWAY };
/// Sits in the lost region, and renews at the old group.
pub(super) const BRANCH: Application = Application { name: "branch", region: HOME };
pub(super) const APPLICATIONS: [Application; 3] = [APP, SHOP, BRANCH];

pub(super) const INVOICE: &str = "an invoice from before the disaster";

#[derive(Clone, Copy)]
pub(super) struct Application {
    pub(super) name: &'static str,
    region: usize,
}

/// Creates the applications, and the ciphertext that they must be able to decrypt at all times.
pub(super) fn create_applications(cluster: &Cluster) -> Result<()> {
    APPLICATIONS.iter().try_for_each(|it| create_principal(cluster, it.name))?;
    std::fs::write(cluster.dir().join("invoice"), INVOICE)?;
    output(&mut APP.command(cluster, &format!("encrypt {KEY} --in invoice --out invoice.enc")))
        .map(drop)
}

/// Creates a user of keys, with a certificate of the root.
pub(super) fn create_principal(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.tls(name)?;
    output(&mut cluster.command(&format!("principal create {name} --role key-user"))).map(drop)
}

/// Renews the files of the principal `name`, on a machine in `region`.
pub(super) fn renew(cluster: &Cluster, name: &str, region: usize) -> Result<()> {
    let before = serial(cluster, name)?;
    output(&mut command_of(cluster, name, region, "certificate renew"))?;
    ensure!(serial(cluster, name)? != before, "the renewal has left {name} its certificate");
    Ok(())
}

/// The serial of the certificate in the files of a principal or a node.
pub(super) fn serial(cluster: &Cluster, name: &str) -> Result<String> {
    let pem = std::fs::read_to_string(cluster.dir().join(format!("{name}.pem")))?;
    let leaf = conclave_pki::inspect(&pem)?.into_iter().next().context("no certificate")?;
    Ok(leaf.serial)
}

/// The entry of the domain's inventory for a certificate.
pub(super) fn find_certificate(cluster: &Cluster, serial: &str) -> Result<Option<Value>> {
    let listed = output(&mut cluster.command_in(AWAY, "--output json certificate list --all"))?;
    let listed: Value = serde_json::from_str(&listed)?;
    let certificates = listed["certificates"].as_array().context("certificates")?;
    Ok(certificates.iter().find(|it| it["serial"] == serial).cloned())
}

/// Checks that the files of `name` have a valid certificate that the domain has issued and recorded.
pub(super) fn check_renewed(cluster: &Cluster, name: &str) -> Result<()> {
    let serial = serial(cluster, name)?;
    let entry = find_certificate(cluster, &serial)?;
    ensure!(
        entry.as_ref().is_some_and(|it| it["state"] == "valid" && it["issued_by_domain"] == true),
        "{name} has not renewed again: the inventory has {entry:?} for its certificate {serial}"
    );
    Ok(())
}

impl Application {
    fn command(self, cluster: &Cluster, words: &str) -> Command {
        command_of(cluster, self.name, self.region, words)
    }

    /// Prints [`INVOICE`].
    pub(super) fn decrypt(self, cluster: &Cluster) -> Command {
        self.command(cluster, "decrypt --in invoice.enc")
    }

    /// Checks that an application with an unrecorded certificate needs only its usual commands, and no second try.
    pub(super) fn check_recovers(self, cluster: &Cluster) -> Result<()> {
        ensure!(output(&mut self.decrypt(cluster))? == INVOICE, "{} got another text", self.name);
        // The timer of the guide.
        output(&mut self.command(cluster, "certificate renew --if-due"))?;
        check_renewed(cluster, self.name)
    }
}

fn command_of(cluster: &Cluster, name: &str, region: usize, words: &str) -> Command {
    let files = format!("--client-cert {name}.pem --client-key {name}.key");
    cluster.command_in(region, &format!("{words} {files}"))
}
