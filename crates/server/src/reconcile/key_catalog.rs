//! Keeps the catalog of keys up to date, so that the first search after a start or after many
//! changes is as fast as any other. A use of a key writes no record, and so causes no work here.

use std::time::{Duration, Instant};

use conclave_kms::refresh_catalog;
use tokio::time::sleep;

use crate::execute::decide::look_up;
use crate::node::domain_host::DomainHost;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The limit on the pause, and so on the changes that a search has to catch up with.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The pause after a pass, in multiples of its work.
const PAUSE_PER_WORK: u32 = 20;
/// A turn holds up the applying of entries, so requests get this time between two turns.
const TURN_PAUSE: Duration = Duration::from_millis(10);

pub(super) async fn keep_key_catalog(DomainHost { hosted, .. }: DomainHost) {
    let mut work = Duration::ZERO;
    loop {
        sleep((work * PAUSE_PER_WORK).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        work = Duration::ZERO;
        loop {
            let began = Instant::now();
            let version = hosted.replica.view().state().key_writes();
            // The lookup fails only on a sealed node, which has no catalog.
            let has_more = look_up(&hosted, |ctx| Ok(refresh_catalog(ctx, version)));
            work += began.elapsed();
            if !has_more.unwrap_or(false) {
                break;
            }
            sleep(TURN_PAUSE).await;
        }
    }
}
