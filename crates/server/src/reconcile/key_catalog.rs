//! Keeps the catalog of keys up to date, so that the first search after a start or after many
//! changes is as fast as any other. A use of a key writes no record, and so causes no work here.
//!
//! The loop also drops the changed keys from the cache, which has their material in plaintext.

use std::time::Duration;

use conclave_kms::{refresh_catalog, refresh_written_keys};
use conclave_replica::WrittenKeys;
use tokio::time::sleep;

use crate::execute::decide::look_up;
use crate::node::domain_host::DomainHost;

const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// A turn holds up the applying of entries, so requests get this time between two turns.
const TURN_PAUSE: Duration = Duration::from_millis(10);

pub(super) async fn keep_key_catalog(DomainHost { hosted, .. }: DomainHost) {
    let mut written = WrittenKeys::default();
    loop {
        if written.records.is_empty() {
            let view = hosted.replica.view();
            let losses = written.losses;
            written = view.take_written_keys();
            match written.losses == losses {
                true => hosted.cache.drop_outdated(&view, written.records.iter().copied()),
                false => hosted.cache.drop_outdated(&view, hosted.cache.ids()),
            }
        }
        // The lookup fails only on a sealed node, which has no catalog.
        let has_more = look_up(&hosted, |ctx| {
            if !written.records.is_empty() {
                refresh_written_keys(ctx, &mut written.records);
            }
            Ok(!written.records.is_empty() || refresh_catalog(ctx, written.losses))
        });
        sleep(if has_more.unwrap_or(false) { TURN_PAUSE } else { IDLE_INTERVAL }).await;
    }
}
