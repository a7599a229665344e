//! The AWS API, for clients that cannot present a certificate or know only one endpoint.
//!
//! The nodes speak this protocol themselves, so the agent forwards each request unparsed. With
//! profiles, the agent serves several domains, and the region of a signature chooses among them.

mod credentials;
mod entrance;
mod forward;
mod routes;

use std::sync::Arc;

pub use self::credentials::{ID as ACCESS_KEY_ID, LocalAccessKey, credentials_file};
pub use self::entrance::Entrance;
use self::forward::Forwarder;
pub use self::routes::Routes;
use crate::net::serve_http;

/// Serves until `stop` completes, and then drains the connections. `log` gets the warnings.
pub async fn serve(
    Entrance { listener, admission }: Entrance,
    routes: Routes,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let forwarder = Arc::new(Forwarder { routes, admission });
    tokio::select! {
        () = serve_http(listener, Arc::clone(&forwarder), log, stop) => {}
        () = forwarder.admission.reload_forever(log) => {}
    }
}
