//! Ends the reservation of a failed *dealing*, a Shamir sharing of a new root key.
//!
//! A member keeps its share of an uncommitted dealing until a later number is reserved, because it
//! cannot know whether the commit is still on its way.

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::action::AuditAction;
use conclave_seal::{EpochNumber, ShareEpochs, dealing, rules};
use conclave_store::{ReadError, View, public};

use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

/// A dealing that is reserved, and not committed.
pub(crate) struct Reservation {
    pub(crate) number: EpochNumber,
    /// Hold until the commit, or until the next reservation.
    guards: Guards,
}

/// The open reservation as applied here, if any.
pub(crate) fn open_reservation(hosted: &HostedDomain) -> Result<Option<Reservation>, ReadError> {
    let view = hosted.replica.view();
    let Some(epochs) = ShareEpochs::RECORD.read(&view)? else { return Ok(None) };
    let Some(counter) = public::SHARE_COUNTER.read(&view)? else { return Ok(None) };
    let last_dealt = EpochNumber(counter.last_dealt);
    let number = rules::open_reservation(&epochs, last_dealt, EpochNumber(counter.void_epoch));
    let records = [public::SHARE_EPOCH.id, public::SHARE_COUNTER.id];
    let guards = records.map(|id| (id, view.guard(&id))).into();
    Ok(number.map(|number| Reservation { number, guards }))
}

/// Ends `reservation`, unless its commit or another reservation comes first.
pub(crate) async fn end_reservation(
    hosted: &HostedDomain,
    Reservation { number, guards }: Reservation,
) -> Result<(), RequestError> {
    let write = dealing::end_reservation(number);
    let write = write.ok_or_else(|| unavailable("the share epoch counter is damaged"))?;
    let event = SystemEvent {
        action: AuditAction::AbandonShareEpoch.name(),
        resources: vec![hosted.name.clone()],
        parameters: vec![("epoch", number.to_string())],
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &[write], guards).await?;
    tracing::info!(epoch = %number, "a new root key was never committed: its shares will be deleted");
    Ok(())
}
