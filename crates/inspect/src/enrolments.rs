//! Fetches the principals and the inventory of certificates, which together tell who has enrolled.

use conclave_analysis::enrolments::Enrolments;
use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::v1::{
    CertificateInfo, ListCertificatesRequest, ListPrincipalsRequest, PrincipalInfo,
};

use crate::calls::except;
use crate::error::InspectError;
use crate::pages::all_pages;

/// The name of the error below the feature level of certificates.
const TOO_EARLY: &str = Exception::UnsupportedOperation.name();

/// The enrolments of the domain. Needs the rights to list principals and certificates.
pub async fn fetch(client: &Client) -> Result<Enrolments, InspectError> {
    Ok(Enrolments::new(&fetch_principals(client).await?, &fetch_inventory_if_any(client).await?))
}

/// The whole inventory of certificates.
pub async fn fetch_inventory(client: &Client) -> Result<Vec<CertificateInfo>, InspectError> {
    let request = ListCertificatesRequest { limit: Some(1000), ..Default::default() };
    Ok(all_pages(client, request).await?.items)
}

/// Like [`fetch_inventory`], but empty in a domain that has no inventory yet.
pub async fn fetch_inventory_if_any(client: &Client) -> Result<Vec<CertificateInfo>, InspectError> {
    Ok(except(TOO_EARLY, fetch_inventory(client).await)?.unwrap_or_default())
}

/// All principals.
pub async fn fetch_principals(client: &Client) -> Result<Vec<PrincipalInfo>, InspectError> {
    let request = ListPrincipalsRequest { limit: Some(1000), ..Default::default() };
    Ok(all_pages(client, request).await?.items)
}
