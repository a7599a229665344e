//! One item, or the items of `batch_input`.

use futures::{StreamExt, stream};
use hyper::StatusCode;
use serde_json::{Value, json};

use super::collector::Collector;
use crate::cluster::CONCURRENT_CALLS;
use crate::transit::wire::{Fields, Reply, Result, invalid};

/// The parsed items of a request.
pub(super) enum Batch<T> {
    Single(T),
    /// Each item has the caller's `reference`.
    Many(Vec<(String, Result<T>)>),
}

/// How a batch reports failed items. Vault has another habit for each path.
pub(super) struct FailureStyle {
    /// The fields of a failed item, beside `error`.
    fields: Value,
    /// The status if only some items fail. `None`: the status of the errors.
    partial_status: Option<StatusCode>,
    /// The same, if all items fail.
    total_status: Option<StatusCode>,
}

impl FailureStyle {
    /// The status tells of a failure, unless the request asks for another status.
    pub(super) fn in_status(fields: Value, request: &mut Fields) -> Result<Self> {
        let parse = |code| {
            let status = u16::try_from(code).ok().and_then(|code| StatusCode::from_u16(code).ok());
            let status =
                status.filter(|_| (200..600).contains(&code) && ![204, 304].contains(&code));
            status.ok_or_else(|| {
                invalid("partial_failure_response_code must be an HTTP status that allows a body")
            })
        };
        let code = request.number("partial_failure_response_code")?.filter(|code| *code != 0);
        Ok(Self { fields, partial_status: code.map(parse).transpose()?, total_status: None })
    }

    /// The status is always 200.
    pub(super) fn in_items(fields: Value) -> Self {
        Self { fields, partial_status: Some(StatusCode::OK), total_status: Some(StatusCode::OK) }
    }
}

impl<T> Batch<T> {
    pub(super) fn parse(
        fields: &mut Fields,
        mut parse: impl FnMut(&mut Fields) -> Result<T>,
    ) -> Result<Self> {
        let Some(list) = fields.batch()? else { return parse(fields).map(Self::Single) };
        fields.refuse_context("beside batch_input it would bind nothing; put it into each item")?;
        if list.iter().any(|item| item.has("context") != list[0].has("context")) {
            return Err(invalid(
                "context should be set either in all the request blocks or in none",
            ));
        }
        let mut items = Vec::new();
        for mut item in list {
            let reference = item.text("reference")?.unwrap_or_default();
            items.push((reference, parse(&mut item).inspect(|_| fields.add_unread(&item))));
        }
        Ok(Self::Many(items))
    }

    /// Runs items that make their own calls.
    pub(super) async fn run<F: Future<Output = Result<Value>>>(
        self,
        style: FailureStyle,
        perform: impl Fn(T) -> F,
    ) -> Result<Reply> {
        self.run_at_most(CONCURRENT_CALLS, style, perform).await
    }

    /// Runs items whose cluster is `collector`, all at once.
    pub(super) async fn run_together<F: Future<Output = Result<Value>>>(
        self,
        collector: &Collector<'_>,
        style: FailureStyle,
        perform: impl Fn(T) -> F,
    ) -> Result<Reply> {
        collector.run(self.run_at_most(usize::MAX, style, perform)).await
    }

    /// Keeps the order. An outage ends the whole batch, because each item would wait for its timeout.
    async fn run_at_most<F: Future<Output = Result<Value>>>(
        self,
        items_at_once: usize,
        style: FailureStyle,
        perform: impl Fn(T) -> F,
    ) -> Result<Reply> {
        let items = match self {
            Self::Single(item) => return perform(item).await.map(Reply::new),
            Self::Many(items) => items,
        };
        let mut calls = Vec::new();
        for (reference, item) in items {
            let call = item.map(&perform);
            calls.push(async move { (reference, async { call?.await }.await) });
        }
        let mut outcomes = stream::iter(calls).buffered(items_at_once);
        let mut results = Vec::new();
        let mut failures = Vec::new();
        while let Some((reference, outcome)) = outcomes.next().await {
            let mut result = match outcome {
                Ok(result) => result,
                Err(error) if error.status.is_server_error() => return Err(error),
                Err(error) => {
                    failures.push(error.status);
                    let mut result = style.fields.clone();
                    result["error"] = error.message.into();
                    result
                }
            };
            result["reference"] = reference.into();
            results.push(result);
        }
        let chosen =
            if failures.len() < results.len() { style.partial_status } else { style.total_status };
        let status =
            failures.into_iter().max().map_or(StatusCode::OK, |worst| chosen.unwrap_or(worst));
        Ok(Reply { status, ..Reply::new(json!({ "batch_results": results })) })
    }
}
