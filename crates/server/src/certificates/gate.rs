//! Keeps revoked and unrecorded certificates, enrolment tokens and removed principals from the
//! routes of the API listener that make no KMS decision, such as status, metrics, health and the
//! operators' services.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use conclave_api::error::RequestError;
use conclave_transport::Connection;
use http::HeaderMap;
use hyper::body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use super::check::{require_good, require_unrevoked};
use crate::node::Node;

const LISTENER: &str = "api";
/// How often an idle stream looks for a revocation.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the caller's certificate, and notes its use.
///
/// Two kinds of calls need no record. A node of a linked domain may have a certificate of its own
/// domain's issuing CA, and proves that domain's identity key instead. And the status of an empty node
/// is for the operators of the domain that it is to join, whose records it lacks.
pub(crate) async fn admit_call(
    node: &Node,
    connection: &Connection,
    needs_record: bool,
) -> Result<(), RequestError> {
    match needs_record {
        true => require_good(node, connection, LISTENER).await?,
        false => require_unrevoked(node, connection, LISTENER)?,
    }
    // The names of another domain's nodes would mix with the names of this domain's nodes.
    if connection.identity.principal().is_some() {
        node.certificate_log.note_use(&connection.identity);
    }
    Ok(())
}

/// Ends a gRPC stream with an error once the caller is revoked or removed.
pub(crate) fn guard_stream(
    node: Arc<Node>,
    connection: Connection,
    response: Response,
) -> Response {
    response.map(|body| {
        Body::new(GuardedBody { body, node, connection, has_sent: false, idle_check: None })
    })
}

struct GuardedBody {
    body: Body,
    node: Arc<Node>,
    connection: Connection,
    /// The first message passes. It may be the only one, and report a change that was made.
    has_sent: bool,
    idle_check: Option<Pin<Box<Sleep>>>,
}

impl GuardedBody {
    /// The trailers that end the stream, if the caller is revoked or removed by now.
    fn refusal(&mut self) -> Option<Frame<Bytes>> {
        let error = require_unrevoked(&self.node, &self.connection, LISTENER).err()?;
        self.body = Body::empty();
        let mut trailers = HeaderMap::new();
        // Without a status, the client still sees a failure.
        let _ = Status::from(error).add_header(&mut trailers);
        Some(Frame::trailers(trailers))
    }
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                let has_sent = std::mem::replace(&mut self.has_sent, true);
                let refusal = if has_sent { self.refusal() } else { None };
                Poll::Ready(Some(Ok(refusal.unwrap_or(frame))))
            }
            Poll::Pending => loop {
                let timer =
                    self.idle_check.get_or_insert_with(|| Box::pin(sleep(IDLE_CHECK_INTERVAL)));
                ready!(timer.as_mut().poll(cx));
                self.idle_check = None;
                if let Some(refusal) = self.refusal() {
                    return Poll::Ready(Some(Ok(refusal)));
                }
            },
            other @ Poll::Ready(_) => other,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
