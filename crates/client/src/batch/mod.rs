//! Many operations in few calls.
//!
//! A batch goes through the ordinary retry loop. Each attempt carries only the *items* that still
//! lack an outcome, under their first request ids, and counts as failed while such items remain.

mod ledger;

use bytes::Bytes;
use conclave_proto::RefusalCause;
pub use conclave_proto::v1::batch_item::Request as ItemRequest;
pub use conclave_proto::v1::batch_result::Response as ItemResponse;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::uri::PathAndQuery;
use parking_lot::{Mutex, MutexGuard};
use tonic::{Code, Request, Response, Status};

pub use self::ledger::ItemResult;
pub(crate) use self::ledger::status_of;
use self::ledger::{CallFailure, Ledger};
use crate::call::Client;
use crate::channel::AttemptChannel;
use crate::endpoint::Endpoint;
use crate::error::ClientError;
use crate::request_id::RequestId;
use crate::retry::CallKind;

const PATH: &str = "/conclave.v1.Kms/Batch";
/// The concurrent calls to a node without batches: enough for the node to commit the items
/// together, and far below a principal's queues.
const SINGLE_CALLS_MAX: usize = 32;

impl Client {
    /// Executes operations in no fixed order, and returns their results in the order of `requests`.
    /// Each item is authorized, audited and throttled like a single call, and can fail alone. Its
    /// request id is the id of the batch, a hyphen and its index.
    ///
    /// A batch beyond the limits of one call becomes several calls, each with the client's timeout.
    /// If a whole call fails, all remaining items get its error. An older node gets single calls.
    pub async fn batch(&self, requests: Vec<ItemRequest>) -> Vec<ItemResult> {
        let batch_id = self.next_request_id();
        let ledger = Mutex::new(Ledger::new(&batch_id, requests));
        let client = self.with_request_id(batch_id);
        let send = |endpoint: &Endpoint, channel, request| {
            send_attempt(&ledger, endpoint.clone(), channel, request)
        };
        while lock(&ledger).begin_call() {
            match client.call(CallKind::Write, (), &send).await {
                Ok(_) => {}
                Err(error) if lacks_batches(&error) => self.send_singly(&ledger).await,
                // The later items may have other keys.
                Err(error) if error.cause() == Some(RefusalCause::KeyStoreFailing) => {
                    lock(&ledger).fail_call(&CallFailure::of(&error));
                }
                Err(error) => lock(&ledger).fail_open_items(&CallFailure::of(&error)),
            }
        }
        lock(&ledger).take_results()
    }

    /// An outage ends the batch, because each further item would wait for its own timeout.
    async fn send_singly(&self, ledger: &Mutex<Ledger>) {
        let mut waiting = lock(ledger).open_items().into_iter();
        let mut running = FuturesUnordered::new();
        let mut outage = None;
        loop {
            while outage.is_none()
                && running.len() < SINGLE_CALLS_MAX
                && let Some((index, request_id, request)) = waiting.next()
            {
                running.push(async move { (index, self.call_singly(request_id, request).await) });
            }
            let Some((index, result)) = running.next().await else { break };
            if let Err(error) = &result
                && error.is_outage()
            {
                outage = Some(CallFailure::of(error));
            }
            lock(ledger).record_single_call(index, result);
        }
        if let Some(outage) = outage {
            lock(ledger).fail_open_items(&outage);
        }
    }

    async fn call_singly(&self, request_id: RequestId, request: ItemRequest) -> ItemResult {
        let client = self.with_request_id(request_id);
        Ok(match request {
            ItemRequest::Encrypt(it) => client.encrypt(it).await?.map(ItemResponse::Encrypt),
            ItemRequest::Decrypt(it) => client.decrypt(it).await?.map(ItemResponse::Decrypt),
            ItemRequest::ReEncrypt(it) => client.re_encrypt(it).await?.map(ItemResponse::ReEncrypt),
            ItemRequest::GenerateDataKey(it) => {
                client.generate_data_key(it).await?.map(ItemResponse::GenerateDataKey)
            }
            ItemRequest::GenerateDataKeyWithoutPlaintext(it) => {
                let reply = client.generate_data_key_without_plaintext(it).await?;
                reply.map(ItemResponse::GenerateDataKeyWithoutPlaintext)
            }
        })
    }
}

async fn send_attempt(
    ledger: &Mutex<Ledger>,
    endpoint: Endpoint,
    channel: AttemptChannel,
    request: Request<()>,
) -> Result<Response<()>, Status> {
    let (attempt, message) = lock(ledger).begin_attempt(channel.1.clone());
    if message.is_empty() {
        // A concurrent attempt has just settled the last item.
        return Ok(Response::new(()));
    }
    let request = request.map(|()| Bytes::from(message));
    let response = channel.unary(PathAndQuery::from_static(PATH), request).await;
    lock(ledger).end_attempt(attempt, &endpoint, response.map(Response::into_inner))?;
    Ok(Response::new(()))
}

/// An older node refuses a large message before it looks for the method. A node with batches uses
/// neither code.
fn lacks_batches(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(it) if matches!(it.code, Code::Unimplemented | Code::OutOfRange))
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock()
}
