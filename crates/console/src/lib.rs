//! The web console: a page, and a server that turns the page's calls into calls to a cluster.
//!
//! The console is a client without rights of its own. A *personal* console acts with its user's
//! certificate. A *team* console acts with the temporary credentials of each person. The console
//! caches no response of the cluster, so the nodes authorize everything that a person sees.
//!
//! | module | job |
//! |---|---|
//! | `web` | connections, the checks of Host and Origin, the page's files, responses |
//! | `sign_in` | single-use links, OpenID Connect and sessions |
//! | `command` | the command lines that the page shows |
//! | `api` | the calls of the page, and the table of those that change something |
//! | `console` | the routes |

mod api;
mod command;
mod console;
mod domain;
mod drill;
mod error;
mod powershell;
mod sign_in;
mod web;

pub use console::Console;
pub use domain::{CertificateAccess, Domain};
pub use drill::DrillRunner;
pub use error::{CallError, SetupError};
pub use sign_in::oidc_messages;
pub use sign_in::{Provider, ProviderConfig};
pub use web::{Origin, TlsConfig};
