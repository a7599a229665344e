//! A simulated network that delays, reorders and loses messages.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use super::executor::{Host, OUTSIDE, Shared, rng, sleep_ms, spawn_on, timeout};

/// The state of the links. The default has no fault.
#[derive(Default)]
pub(super) struct Links {
    pub(super) cut: Vec<(Host, Host)>,
    pub(super) loss_percent: u8,
    /// The longest additional time for a message.
    pub(super) delay_ms_max: u64,
    /// The share of the messages that take up to five seconds.
    pub(super) late_percent: u8,
}

/// Connects hosts with processes of type `P`.
#[derive(Clone)]
pub(super) struct Network<P> {
    pub(super) links: Shared<Links>,
    pub(super) processes: Shared<BTreeMap<Host, P>>,
}

impl<P: Clone + Send + 'static> Network<P> {
    /// Runs `handler` in the process of `to`. The request travels on, even if the caller gives up or crashes.
    pub(super) async fn call<T, F>(
        &self,
        (from, to): (Host, Host),
        limit: Duration,
        handler: impl FnOnce(P) -> F + Send + 'static,
    ) -> Option<T>
    where
        F: Future<Output = Option<T>> + Send + 'static,
        T: Send + 'static,
    {
        let network = self.clone();
        let exchange = spawn_on(OUTSIDE, async move {
            network.travel(from, to).await;
            let process = network.processes.with(|it| it.get(&to).cloned())?;
            let response = spawn_on(to, async move { handler(process).await }).await.ok()?;
            network.travel(to, from).await;
            response
        });
        timeout(limit, exchange).await?.ok()?
    }

    /// Never returns if the message is lost.
    async fn travel(&self, from: Host, to: Host) {
        if from == to {
            return;
        }
        let mut rng = rng();
        let delay_ms = self.links.with(|links| {
            let is_lost = links.cut.contains(&(from, to)) || rng.u8(..100) < links.loss_percent;
            let is_late = rng.u8(..100) < links.late_percent;
            (!is_lost).then(|| rng.u64(..=if is_late { 5_000 } else { 3 + links.delay_ms_max }))
        });
        match delay_ms {
            Some(ms) => sleep_ms(ms).await,
            None => pending().await,
        }
    }
}
