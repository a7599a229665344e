//! Background loops. Each loop compares the node with the replicated records or the clock, and
//! repairs the difference.
//!
//! Such a loop is a *reconciler*.

mod activity;
mod home_leader;
mod key_catalog;
mod key_stores;
mod keyring;
mod leader_health;
mod record_check;
mod reencrypt;
mod removal_check;
mod renewal;
mod scheduler;
mod share_check;
mod shares;
pub(crate) mod throttle_audit;

use std::sync::Arc;

use self::activity::{SAMPLE_INTERVAL, sample_activity};
use self::home_leader::keep_leader_at_home;
use self::key_catalog::keep_key_catalog;
use self::key_stores::watch_key_stores;
use self::keyring::{ObservedRecords, follow_records_or_wipe, reconcile_keyring};
use self::reencrypt::{Reencryption, RetiredKeyCleanup};
use self::renewal::start_renewal;
use self::scheduler::Scheduler;
use self::share_check::run_share_checks;
use self::shares::{reconcile_hsm, reconcile_shares};
use crate::admin::client_hold::{REPORT_INTERVAL, report_hold};
use crate::audit::archiver::start_archiver;
use crate::audit::index::upkeep::IndexUpkeep;
use crate::audit::shipping::start_shipping;
use crate::audit_history::HISTORY_REPORT_INTERVAL;
use crate::backup::journal::repository_check::check_repository;
use crate::backup::journal::restore::KeyRestore;
use crate::backup::journal::save::run_key_journal;
use crate::backup::journal::scrub::scrub_repository;
use crate::backup::later_history::HistoryWatch;
use crate::backup::schedule::run_backup_job;
use crate::disk_space::report::watch_disk;
use crate::erasure::rounds::Rounds;
use crate::erasure::sweeper::Sweeper;
use crate::hosted::HostedDomain;
use crate::issuers::supervisor::IssuerSupervisor;
use crate::links::leader::LinkSupervisor;
use crate::links::survey::KeySurveyor;
use crate::membership::own_record::{COMPARE_INTERVAL, compare_own_record};
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::standby::fence::start_fence;
use crate::standby::second_promotion::watch_former_members;
use crate::tasks::Tasks;
use crate::unseal::open::run_opener;

/// Starts all loops of a domain in the group `tasks`.
pub(crate) fn start_reconcilers(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    let both = || DomainHost::new(node, hosted);
    start_fence(node, hosted, tasks);
    // The seal must know the records before the first request of an operator.
    let mut observed = ObservedRecords::default();
    follow_records_or_wipe(hosted, &mut observed);
    // Without this loop, a removed node would keep its keys.
    tasks.require("keyring", reconcile_keyring(both(), observed, tasks.clone()));
    tasks.keep_running("opener", Arc::clone(hosted), run_opener);
    // Two loops, so a slow HSM delays no other member.
    tasks.keep_running("shares", both(), reconcile_shares);
    tasks.keep_running("hsm", both(), reconcile_hsm);
    tasks.keep_running("share check", both(), run_share_checks);
    tasks.run_job(both(), Reencryption::new);
    tasks.run_job(Arc::clone(hosted), RetiredKeyCleanup::new);
    tasks.run_job(both(), Scheduler);
    tasks.run_job(both(), Rounds::new);
    tasks.run_job(both(), Sweeper::new);
    tasks.every("activity", SAMPLE_INTERVAL, both(), sample_activity);
    tasks.every("record check", record_check::INTERVAL, both(), record_check::check_records);
    tasks.every("client hold", REPORT_INTERVAL, both(), report_hold);
    tasks.every("audit history", HISTORY_REPORT_INTERVAL, both(), |host| async move {
        host.hosted.report_history(&host.node.findings);
    });
    tasks.keep_running("disk space", both(), watch_disk);
    compare_own_record(node, hosted);
    tasks.every("member record", COMPARE_INTERVAL, both(), |host| async move {
        compare_own_record(&host.node, &host.hosted);
    });
    tasks.keep_running("home leader", both(), keep_leader_at_home);
    tasks.keep_running("former members", both(), watch_former_members);
    tasks.keep_running("backup", both(), run_backup_job);
    tasks.run_job(both(), HistoryWatch::new);
    tasks.keep_running("key journal", both(), run_key_journal);
    tasks.keep_running("journal repository", both(), check_repository);
    tasks.keep_running("journal scrub", both(), scrub_repository);
    if hosted.dir.recovered.as_ref().is_some_and(|it| !it.keys_sha256.is_empty()) {
        tasks.run_job(both(), KeyRestore);
    }
    tasks.run_job((both(), tasks.clone()), LinkSupervisor::new);
    tasks.run_job((both(), tasks.clone()), IssuerSupervisor::new);
    tasks.run_job(both(), KeySurveyor::new);
    tasks.keep_running("key catalog", both(), keep_key_catalog);
    tasks.keep_running("key stores", both(), watch_key_stores);
    tasks.run_job(Arc::clone(hosted), IndexUpkeep::new);
    start_renewal(node, hosted, tasks);
    start_shipping(node, hosted, tasks);
    start_archiver(node, hosted, tasks);
}
