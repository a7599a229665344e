//! The result of a successful call.

use crate::{endpoint::Endpoint, request_id::RequestId, revision::Revision};

/// A successful response with its metadata.
#[derive(Clone, Debug)]
pub struct Reply<T> {
    /// The response message.
    pub value: T,
    /// The position in the domain's log at which the request took effect, if any.
    pub revision: Option<Revision>,
    /// The id that all attempts carried.
    pub request_id: RequestId,
    /// The endpoint that responded.
    pub endpoint: Endpoint,
}

impl<T> Reply<T> {
    /// Transforms the value and keeps the metadata.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Reply<U> {
        Reply {
            value: change(self.value),
            revision: self.revision,
            request_id: self.request_id,
            endpoint: self.endpoint,
        }
    }
}
