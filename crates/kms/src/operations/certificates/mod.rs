//! The inventory, the revocation and the renewal of certificates. docs/design/trust.md has the
//! reasons.

mod certificate_order;
mod common;
mod create_enrolment_token;
mod enrol_client;
mod first_operators;
mod inventory;
mod issue_certificate;
mod issuing_ca;
mod list_certificates;
mod machines;
mod nodes;
mod people;
mod prune;
mod renew_certificate;
mod revoke_certificate;
mod successor;
mod token_name;
mod token_seed;
mod token_terms;

pub(crate) use create_enrolment_token::CreateEnrolmentToken;
pub(crate) use enrol_client::EnrolClient;
pub(crate) use first_operators::FirstOperators;
pub use inventory::{certificate_status, find_expiring_certificates, find_principal_refusal};
pub(crate) use issue_certificate::{IssueCertificate, PrepareCertificate};
pub use issuing_ca::read_issuing_ca;
pub(crate) use issuing_ca::{CreateIssuingCa, EnableIssuingCa, GetIssuingCa, RetireIssuingCa};
pub(crate) use list_certificates::ListCertificates;
pub use list_certificates::read_certificates;
pub use machines::{MACHINES_MAX, comes_from_token};
pub use nodes::{
    CertificateWrites, issue_for_restore, record_recovered_node, revoke_node, revokes_removed_nodes,
};
pub use prune::PruneProgress;
pub(crate) use renew_certificate::RenewCertificate;
pub(crate) use revoke_certificate::RevokeCertificate;
