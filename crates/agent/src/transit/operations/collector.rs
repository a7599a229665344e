//! Sends the operations of many items together.
//!
//! An item of a batch runs the same code as a single request, with a [`Collector`] as its cluster.
//! When all items wait for the collector, their operations leave as one batch. An item that needs
//! two operations takes part in two rounds.

use std::pin::pin;
use std::task::Poll;

use futures::channel::oneshot;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use crate::cluster::{CallError, Cluster, EncodedCall, EncodedResult};

type WaitingCall = (EncodedCall, oneshot::Sender<EncodedResult>);

/// A cluster that answers only within [`Collector::run`].
pub(super) struct Collector<'a> {
    cluster: &'a dyn Cluster,
    waiting: Mutex<Vec<WaitingCall>>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(cluster: &'a dyn Cluster) -> Self {
        Self { cluster, waiting: Mutex::default() }
    }

    /// Runs `items`, and executes their operations in rounds.
    pub(super) async fn run<T>(&self, items: impl Future<Output = T>) -> T {
        let mut items = pin!(items);
        loop {
            if let Poll::Ready(output) = futures::poll!(&mut items) {
                return output;
            }
            let (calls, senders): (Vec<_>, Vec<_>) = self.waiting().drain(..).unzip();
            let results = match <[EncodedCall; 1]>::try_from(calls) {
                Ok([(operation, request)]) => vec![self.cluster.execute(operation, request).await],
                Err(calls) if calls.is_empty() => {
                    futures::pending!();
                    continue;
                }
                Err(calls) => self.cluster.execute_batch(calls).await,
            };
            for (sender, result) in senders.into_iter().zip(results) {
                // An item that has ended needs no result.
                let _ = sender.send(result);
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<WaitingCall>> {
        self.waiting.lock()
    }
}

impl Cluster for Collector<'_> {
    fn execute(&self, operation: &'static str, request: Vec<u8>) -> BoxFuture<'_, EncodedResult> {
        let (sender, result) = oneshot::channel();
        self.waiting().push(((operation, request), sender));
        Box::pin(async { result.await.unwrap_or_else(|_| Err(CallError::malformed())) })
    }
}
