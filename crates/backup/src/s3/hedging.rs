//! Repeats a small request that gets no response. Under the journal's mode `require`, every new
//! key would otherwise wait for the stall limit.
//!
//! The first attempt goes on beside its copies, so a slow store loses nothing. The delay also
//! follows the store's last response time, so that copies do not add to an overload.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{Method, StatusCode};
use reqwest::{Client, Request, Response};
use tokio::time::{Instant, sleep};

/// Amazon advises a retry of a small request after this time.
const DELAY_MIN: Duration = Duration::from_secs(2);
/// The copies leave at these multiples of the delay.
const DELAY_FACTORS: [u32; 3] = [1, 3, 7];

/// What a client knows of the speed of its store.
#[derive(Debug, Default)]
pub(super) struct Hedging {
    last_response_ms: AtomicU64,
}

impl Hedging {
    /// Sends `request`, and returns the head of the first response.
    pub(super) async fn execute(
        &self,
        client: &Client,
        request: Request,
    ) -> reqwest::Result<Response> {
        // A large body is a stream, which has no clone.
        if !is_repeatable(&request) || request.try_clone().is_none() {
            return client.execute(request).await;
        }
        let send = || client.execute(request.try_clone().expect("the body is in memory"));
        // A store may refuse a copy just because it is still busy with the first attempt.
        let is_answer = |outcome: &reqwest::Result<Response>| {
            let status = outcome.as_ref().map(Response::status);
            status.is_ok_and(|status| status.is_success() || status == StatusCode::NOT_FOUND)
        };
        self.race(DELAY_MIN, send, is_answer).await
    }

    async fn race<F: Future>(
        &self,
        delay_min: Duration,
        send: impl Fn() -> F,
        is_answer: impl Fn(&F::Output) -> bool,
    ) -> F::Output {
        let last_response = Duration::from_millis(self.last_response_ms.load(Ordering::Relaxed));
        let delay = delay_min.max(last_response * 2);
        let mut first = pin!(timed(send()));
        let mut copies = FuturesUnordered::new();
        for factor in DELAY_FACTORS {
            let send = &send;
            copies.push(async move {
                sleep(delay * factor).await;
                timed(send()).await
            });
        }
        let (outcome, took) = loop {
            tokio::select! {
                biased;
                ended = &mut first => break ended,
                Some((outcome, took)) = copies.next() => {
                    if is_answer(&outcome) {
                        break (outcome, took);
                    }
                }
            }
        };
        self.last_response_ms.store(took.as_millis() as u64, Ordering::Relaxed);
        outcome
    }
}

/// Whether a copy may arrive at any later time. A name never gets other content, but a second
/// upload of a part may change the part's ETag.
fn is_repeatable(request: &Request) -> bool {
    let is_part = request.url().query_pairs().any(|(name, _)| name == "uploadId");
    [Method::GET, Method::HEAD, Method::PUT].contains(request.method()) && !is_part
}

async fn timed<F: Future>(attempt: F) -> (F::Output, Duration) {
    let began = Instant::now();
    (attempt.await, began.elapsed())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_slow_store_that_refuses_copies_works_and_then_gets_none() {
        let hedging = Hedging::default();
        let delay = Duration::from_millis(10);
        let attempts = Cell::new(0);
        let last_copy = Notify::new();
        let answer_late = || async {
            let attempt = attempts.replace(attempts.get() + 1);
            if attempt == 0 {
                last_copy.notified().await;
            } else if attempt == DELAY_FACTORS.len() {
                last_copy.notify_one();
            }
            attempt == 0
        };
        assert!(hedging.race(delay, answer_late, |is_stored| *is_stored).await);

        attempts.set(0);
        let answer_slowly = || {
            attempts.set(attempts.get() + 1);
            sleep(delay * 5)
        };
        hedging.race(delay, answer_slowly, |()| true).await;
        assert_eq!(attempts.get(), 1);
    }
}
