//! Responses, each with the same protective headers.
//!
//! The response to a call has a JSON object on each line: any number of `progress` reports, and
//! then a `result` or an `error`.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::{future::BoxFuture, stream};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout};

use crate::error::CallError;

pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, Infallible>;
pub(crate) type Response = http::Response<ResponseBody>;
pub(crate) type CallResult<T = Value> = Result<T, CallError>;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);
const JSON_LINES: &str = "application/json";

/// Trusted Types without a policy make the browser refuse every HTML string, such as `innerHTML`.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer`, a browser may send `Origin: null`.
    ("referrer-policy", "strict-origin"),
    ("x-content-type-options", "nosniff"),
    // Lets progress reports through nginx.
    ("x-accel-buffering", "no"),
];

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Progress {
    pub(crate) text: String,
    /// From 0 to 1, if known.
    pub(crate) fraction: Option<f64>,
}

pub(crate) fn file(media_type: &'static str, content: &'static str) -> Response {
    build(StatusCode::OK, media_type, Full::from(content).boxed_unsync())
}

pub(crate) fn outcome(result: CallResult) -> Response {
    let status = result.as_ref().map_or_else(|error| error.status, |_| StatusCode::OK);
    build(status, JSON_LINES, Full::new(last_line(result)).boxed_unsync())
}

/// Runs `call` as part of the response, so that the call ends when the browser leaves.
pub(crate) async fn with_progress(
    mut call: BoxFuture<'static, CallResult>,
    progress: watch::Receiver<Progress>,
) -> Response {
    if let Ok(result) = timeout(PROGRESS_INTERVAL, &mut call).await {
        return outcome(result);
    }
    let lines = stream::unfold(Some((call, progress)), |running| async {
        let (mut call, progress) = running?;
        Some(match timeout(PROGRESS_INTERVAL, &mut call).await {
            Ok(result) => (Ok(Frame::data(last_line(result))), None),
            Err(_) => {
                let report = line(&json!({ "progress": *progress.borrow() }));
                (Ok(Frame::data(report)), Some((call, progress)))
            }
        })
    });
    build(StatusCode::OK, JSON_LINES, StreamBody::new(lines).boxed_unsync())
}

fn last_line(result: CallResult) -> Bytes {
    match result {
        Ok(result) => line(&json!({ "result": result })),
        Err(error) => line(&json!({ "error": error })),
    }
}

fn line(value: &Value) -> Bytes {
    format!("{value}\n").into()
}

fn build(
    status: StatusCode,
    media_type: &'static str,
    body: UnsyncBoxBody<Bytes, Infallible>,
) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([("content-type", media_type)]) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_long_call_reports_progress_and_ends_with_its_response() {
        let (finish, finished) = oneshot::channel::<CallResult>();
        let (_, progress) = watch::channel(Progress { text: "half".into(), fraction: Some(0.5) });
        let mut response = with_progress(finished.map(Result::unwrap).boxed(), progress).await;
        let first = response.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&first).unwrap()["progress"]["text"], "half");
        assert!(!finish.is_closed());
        drop(response);
        assert!(finish.is_closed());
    }
}
