//! Reads the bodies of requests within a budget of memory.
//!
//! A small body needs no room in the budget, so it never waits. Medium and large bodies have
//! separate pools, so a queue of large files cannot hold up an ordinary batch. A request keeps its
//! room until its response has been sent, because the response is as large as the request.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::{Body, Bytes, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use super::wire::{BODY_BYTES_MAX, Result, TransitError, invalid};

const SMALL_BYTES_MAX: usize = 64 << 10;
const MEDIUM_BYTES_MAX: usize = 1 << 20;
const MEDIUM_POOL_BYTES: usize = 16 * MEDIUM_BYTES_MAX;
const LARGE_POOL_BYTES: usize = 2 * BODY_BYTES_MAX;
/// How long a client may take to send its body, apart from the wait for room.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Below the 30 s after which hvac gives up, so that clients see the cause.
const ROOM_TIMEOUT: Duration = Duration::from_secs(20);

/// The room for the bodies of all running requests, in bytes.
pub(super) struct BodyBudget {
    medium: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// A request's part of the budget, which is free again on drop.
#[derive(Default)]
pub(super) struct Reservation(Option<OwnedSemaphorePermit>);

impl BodyBudget {
    pub(super) fn new() -> Self {
        Self {
            medium: Semaphore::new(MEDIUM_POOL_BYTES).into(),
            large: Semaphore::new(LARGE_POOL_BYTES).into(),
        }
    }

    /// Reads a body as soon as there is room for it. After an error, a part may be unread.
    pub(super) async fn read(
        &self,
        body: &mut (impl Body<Data = Bytes> + Unpin),
    ) -> Result<(Vec<u8>, Reservation)> {
        let announced = body.size_hint().exact().map(|len| len.try_into().unwrap_or(usize::MAX));
        let mut deadline = Instant::now() + BODY_TIMEOUT;
        let mut bytes = Vec::new();
        let mut room = Reservation::default();
        while let Some(data) = next_data(body, deadline).await? {
            let needed = announced.unwrap_or(0).max(bytes.len() + data.len());
            if needed > room.bytes() {
                let began = Instant::now();
                room = self.reserve(needed, announced.is_some()).await?;
                deadline += began.elapsed();
                bytes.reserve_exact(needed - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        room.shrink_to(bytes.len());
        Ok((bytes, room))
    }

    /// A body that may still grow takes the maximum of its class at once. If it took its room piece
    /// by piece, two bodies could wait for each other.
    async fn reserve(&self, needed: usize, is_final: bool) -> Result<Reservation> {
        let (pool, class_max) = if needed <= MEDIUM_BYTES_MAX {
            (&self.medium, MEDIUM_BYTES_MAX)
        } else if needed <= BODY_BYTES_MAX {
            (&self.large, BODY_BYTES_MAX)
        } else {
            let message = format!(
                "the body is larger than {BODY_BYTES_MAX} bytes; encrypt locally, with a key from datakey"
            );
            return Err(TransitError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        };
        let bytes = if is_final { needed } else { class_max };
        let permits = u32::try_from(bytes).expect("no class has gigabytes");
        match timeout(ROOM_TIMEOUT, Arc::clone(pool).acquire_many_owned(permits)).await {
            Ok(permit) => Ok(Reservation(Some(permit.expect("nothing closes a pool")))),
            Err(_) => Err(TransitError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "the agent is busy with other large requests; retry, or send fewer at once",
            )),
        }
    }
}

impl Reservation {
    /// Keeps the room until the connection has written `response`, or has closed.
    pub(super) fn hold_for(self, response: Vec<u8>) -> Bytes {
        Bytes::from_owner(HeldResponse { bytes: response, _room: self })
    }

    fn bytes(&self) -> usize {
        self.0.as_ref().map_or(SMALL_BYTES_MAX, OwnedSemaphorePermit::num_permits)
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.0 = self.0.take().and_then(|mut permit| permit.split(bytes));
    }
}

struct HeldResponse {
    bytes: Vec<u8>,
    _room: Reservation,
}

impl AsRef<[u8]> for HeldResponse {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Skips the rest of a body. A client that is still sending would see a reset, and not the refusal.
pub(super) async fn discard(body: Incoming) {
    let mut body = Limited::new(body, LARGE_POOL_BYTES);
    let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = timeout(BODY_TIMEOUT, discarding).await;
}

/// `None` at the end of the body.
async fn next_data(
    body: &mut (impl Body<Data = Bytes> + Unpin),
    deadline: Instant,
) -> Result<Option<Bytes>> {
    match timeout_at(deadline, body.frame()).await {
        Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
        Ok(None) => Ok(None),
        Ok(Some(Err(_))) => Err(invalid("the body is incomplete")),
        Err(_) => Err(TransitError::new(StatusCode::REQUEST_TIMEOUT, "the body took too long")),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::pin;

    use futures::{poll, stream};
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;

    use super::*;

    async fn read_announced(budget: &BodyBudget, len: usize) -> Result<Reservation> {
        let (bytes, room) = budget.read(&mut Full::new(Bytes::from(vec![0; len]))).await?;
        assert_eq!(bytes.len(), len);
        Ok(room)
    }

    /// Reads a body without a length, in pieces of the largest small body.
    async fn read_chunked(budget: &BodyBudget, pieces: usize) -> Result<Reservation> {
        let piece = Bytes::from(vec![0; SMALL_BYTES_MAX]);
        let frames = (0..pieces).map(|_| Ok::<_, Infallible>(Frame::data(piece.clone())));
        let (bytes, room) = budget.read(&mut StreamBody::new(stream::iter(frames))).await?;
        assert_eq!(bytes.len(), pieces * SMALL_BYTES_MAX);
        Ok(room)
    }

    #[tokio::test]
    async fn a_large_body_waits_for_a_sent_response_and_holds_up_no_smaller_body() {
        let budget = BodyBudget::new();
        let response = budget.reserve(BODY_BYTES_MAX, true).await.unwrap().hold_for(Vec::new());
        let _second = budget.reserve(BODY_BYTES_MAX, true).await.unwrap();
        let mut large = pin!(read_announced(&budget, MEDIUM_BYTES_MAX + 1));
        assert!(poll!(&mut large).is_pending());

        read_announced(&budget, MEDIUM_BYTES_MAX).await.unwrap();
        read_chunked(&budget, 2).await.unwrap();
        let _all_medium = budget.medium.try_acquire_many(MEDIUM_POOL_BYTES as u32).unwrap();
        assert!(poll!(pin!(read_chunked(&budget, 2))).is_pending());
        read_announced(&budget, SMALL_BYTES_MAX).await.unwrap();
        read_chunked(&budget, 1).await.unwrap();

        assert!(poll!(&mut large).is_pending());
        drop(response);
        large.await.unwrap();
    }

    #[tokio::test]
    async fn a_chunked_body_keeps_only_its_own_size_and_has_the_same_limit() {
        let budget = BodyBudget::new();
        let room = read_chunked(&budget, 17).await.unwrap();
        assert_eq!(budget.medium.available_permits(), MEDIUM_POOL_BYTES);
        assert_eq!(budget.large.available_permits(), LARGE_POOL_BYTES - 17 * SMALL_BYTES_MAX);
        drop(room);
        for result in [
            read_chunked(&budget, BODY_BYTES_MAX / SMALL_BYTES_MAX + 1).await,
            read_announced(&budget, BODY_BYTES_MAX + 1).await,
        ] {
            assert_eq!(result.err().unwrap().status, StatusCode::PAYLOAD_TOO_LARGE);
        }
        assert_eq!(budget.large.available_permits(), LARGE_POOL_BYTES);
    }
}
