//! After a promotion, the old majority must acknowledge nothing.
//!
//! Two controls show that the check can fail: the old majority serves a new client until its restart, and without the goal
//! `standby` also after its restart.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use conclave_client::Client;

use super::job::{AWAY, FAR, Job};
use super::load::{Call, Load};
use super::standby::{lose_home, promote};
use crate::cluster::topology::{HOME, Placement, Topology};
use crate::cluster::{ADMIN, Cluster, pinned};
use crate::fault::region;
use crate::measure::probe::encrypt_request;
use crate::system::{block_on, retry};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Clients that call each old node directly.
struct Watch {
    load: Load,
    began: Instant,
}

pub(super) fn run(job: &mut Job) -> Result<()> {
    job.columns =
        "goal | the old majority | client | seconds | calls | acknowledged | expected".to_owned();
    let period = Duration::from_secs(job.count.into());
    let mut cluster = job.start(Topology::TWO_ONE.placement(), FAR)?;
    let (home, standby) = (cluster.nodes_in(HOME), cluster.nodes_in(AWAY).start);
    region::cut(&mut cluster, HOME)?;
    // The operator is wrong: the home region is cut off, but alive.
    promote(&mut cluster, standby, home)?;

    const ALIVE: &str = "standby | is cut off, but was never stopped";
    let control = Watch::by_new_client(job, &cluster)?;
    control.load.wait_for_service(|_| true)?;
    control.expect_service(job, &format!("{ALIVE} | new"));
    let informed = cluster.client(ADMIN)?;
    block_on(pinned(&informed, standby).encrypt(encrypt_request()))?;
    let watch = Watch::start(job, &cluster, &informed);
    sleep(period);
    watch.expect_refusals(job, &format!("{ALIVE} | has seen the promoted node"))?;

    // Without a route, the fate of the standby makes no difference to the old majority, so the control needs no recovery.
    let mut unfenced = job.start(Placement { goal: "zone", topology: Topology::TWO_ONE }, FAR)?;
    lose_home(&mut unfenced)?;
    region::kill(&mut cluster, HOME)?;
    let watch = restart_home(job, &mut cluster)?;
    let control = restart_home(job, &mut unfenced)?;
    control.load.wait_for_service(|_| true).context("the control without the goal")?;
    control.expect_service(job, "zone | restarts without a route | new");
    drop(unfenced);
    // A refusal for another reason would prove nothing about the fence.
    retry(|| check_fenced(&cluster))?;
    sleep(period);
    watch.expect_refusals(job, "standby | restarts without a route | new")?;

    region::kill(&mut cluster, HOME)?;
    cluster.network.heal()?;
    let watch = restart_home(job, &mut cluster)?;
    sleep(period);
    watch.expect_refusals(job, "standby | restarts with a route | new")?;
    let promoted = cluster.client_of(ADMIN, [standby])?;
    block_on(promoted.encrypt(encrypt_request())).context("the promoted node at the end")?;
    Ok(())
}

/// Starts the nodes at home from their old disks. The watch begins first, so that no early answer goes unnoticed.
fn restart_home(job: &Job, cluster: &mut Cluster) -> Result<Watch> {
    let watch = Watch::by_new_client(job, cluster)?;
    let home = cluster.nodes_in(HOME);
    cluster.nodes[home.clone()].iter_mut().try_for_each(|node| node.start())?;
    for node in &cluster.nodes[home] {
        retry(|| node.get("/healthz"))?;
    }
    Ok(watch)
}

fn check_fenced(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes_in(HOME) {
        let status = cluster.status(node, true)?.nodes.pop().context("no status")?;
        let is_fenced = status.detail.starts_with("fenced");
        ensure!(is_fenced, "{} is {} ({})", status.id, status.state, status.detail);
    }
    Ok(())
}

impl Watch {
    /// The client sits at home, and knows nothing of a promotion.
    fn by_new_client(job: &Job, cluster: &Cluster) -> Result<Self> {
        let _at_home = cluster.network.enter(HOME);
        Ok(Self::start(job, cluster, &cluster.client(ADMIN)?))
    }

    fn start(job: &Job, cluster: &Cluster, client: &Client) -> Self {
        let client = client.with_timeout(CALL_TIMEOUT);
        let clients = cluster.nodes_in(HOME).map(|node| pinned(&client, node)).collect();
        Self { began: Instant::now(), load: Load::start_with(job, clients) }
    }

    fn expect_service(self, job: &mut Job, situation: &str) {
        let (cells, _, acknowledged) = self.finish();
        job.rows.push((format!("{situation} | {cells} | some"), acknowledged > 0));
    }

    fn expect_refusals(self, job: &mut Job, situation: &str) -> Result<()> {
        let (cells, calls, acknowledged) = self.finish();
        if let Err(error) = &calls.last().context("no call was made")?.result {
            job.note(&format!("{situation}: {error}"));
        }
        job.rows.push((format!("{situation} | {cells} | none"), acknowledged == 0));
        Ok(())
    }

    /// The cells of the watch, its calls, and the number of successes.
    fn finish(self) -> (String, Vec<Call>, usize) {
        let calls = self.load.stop();
        let acknowledged = calls.iter().filter(|call| call.result.is_ok()).count();
        let seconds = self.began.elapsed().as_secs();
        (format!("{seconds} | {} | {acknowledged}", calls.len()), calls, acknowledged)
    }
}
