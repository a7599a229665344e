//! A *read* is a call that changes nothing. `mod.rs` lists them all.

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use serde::de::DeserializeOwned;

use super::call::Call;
#[cfg(test)]
use super::declarations::Declarations;
use super::output::{CallOutput, to_json};
use crate::sign_in::Session;
use crate::web::body::parse;
use crate::web::response::CallResult;

type RunningCall = BoxFuture<'static, CallResult>;
type Handler = dyn Fn(&Session, Call, &[u8]) -> CallResult<RunningCall> + Send + Sync;

pub(super) struct Read {
    pub(super) name: &'static str,
    handler: Box<Handler>,
    #[cfg(test)]
    pub(super) declare: fn(&mut Declarations, &str),
}

impl Read {
    /// A read from the cluster, whose parameters are the body of the request.
    pub(super) fn new<P, T, F>(name: &'static str, run: fn(Call, P) -> F) -> Self
    where
        P: DeserializeOwned + 'static,
        T: CallOutput,
        F: Future<Output = CallResult<T>> + Send + 'static,
    {
        Self::from_handler(name, move |_, call, body| Ok(run(call, parse(body)?)))
    }

    /// A read from the cluster that ignores the body of the request.
    pub(super) fn without_parameters<T, F>(name: &'static str, run: fn(Call) -> F) -> Self
    where
        T: CallOutput,
        F: Future<Output = CallResult<T>> + Send + 'static,
    {
        Self::from_handler(name, move |_, call, _| Ok(run(call)))
    }

    /// A read that the console answers by itself.
    pub(super) fn local<T: CallOutput + Send>(
        name: &'static str,
        run: fn(&Session, &Call, &[u8]) -> CallResult<T>,
    ) -> Self {
        Self::from_handler(name, move |session, call, body| Ok(ready(run(session, &call, body))))
    }

    pub(super) fn start(
        &self,
        session: &Session,
        call: Call,
        body: &[u8],
    ) -> CallResult<RunningCall> {
        let running = (self.handler)(session, call, body)?;
        // The page waits for approvals only after an action, and shows a denied read as an error.
        Ok(running.map(|result| result.map_err(|error| error.with_approval_id(None))).boxed())
    }

    fn from_handler<T, F>(
        name: &'static str,
        handler: impl Fn(&Session, Call, &[u8]) -> CallResult<F> + Send + Sync + 'static,
    ) -> Self
    where
        T: CallOutput,
        F: Future<Output = CallResult<T>> + Send + 'static,
    {
        Self {
            name,
            handler: Box::new(move |session, call, body| {
                Ok(handler(session, call, body)?.map(to_json).boxed())
            }),
            #[cfg(test)]
            declare: Declarations::add_call::<T>,
        }
    }
}
