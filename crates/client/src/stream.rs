//! Streamed responses. A broken stream is never resumed, because the reader must know about the
//! gap.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

use crate::{
    attempt::{AttemptError, classify_status},
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure},
    reply::Reply,
    request_id::RequestId,
};

/// The items of a streamed response.
#[derive(Debug)]
pub struct ItemStream<T> {
    items: Streaming<T>,
    request_id: RequestId,
    endpoint: Endpoint,
    started: Instant,
    /// The timeout for each item.
    item_timeout: Duration,
}

impl<T> ItemStream<T> {
    pub(crate) fn from_reply(reply: Reply<Streaming<T>>, item_timeout: Duration) -> Reply<Self> {
        let (request_id, endpoint) = (reply.request_id.clone(), reply.endpoint.clone());
        let started = Instant::now();
        reply.map(|items| Self { items, request_id, endpoint, started, item_timeout })
    }

    /// Returns the next item, or `None` at the end.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the service ended the stream with an error,
    /// [`ClientError::Unreachable`] if the stream broke or stalled.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        match timeout(self.item_timeout, self.items.message()).await {
            Ok(Ok(item)) => Ok(item),
            Ok(Err(status)) => Err(self.status_error(&status)),
            Err(_) => {
                let message = format!("no item within {:.1} s", self.item_timeout.as_secs_f64());
                let endpoint = self.endpoint.clone();
                Err(self.unreachable_error(EndpointFailure { endpoint, name: None, message }))
            }
        }
    }

    fn status_error(&self, status: &Status) -> ClientError {
        match classify_status(status, &self.endpoint, &self.request_id) {
            AttemptError::Final(refusal) => ClientError::Refused(Box::new(refusal)),
            AttemptError::Retry(failed) => self.unreachable_error(failed.failure),
        }
    }

    fn unreachable_error(&self, failure: EndpointFailure) -> ClientError {
        ClientError::Unreachable {
            request_id: self.request_id.clone(),
            after: self.started.elapsed(),
            failures: vec![failure],
        }
    }
}
