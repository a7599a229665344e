//! Keeps the leader connected to a linked domain, exchanges greetings, and reports a broken link.

use std::time::{Duration, Instant};

use conclave_kms::links::LinkInfo;
use conclave_proto::link::Greeting;
use conclave_seal::DomainId;
use tokio::sync::watch;
use tracing::{info, warn};

use super::connect::{Connected, connect, load_tls};
use super::dial::{DialError, DialFailure, greet};
use super::steps::{find_link, own_greeting, own_id};
use crate::config::link_tls::LinkTls;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;

const HELLO_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a failure doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How often the greeter looks for news, and for a lost connection.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The facts whose change needs a greeting at once.
#[derive(PartialEq)]
struct News {
    /// Without the number of tasks.
    link: LinkInfo,
    greeting: Option<Greeting>,
    own_id: Option<DomainId>,
}

impl News {
    fn read(hosted: &HostedDomain, link: &LinkInfo) -> Self {
        Self {
            link: LinkInfo { tasks: 0, ..link.clone() },
            greeting: own_greeting(hosted, &link.name).ok(),
            own_id: own_id(hosted).ok(),
        }
    }
}

pub(super) async fn keep_greeting(
    (DomainHost { node, hosted }, mut changes): (DomainHost, watch::Receiver<LinkInfo>),
) {
    let name = changes.borrow().name.clone();
    let slot = node.links.slot(&name);
    let mut report = Report { node: &node, name: &name, is_up: None };
    let mut retry = RETRY_MIN;
    loop {
        let news = News::read(&hosted, &changes.borrow_and_update().clone());
        let (mut pause, mut is_connected) = (HELLO_INTERVAL, false);
        if news.link.is_removed {
            report.clear();
        } else if !news.link.may_dial {
            report.update(&news.link, None, None);
        } else {
            let failure = say_hello(&node, &hosted, &news.link).await.err();
            is_connected = failure.is_none();
            (pause, retry) = match is_connected {
                true => (HELLO_INTERVAL, RETRY_MIN),
                false => (retry, (retry * 2).min(RETRY_MAX)),
            };
            let has_other_id = failure.as_ref().is_some_and(|it| it.kind == DialFailure::OtherId);
            let contradicted_id = news.link.approved_id.filter(|_| has_other_id);
            // The greeting may have changed the link.
            let link = find_link(&hosted, &name);
            let failure = failure.map(|error| error.reason);
            report.update(link.as_ref().unwrap_or(&news.link), failure, contradicted_id);
        }
        let due = Instant::now() + pause;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let has_news = changes.has_changed().unwrap_or(false)
                && News::read(&hosted, &changes.borrow_and_update().clone()) != news;
            if has_news || Instant::now() >= due || is_connected && slot.connection().is_none() {
                break;
            }
        }
    }
}

/// Greets on the link's connection, or else on a new connection. A failure leaves no connection.
async fn say_hello(node: &Node, hosted: &HostedDomain, link: &LinkInfo) -> Result<(), DialError> {
    let slot = node.links.slot(&link.name);
    let tls = load_tls(node, &link.name).await.inspect_err(|_| slot.set_connection(None))?;
    slot.update_health(|health| {
        health.renew_after = tls.as_ref().map(LinkTls::renew_after);
        health.lifetime = tls.as_ref().map(|tls| tls.material.first_to_end());
    });
    let Connected { connection, is_new } = connect(node, hosted, link, tls.as_ref()).await?;
    if is_new || greet(node, hosted, &connection).await.is_ok() {
        return Ok(());
    }
    slot.discard(&connection);
    connect(node, hosted, link, tls.as_ref()).await.map(drop)
}

/// The finding, the metrics and the log lines of a link, which end with the greeter.
struct Report<'a> {
    node: &'a Node,
    name: &'a str,
    /// The last logged state.
    is_up: Option<bool>,
}

impl Report<'_> {
    /// `failure` is the reason why the last greeting has failed. `contradicted_id` is the id of the
    /// link at that time, if an endpoint has claimed another id.
    fn update(
        &mut self,
        link: &LinkInfo,
        failure: Option<String>,
        contradicted_id: Option<DomainId>,
    ) {
        let problem = match (link.is_usable, failure) {
            (true, failure) => failure,
            (false, None) => Some(link.reason.clone()),
            (false, Some(failure)) => Some(format!("{}. {failure}", link.reason)),
        };
        let is_up = problem.is_none();
        if self.is_up.replace(is_up) != Some(is_up) {
            match &problem {
                None => info!(link = self.name, "the link is up"),
                Some(reason) => warn!(link = self.name, reason, "the link carries no keys"),
            }
        }
        match problem {
            Some(detail) => {
                self.node.findings.raise_broken_link(self.name, &detail, contradicted_id)
            }
            None => self.node.findings.clear(FindingKind::LinkBroken, self.name),
        }
        self.node.links.slot(self.name).update_health(|health| health.is_up = is_up);
    }

    fn clear(&mut self) {
        self.is_up = None;
        self.node.findings.clear(FindingKind::LinkBroken, self.name);
        let slot = self.node.links.slot(self.name);
        slot.set_connection(None);
        slot.clear_health();
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}
