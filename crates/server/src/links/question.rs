//! Asks a linked domain for the dry run of a client's request, from the node that has the request.

use std::time::Duration;

use conclave_kms::links::LinkQuestion;
use conclave_proto::link::{CheckKeyRequest, CheckKeyResponse};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::connect::{Connected, connect, load_tls};
use super::dial::call;
use super::steps::{check_usable, find_link};
use crate::hosted::HostedDomain;
use crate::node::Node;

/// Covers a new connection and the dry run: five round trips, and a silent endpoint or two. With
/// the wait after the commit, a request ends within one attempt of a client.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// Stores the answer, or the reason why there is none, for the next decision of the request.
pub(crate) fn ask_link<'a>(
    node: &'a Node,
    hosted: &'a HostedDomain,
    question: Box<LinkQuestion>,
) -> BoxFuture<'a, ()> {
    async move {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, ask(node, hosted, &question)).await;
        let late = |_| Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()));
        question.answer(answer.unwrap_or_else(late));
    }
    .boxed()
}

async fn ask(
    node: &Node,
    hosted: &HostedDomain,
    question: &LinkQuestion,
) -> Result<CheckKeyResponse, String> {
    let name = &question.domain;
    let read_link = || find_link(hosted, name).map_err(|error| error.message);
    let (link, tls) = (read_link()?, load_tls(node, name).await?);
    loop {
        let connected = connect(node, hosted, &link, tls.as_ref()).await;
        let Connected { connection, is_new } = connected.map_err(|error| error.reason)?;
        // The greeting of a new connection may have suspended the link.
        check_usable(&read_link()?, &connection.peer).map_err(|error| error.message)?;
        let sender = Some(connection.sender.clone());
        let request = CheckKeyRequest { sender, ..question.request.clone() };
        let answer = call(connection.client.clone().check_key(request)).await;
        if answer.is_err() {
            node.links.slot(name).discard(&connection);
        }
        // An older connection may have ended unnoticed.
        if answer.is_ok() || is_new {
            return answer.map_err(|reason| format!("{}: {reason}", connection.endpoint));
        }
    }
}
