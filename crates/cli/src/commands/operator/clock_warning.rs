//! Warns of a node's wrong clock before it gets operator shares: a node that opens accepts its clock.

use std::io::{self, IsTerminal};
use std::time::Duration;

use conclave_analysis::health::describe_clock_offset;
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_proto::v1::StatusRequest;

use crate::app::App;
use crate::output::Format;

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// `client` is pinned to the node. A failed call is left to the command itself to report.
pub(super) async fn warn_of_wrong_clock(app: &App, client: &Client, will_prompt: bool) {
    let client = client.with_retries(false).with_probe_timeout(STATUS_TIMEOUT);
    let began_ms = now_ms();
    let Ok(reply) = client.status(StatusRequest { local_only: true }).await else { return };
    let time_ms = began_ms..=now_ms();
    // A sealed node proves nothing, so none of its texts is shown.
    let sealed = reply.value.nodes.iter().find(|node| !node.is_open());
    if let Some(offset) = sealed.and_then(|node| describe_clock_offset(node, &time_ms)) {
        let warning = format!(
            "the clock of {} {offset}. Correct the wrong one first: if most nodes open \
             with clocks that are ahead, keys are destroyed early, and the cluster time cannot go back.",
            reply.endpoint
        );
        // JSON output has its warnings at the end, which is too late for a person who types shares.
        if will_prompt && app.output() == Format::Json && io::stdin().is_terminal() {
            app.print_note(&format!("warning: {warning}"));
        }
        app.report_warning(&warning);
    }
}
