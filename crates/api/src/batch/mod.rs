//! Batch calls: many operations in one call, each an ordinary request.
//!
//! An *item* passes the rate limit and [`KeyService::execute`] like a single call, and so has its own
//! txn, audit entry and revision. A batch only saves the cost of the calls, and lets the txns of its
//! items share Raft entries.
//!
//! - The items run in the task of their call, because the transport charges that task's thread time
//!   to the client. After half a millisecond, the items yield the thread.
//! - A batch reserves its bytes before the node reads the message, and never waits for that room.
//!   An unread message would fill the HTTP/2 window of its connection, and block the batches that
//!   have room.
//! - Whole batches wait in a queue of their own. Otherwise four batches would fill the principal's
//!   queue of txns, and its single calls would be refused.
//! - A slow batch returns its finished items. Otherwise the client could time out and repeat the
//!   whole batch forever. If a node decides no item, the call fails as a whole, so that a client
//!   behind a load balancer reconnects.

mod items;
pub(crate) mod time_slice;

use std::time::Duration;

use bytes::Bytes;
use conclave_kms::Caller;
use conclave_kms::params::RequestId;
use conclave_proto::v1::batch_result::Response as ItemResponse;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

pub use self::items::{BATCH_BYTES_MAX, BATCH_ITEMS_MAX, Item, split_items};
use self::time_slice::TimeSlice;
use crate::error::{ErrorKind, RequestError, revision_text, unavailable};
use crate::service::KeyService;

/// The running items of one batch. A principal's queue for RSA has room for as many.
const RUNNING_ITEMS_MAX: usize = 256;
/// No item begins later after the arrival of its batch. A slow batch then delivers its finished
/// items before the client's attempt times out, by default after 10 s.
const BEGIN_WITHIN: Duration = Duration::from_secs(5);

/// The sender of a batch.
pub struct BatchCall<'a> {
    /// Has the request id of the call.
    pub caller: &'a Caller,
    /// The name whose rate limit and queues the items use.
    pub quota_name: &'a str,
    /// The time since the first attempt.
    pub age: Duration,
}

/// The outcome of an item.
pub struct ItemOutcome {
    /// `None` if the item has failed before its id was known.
    pub request_id: Option<RequestId>,
    /// The response, with its revision in the form of [`revision_text`].
    pub result: Result<(ItemResponse, String), RequestError>,
}

impl BatchCall<'_> {
    /// Executes an encoded `BatchRequest`, and returns the outcomes in the order of the items. The
    /// listener has already counted the call towards the rate limit, which pays for the first item.
    ///
    /// # Errors
    /// If the message is malformed, the principal's queue is full, or the node can decide no item.
    pub async fn execute(
        &self,
        service: &impl KeyService,
        message: Bytes,
    ) -> Result<Vec<ItemOutcome>, RequestError> {
        let arrived = Instant::now();
        let items = split_items(message)?;
        let _turn =
            service.take_batch_turn(self.quota_name, items.len().min(RUNNING_ITEMS_MAX)).await?;
        let slice = TimeSlice::new();
        let mut outcomes = Vec::with_capacity(items.len());
        let all_items = async {
            let mut running = FuturesUnordered::new();
            for (index, item) in items.into_iter().enumerate() {
                if running.len() == RUNNING_ITEMS_MAX {
                    outcomes.extend(running.next().await);
                }
                match self.admit_item(service, index, arrived) {
                    Ok(()) => running.push(self.run_item(service, &slice, index, item)),
                    Err(error) => outcomes.push((index, ItemOutcome::unnamed(error))),
                }
            }
            while let Some(outcome) = running.next().await {
                outcomes.push(outcome);
            }
        };
        slice.renew_at_each_poll(all_items).await;
        outcomes.sort_unstable_by_key(|(index, _)| *index);
        require_decision(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
    }

    fn admit_item(
        &self,
        service: &impl KeyService,
        index: usize,
        arrived: Instant,
    ) -> Result<(), RequestError> {
        if arrived.elapsed() > BEGIN_WITHIN {
            return Err(unavailable("this node was too slow to begin the item; retry"));
        }
        if index == 0 { Ok(()) } else { service.admit(self.quota_name) }
    }

    async fn run_item(
        &self,
        service: &impl KeyService,
        slice: &TimeSlice,
        index: usize,
        encoded: Bytes,
    ) -> (usize, ItemOutcome) {
        let outcome = std::pin::pin!(self.execute_item(service, index, encoded));
        (index, slice.run(outcome).await)
    }

    async fn execute_item(
        &self,
        service: &impl KeyService,
        index: usize,
        encoded: Bytes,
    ) -> ItemOutcome {
        let Item { request_id, request, into_response } =
            match Item::parse(encoded, &self.caller.request_id, index) {
                Ok(item) => item,
                Err(error) => return ItemOutcome::unnamed(error),
            };
        let retry_of = self.caller.retry_of.is_some().then(|| request_id.clone());
        let caller = Caller { request_id, retry_of, ..self.caller.clone() };
        let result = service.execute(&caller, self.age, request).await.and_then(|executed| {
            let revision = revision_text(&executed.domain, executed.revision);
            Ok((into_response(executed.response)?, revision))
        });
        ItemOutcome { request_id: Some(caller.request_id), result }
    }
}

impl ItemOutcome {
    fn unnamed(error: RequestError) -> Self {
        Self { request_id: None, result: Err(error) }
    }

    fn error_kind(&self) -> Option<ErrorKind> {
        self.result.as_ref().err().map(|error| error.kind)
    }
}

/// Fails the whole call if every item asks for a retry. Clients and load balancers then leave a
/// sealed or isolated node, as after a single call.
fn require_decision(mut outcomes: Vec<ItemOutcome>) -> Result<Vec<ItemOutcome>, RequestError> {
    let mut worst = 0;
    for (index, outcome) in outcomes.iter().enumerate() {
        match outcome.error_kind() {
            Some(ErrorKind::Unavailable) => {}
            Some(ErrorKind::OutcomeUnknown) => worst = index,
            _ => return Ok(outcomes),
        }
    }
    Err(outcomes.swap_remove(worst).result.expect_err("the loop has seen only errors"))
}
