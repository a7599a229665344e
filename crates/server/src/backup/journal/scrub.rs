//! The leader's loop that heals the repository. It keeps rereading what a restore needs for the
//! keys. After a find, it asks the backup job for a new backup, and reports the damage until a
//! later pass succeeds. A new leader begins with a pass, so no damage is forgotten.

use std::time::{Duration, Instant};

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_backup::{Damage, ObjectName, Scrubbed};
use conclave_history::JournalTerms;
use conclave_kms::journal::read_confirmed_object;
use conclave_proto::record::{Backups, ChainDamage, LogRange};
use conclave_store::{ReadError, View, Write, public};
use prost::Message;
use tokio::time::sleep;
use tracing::{debug, error};

use crate::backup::access::{AccessError, RepositoryAccess};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause between two passes.
const PAUSE_MIN: Duration = Duration::from_secs(30);
/// A longer pause keeps the average load at this rate, or at one object per second.
const BYTES_PER_SECOND: u64 = 16 << 10;
const PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);
/// So many passes in a row take ten minutes.
const FAILURES_MAX: u32 = 20;

const JOB: &str = "repository scrub";

pub(crate) async fn scrub_repository(DomainHost { node, hosted }: DomainHost) {
    let Some(schedule) = &node.config.backup else { return };
    let access = RepositoryAccess::new(&hosted, &schedule.to);
    let has = |kind| !node.findings.subjects(kind).is_empty();
    let mut next_pass = Instant::now();
    let mut is_healing = false;
    let mut was_suspect = false;
    let mut failures = 0;
    // The pause after a failed pass. It grows, because each find costs a backup.
    let mut retry_after = PAUSE_MIN;
    loop {
        sleep(POLL_INTERVAL).await;
        // An unreadable record has its own finding.
        let Ok(base) = read_base_index(&hosted) else { continue };
        let Some(base) = base else {
            node.findings.clear(FindingKind::JournalDamaged, "");
            node.findings.clear(FindingKind::JobFailing, JOB);
            next_pass = Instant::now();
            continue;
        };
        // Each node's quick check sees a missing file before the next pass would.
        let is_suspect = has(FindingKind::JournalRepositoryDiffers);
        let is_newly_suspect = is_suspect && !was_suspect;
        was_suspect = is_suspect;
        let is_healed = is_healing && !hosted.journal.precedes_damage(base);
        if Instant::now() < next_pass && !is_healed && !is_newly_suspect {
            continue;
        }
        is_healing &= !is_healed;
        let scrubbed = scrub_twice(&hosted, &access).await;
        // A store that fails on one file for ever must not look like a busy one.
        failures = if scrubbed.is_ok() { 0 } else { failures + 1 };
        let failing = (failures >= FAILURES_MAX).then(|| format!("cannot read {}", schedule.to));
        node.findings.set(FindingKind::JobFailing, JOB, failing);
        let pause = match scrubbed {
            Ok(Ok(read)) => {
                node.findings.clear(FindingKind::JournalDamaged, "");
                retry_after = PAUSE_MIN;
                pause_after(read)
            }
            Ok(Err(damage)) => {
                if !has(FindingKind::JournalDamaged) {
                    error!(location = %schedule.to, ?damage, "the backup repository is damaged; check the storage");
                }
                let detail = format!("in {}, {damage}", schedule.to);
                node.findings.raise(FindingKind::JournalDamaged, "", detail);
                if is_healed {
                    // The new backup has not helped.
                    retry_after = (retry_after * 2).min(PAUSE_MAX);
                } else if !is_healing {
                    hosted.journal.note_damage(hosted.replica.view().applied().0);
                    is_healing = true;
                }
                // Each new chain needs a backup, so a store that spoils them all must not get one after another.
                if is_healing && let Err(error) = break_chain(&hosted, &access).await {
                    error!(%error, "cannot record the damage of the backup repository");
                }
                retry_after
            }
            Err(error) => {
                // The other loops report a repository that is down.
                debug!(%error, "cannot scrub the backup repository");
                access.close();
                PAUSE_MIN
            }
        };
        next_pass = Instant::now() + pause;
    }
}

/// The log index of the newest recorded backup. `None` unless this node leads, and the journal is
/// on and has a backup to extend.
fn read_base_index(hosted: &HostedDomain) -> Result<Option<u64>, ReadError> {
    if !is_open_leader(hosted) {
        return Ok(None);
    }
    let view = hosted.replica.view();
    match JournalTerms::read(&view)? {
        Some(terms) if terms.is_recorded(&view)? => {
            Ok(terms.scheduled_backups(&view)?.iter().map(|backup| backup.log_index).max())
        }
        _ => Ok(None),
    }
}

/// A retention during a pass looks like damage, so only a repeated find counts.
async fn scrub_twice(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<Result<Scrubbed, Damage>, AccessError> {
    match scrub(hosted, access).await? {
        Ok(read) => Ok(Ok(read)),
        Err(_) => scrub(hosted, access).await,
    }
}

async fn scrub(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<Result<Scrubbed, Damage>, AccessError> {
    let repository = access.open_adopted().await?;
    let confirmed = read_confirmed_object(&hosted.replica.view())?;
    let confirmed = confirmed.and_then(|object| ObjectName::parse(&object.name));
    let base_index = read_base_index(hosted)?.unwrap_or_default();
    let is_own = |log_index| log_index >= base_index && hosted.is_in_own_history(log_index);
    Ok(repository.scrub(hosted.known_id(), is_own, confirmed).await?)
}

/// Records how far a restore still gets. No leader confirms a further change before a new backup.
async fn break_chain(
    hosted: &HostedDomain,
    access: &RepositoryAccess<'_>,
) -> Result<(), AccessError> {
    let log_index = hosted.journal.damaged_index();
    let first = hosted.roster()?.last_recovery().log_index;
    let history = LogRange { first, last: hosted.replica.view().applied().0 };
    let repository = access.open_adopted().await?;
    let until_ms = repository.find_restorable_ms(hosted.known_id(), history).await?;
    let damage = ChainDamage { log_index, restorable_until_ms: until_ms.unwrap_or(0) };
    let parameters = vec![
        Step::Check.to_parameter(),
        ("restorableUntilMs", damage.restorable_until_ms.to_string()),
    ];
    let refused = "the backup repository is damaged".to_owned();
    let event = SystemEvent {
        action: AuditAction::CreateBackup.name(),
        parameters,
        refused,
        ..SystemEvent::default()
    };
    let id = public::JOURNAL_OBJECT.id;
    loop {
        let guard = hosted.replica.view().guard(&id);
        let mut confirmed = read_confirmed_object(&hosted.replica.view())?.unwrap_or_default();
        match &mut confirmed.chain {
            Some(chain) if chain.damage != Some(damage) && chain.first_index <= log_index => {
                chain.damage = Some(damage)
            }
            _ => return Ok(()),
        }
        let record = Backups { journal_object: Some(confirmed), ..Backups::default() };
        let writes = [Write::put(id, record.encode_to_vec())];
        match commit_event_without_retry(hosted, &event, &writes, [(id, guard)].into()).await {
            // A confirmation came first.
            Err(_) if hosted.replica.view().guard(&id) != guard => {}
            committed => return Ok(committed.map(drop)?),
        }
    }
}

fn pause_after(Scrubbed { snapshot_bytes, objects }: Scrubbed) -> Duration {
    Duration::from_secs(snapshot_bytes / BYTES_PER_SECOND + objects).clamp(PAUSE_MIN, PAUSE_MAX)
}
