//! The bodies of requests.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use serde::de::DeserializeOwned;

use crate::error::CallError;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn read<B>(body: B, bytes_max: usize) -> Result<Bytes, CallError>
where
    B: Body<Error: Error + Send + Sync + 'static>,
{
    match tokio::time::timeout(READ_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        _ => Err(CallError::invalid(format!(
            "The request is incomplete, or larger than {bytes_max} bytes."
        ))),
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, CallError> {
    serde_json::from_slice(body).map_err(malformed)
}

pub(crate) fn malformed(error: serde_json::Error) -> CallError {
    CallError::invalid(format!("The request is malformed: {error}"))
}
