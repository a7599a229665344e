//! Reads a listing page by page.

use conclave_client::{Client, ClientError};
use conclave_proto::v1;
use futures::future::BoxFuture;

use crate::calls::retry_throttled;
use crate::error::InspectError;

/// The items of one or more pages.
pub struct Listing<T> {
    /// In the order of the service.
    pub items: Vec<T>,
    /// The Raft log index at which the last page was read. Zero if the operation reports none.
    pub read_index: u64,
}

/// A page, and the marker of the next page.
pub type Page<T> = (Listing<T>, Option<String>);

/// The request of an operation that returns pages.
pub trait PagedRequest {
    /// What the operation lists.
    type Item;

    /// Fetches the page at `marker`, whatever the request's own marker is.
    fn fetch<'a>(
        &self,
        client: &'a Client,
        marker: String,
    ) -> BoxFuture<'a, Result<Page<Self::Item>, ClientError>>;
}

/// Reads all pages, and repeats throttled calls.
pub async fn all_pages<R: PagedRequest>(
    client: &Client,
    request: R,
) -> Result<Listing<R::Item>, InspectError> {
    first_items(client, request, usize::MAX).await
}

/// Like [`all_pages`], but stops after `items_max` items.
pub async fn first_items<R: PagedRequest>(
    client: &Client,
    request: R,
    items_max: usize,
) -> Result<Listing<R::Item>, InspectError> {
    let mut items = Vec::new();
    let mut marker = String::new();
    loop {
        let (page, next) =
            retry_throttled(client, || request.fetch(client, marker.clone())).await?;
        items.extend(page.items);
        match next {
            Some(next) if items.len() < items_max => marker = next,
            _ => {
                items.truncate(items_max);
                return Ok(Listing { items, read_index: page.read_index });
            }
        }
    }
}

/// Each row has the request, the client's method, the item, and the items and read index of a page.
macro_rules! paged_requests {
    ($($request:ident, $method:ident, $item:ident, |$page:ident| $items:expr, $index:expr;)*) => {$(
        impl PagedRequest for v1::$request {
            type Item = v1::$item;

            fn fetch<'a>(
                &self,
                client: &'a Client,
                marker: String,
            ) -> BoxFuture<'a, Result<Page<Self::Item>, ClientError>> {
                let request = Self { marker, ..self.clone() };
                Box::pin(async move {
                    let mut $page = client.$method(request).await?.value;
                    let next = $page.next_marker.take();
                    Ok((Listing { read_index: $index, items: $items }, next))
                })
            }
        }
    )*};
}

paged_requests! {
    ListAccountsRequest, list_accounts, AccountInfo, |it| it.accounts, 0;
    ListAliasesRequest, list_aliases, AliasListEntry, |it| it.aliases, it.read_index;
    // The items are whole pages, because a page has either requests or uses of names.
    ListApprovalsRequest, list_approvals, ListApprovalsResponse, |it| vec![it], 0;
    ListCertificatesRequest, list_certificates, CertificateInfo, |it| it.certificates, 0;
    ListGrantsRequest, list_grants, GrantListEntry, |it| it.grants, it.read_index;
    ListKeyRotationsRequest, list_key_rotations, RotationsListEntry, |it| it.rotations, 0;
    ListKeysRequest, list_keys, KeyListEntry, |it| it.keys, it.read_index;
    ListPrincipalsRequest, list_principals, PrincipalInfo, |it| it.principals, it.read_index;
    ListResidencyViolationsRequest, list_residency_violations, ResidencyViolation, |it| it.violations, 0;
    ListRetirableGrantsRequest, list_retirable_grants, GrantListEntry, |it| it.grants, it.read_index;
    ListRolesRequest, list_roles, RoleInfo, |it| it.roles, 0;
    ListStoredKeysRequest, list_stored_keys, StoredKeyMetadata, |it| it.stored_keys, 0;
}
