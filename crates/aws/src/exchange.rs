//! One HTTP request with its response.

use bytes::Bytes;
use conclave_proto::REASON_HEADER;
use conclave_proto::v1::AwsRequest;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Body;
use http_body_util::{BodyExt, Full};
use uuid::Uuid;

use crate::error::AwsError;
use crate::sigv4::{TARGET, header_text, scope_region};
use crate::sts;

/// The largest body of a request, in bytes. The largest field is a key policy of 32 KiB.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The AWS SDKs keep this header constant across retries.
const INVOCATION_ID: &str = "amz-sdk-invocation-id";
/// `attempt=2; max=3`
const ATTEMPT: &str = "amz-sdk-request";
const FORM: &str = "application/x-www-form-urlencoded";

/// The facts about a request that every response needs, even the response to a malformed request.
#[derive(Debug)]
pub struct Exchange {
    /// A UUID: the SDK's invocation id, which survives retries, or else a random id.
    pub request_id: String,
    is_sts: bool,
}

impl Exchange {
    /// Begins the exchange for a request.
    pub fn new(head: &Parts) -> Self {
        let sent = header_text(head, INVOCATION_ID).and_then(|id| Uuid::try_parse(id).ok());
        let media_type = header_text(head, "content-type").and_then(|it| it.get(..FORM.len()));
        let is_form = media_type.is_some_and(|it| it.eq_ignore_ascii_case(FORM));
        let has_action = |query: &str| sts::has_parameter(query.as_bytes(), "Action");
        let is_query = head.uri.query().is_some_and(has_action);
        Self {
            request_id: sent.unwrap_or_else(Uuid::new_v4).to_string(),
            is_sts: (is_form || is_query) && !head.headers.contains_key(TARGET),
        }
    }

    /// Reads the request. Call this method before any refusal, and limit its duration.
    ///
    /// An oversized body is still read to its end. Clients read the response only after sending the
    /// body, and closing a socket with unread bytes would discard the response.
    ///
    /// # Errors
    /// If the body is too large or incomplete, the request is not `POST /`, or the parameters of STS
    /// are not a form in the body.
    pub async fn read(
        &self,
        head: &Parts,
        mut body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<AwsRequest, AwsError> {
        let (mut bytes, mut len) = (Vec::new(), 0_usize);
        while let Some(frame) = body.frame().await {
            let broken = |_| AwsError::refusal("SerializationException", "the body is incomplete");
            let data = frame.map_err(broken)?.into_data().unwrap_or_default();
            len = len.saturating_add(data.len());
            if len <= REQUEST_BYTES_MAX {
                bytes.extend_from_slice(&data);
            }
        }
        if len > REQUEST_BYTES_MAX {
            let message = format!("a request has at most {REQUEST_BYTES_MAX} bytes");
            return Err(AwsError::refusal("RequestEntityTooLargeException", message));
        }
        if self.is_sts {
            sts::check_query(head.uri.query().unwrap_or_default(), &bytes)?;
        } else if !head.headers.contains_key(TARGET) && sts::is_assume_role(&bytes) {
            let message = format!("a request of STS needs the Content-Type {FORM}");
            return Err(AwsError::refusal("ValidationError", message));
        }
        if head.method != "POST" || head.uri.path() != "/" {
            let message = match head.uri.path() {
                "/" => "the AWS API takes only POST",
                path if path.contains("/kms/xks/") => {
                    "this port serves no XKS; call the XKS listener"
                }
                _ => "the AWS API takes only POST /; give the endpoint without a path",
            };
            let unknown = AwsError::refusal("UnknownOperationException", message);
            return Err(AwsError { status: StatusCode::NOT_FOUND, ..unknown });
        }
        Ok(AwsRequest {
            is_sts: self.is_sts,
            target: header_text(head, TARGET).unwrap_or_default().to_owned(),
            region: scope_region(head).unwrap_or_default().to_owned(),
            is_retry: attempt_number(head).is_some_and(|number| number > 1),
            body: bytes,
            user_agent: header_text(head, "user-agent").unwrap_or_default().to_owned(),
            reason: head.headers.get(REASON_HEADER).map_or_default(|it| it.as_bytes().to_vec()),
        })
    }

    /// Builds the response from a body or an error. `revision` is the position of the operation in
    /// the Raft log.
    pub fn respond(
        &self,
        result: Result<Vec<u8>, AwsError>,
        revision: Option<String>,
    ) -> Response<Full<Bytes>> {
        let (status, body) = match result {
            Ok(body) => (StatusCode::OK, body),
            Err(error) if self.is_sts => (error.status, sts::error_body(&error, &self.request_id)),
            Err(AwsError { status, name, message }) => {
                let mut body = serde_json::json!({ "__type": name });
                // As in AWS KMS, where SDKs then report an absent message.
                if !message.is_empty() {
                    body["message"] = message.into();
                }
                (status, body.to_string().into())
            }
        };
        let mut response = Response::new(Full::from(body));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        let media_type = if self.is_sts { "text/xml" } else { "application/x-amz-json-1.1" };
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
        let request_id = Some(self.request_id.clone());
        for (name, value) in [("x-amzn-requestid", request_id), ("conclave-revision", revision)] {
            if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
                headers.insert(name, value);
            }
        }
        response
    }
}

/// Says in a response that its change is in effect, but that the key journal has not saved it yet.
pub fn put_unsaved(headers: &mut header::HeaderMap, is_unsaved: bool) {
    if is_unsaved {
        headers.insert("conclave-unsaved", HeaderValue::from_static("true"));
    }
}

fn attempt_number(head: &Parts) -> Option<u32> {
    let mut parts = header_text(head, ATTEMPT)?.split(';');
    parts.find_map(|part| part.trim().strip_prefix("attempt="))?.parse().ok()
}
