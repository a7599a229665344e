//! Fetches the principals and the inventory of certificates, which together tell who has enrolled.

use conclave_analysis::enrolments::Enrolments;
use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::v1::{
    CertificateInfo, ListCertificatesRequest, ListPrincipalsRequest, PrincipalInfo,
};

use crate::calls::{all_pages, except};
use crate::error::InspectError;

/// The name of the error below the feature level of certificates.
const TOO_EARLY: &str = Exception::UnsupportedOperation.name();

/// The enrolments of the domain. Needs the rights to list principals and certificates.
pub async fn fetch(client: &Client) -> Result<Enrolments, InspectError> {
    Ok(Enrolments::new(&fetch_principals(client).await?, &fetch_inventory_if_any(client).await?))
}

/// The whole inventory of certificates.
pub async fn fetch_inventory(client: &Client) -> Result<Vec<CertificateInfo>, InspectError> {
    all_pages(client, |marker| async move {
        let request = ListCertificatesRequest { limit: Some(1000), marker };
        let page = client.list_certificates(request).await?.value;
        Ok((page.certificates, page.next_marker))
    })
    .await
}

/// Like [`fetch_inventory`], but empty in a domain that has no inventory yet.
pub async fn fetch_inventory_if_any(client: &Client) -> Result<Vec<CertificateInfo>, InspectError> {
    Ok(except(TOO_EARLY, fetch_inventory(client).await)?.unwrap_or_default())
}

/// All principals.
pub async fn fetch_principals(client: &Client) -> Result<Vec<PrincipalInfo>, InspectError> {
    all_pages(client, |marker| async move {
        let request = ListPrincipalsRequest { limit: Some(1000), marker };
        let page = client.list_principals(request).await?.value;
        Ok((page.principals, page.next_marker))
    })
    .await
}
