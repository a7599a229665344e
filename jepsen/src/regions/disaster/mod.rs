//! The day after a disaster: the home region is cut off with its name server, but stays alive.
//!
//! The operator follows the guides: promotes the standby, revokes the lost nodes, fails back, and at last restores the
//! newest backup. No command gets a second try. All rounds use the same domain and the same place for backups.

mod agent;
mod clients;
mod root_key;
mod steps;

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::steps::{Deployment, Variant};
use super::job::Job;
use crate::cluster::topology::HOME;

/// The number of rounds with all combinations of [`Variant`].
pub(super) const VARIANTS: u32 = 8;
/// From the end of the cut until both old nodes have wiped their keys.
const STOP_MAX: Duration = Duration::from_secs(30);

pub(super) fn run(job: &mut Job) -> Result<()> {
    job.columns = "round | name server after the cut | restarts | hold | promotion, ms | old group stops, ms | writes restored | calls during failback | failed | signatures of the root".to_owned();
    let mut deployment = Deployment::start(job).context("the start")?;
    for round in 0..job.count {
        let row = run_round(job, &mut deployment, round);
        job.rows.push(row.with_context(|| format!("round {}", round + 1))?);
    }
    Ok(())
}

fn run_round(job: &Job, deployment: &mut Deployment, round: u32) -> Result<(String, bool)> {
    // The first round has no complication, and the second round has all of them.
    let bits = round.wrapping_neg();
    let variant = Variant {
        name_server_returns: bits & 1 == 0,
        restarts: bits & 2 != 0,
        holds_clients: bits & 4 != 0,
    };
    let disabled = format!("alias/orders-{round}");
    let abandoned = format!("alias/abandoned-{round}");

    deployment.prepare(&disabled).context("before the loss")?;
    let promotion = deployment.lose_home(variant).context("the promotion")?;
    let backup = deployment.secure(&disabled, variant).context("after the promotion")?;
    let lost_key =
        deployment.use_old_group(&disabled, &abandoned, &backup).context("the old group")?;
    let stop = deployment.heal(&disabled, variant).context("the end of the cut")?;
    let calls = deployment.fail_back(&lost_key).context("the failback")?;
    let errors: Vec<_> = calls.iter().filter_map(|call| call.result.as_ref().err()).collect();
    errors.first().inspect(|error| job.note(&format!("during the failback: {error}")));
    deployment.restore(&backup, variant).context("the restore")?;
    deployment.check_state(&backup, &disabled, &lost_key).context("after the restore")?;

    let cluster = &deployment.cluster;
    let revoked: Vec<_> = cluster.nodes_in(HOME).map(|it| cluster.nodes[it].name.clone()).collect();
    let signed = std::mem::take(&mut deployment.root_key.signed);
    ensure!(signed == revoked, "the root key has signed for {signed:?}");
    let number = round + 1;
    job.note(&format!("round {number} is over"));
    let yes_no = |is_set| if is_set { "yes" } else { "no" };
    let cells = format!(
        "{number} | {} | {} | {} | {} | {} | {} | {} | {} | {}",
        if variant.name_server_returns { "back" } else { "silent" },
        yes_no(variant.restarts),
        yes_no(variant.holds_clients),
        promotion.as_millis(),
        stop.as_millis(),
        backup.writes.len(),
        calls.len(),
        errors.len(),
        signed.len(),
    );
    Ok((cells, errors.is_empty() && job.accepts(stop, STOP_MAX)))
}
