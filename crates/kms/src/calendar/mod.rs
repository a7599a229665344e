//! The *calendar*: everything that ends, with the time to act, who can act, and how.
//!
//! [`list_ends`] turns [`Facts`] into [`Row`]s. A row is *due* from the start of its notice until its
//! remedy is done, and so also after its end. `doctor`, the console, the agent and the nodes' metric
//! each pass the facts that they have, and only display the rows.
//!
//! A test makes each credential and each end date in the protos name its [`RowKind`], or the reason
//! why it has none.
//!
//! | file | rows |
//! |---|---|
//! | `files` | the certificates and CAs in the files of nodes, of the caller and of an agent |
//! | `clients` | the certificates in the inventory |
//! | `teams` | the further accounts that run out of people |
//! | `other_ends` | access keys, imported material, the CAs of issuers, and proofs of shares |

mod clients;
mod facts;
mod files;
mod holdings;
mod other_ends;
mod remedy;
mod row;
mod teams;

pub use facts::{Facts, OwnCertificate, Records, list_end_dates, to_end_date};
pub(crate) use holdings::KEPT_MS;
pub use holdings::{is_client_certificate, last_valid_ms, may_sign_in};
pub use remedy::{ENABLE_NEXT_CA, PROVE_SHARE, REPLACE_ACCESS_KEY, REPLACE_XKS_FILES};
pub use row::{Actor, Row, RowKind};

/// Everything in `facts` that ends, the earliest end first. Each end has one row.
pub fn list_ends(facts: &Facts) -> Vec<Row> {
    let holdings = holdings::Holdings::new(facts);
    let mut rows = clients::list_clients(facts, &holdings);
    rows.extend(teams::list_teams(facts, &holdings));
    rows.extend(other_ends::list_other_ends(facts));
    files::add_files(facts, &mut rows);
    rows.sort_by_key(|row| row.end_ms);
    rows
}
