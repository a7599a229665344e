//! Reads the records for the calendar, as far as the caller's rights allow.

use std::time::Duration;

use conclave_analysis::access::{Kinds, Manifest, Model};
use conclave_analysis::account::CallerAccount;
use conclave_analysis::health::Observation;
use conclave_analysis::health::calendar::Calendar;
use conclave_client::Client;
use conclave_kms::calendar::Records;
use conclave_proto::Feature;
use conclave_proto::v1::{self, StatusResponse};

use crate::access::load;
use crate::calls::{ACCESS_DENIED, except, retry_throttled, search_keys};
use crate::error::InspectError;
use crate::pages::all_pages;

/// Keeps `doctor` fast in a large or throttled domain. A long timeout of the client raises it.
const TIME_MAX: Duration = Duration::from_secs(20);
const OLDER_NODES: &str = "the configured, link and XKS certificates of nodes, proofs of shares \
    before they end, the people of further accounts, the CAs of issuers and imported key material, \
    until all nodes have version 0.6";

/// The calendar of a serving cluster. After a failed read, it has the rows so far, and names the rest.
pub async fn read_calendar(client: &Client, seen: &Observation) -> Calendar {
    let mut reader = CalendarReader {
        client,
        status: &seen.status,
        with_accounts: true,
        records: Records::default(),
        gaps: Vec::new(),
    };
    let limit = TIME_MAX.max(client.timeout() / 3 * 2);
    let cause = match tokio::time::timeout(limit, reader.read_all()).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(format!("a read ended in {}", error.name())),
        Err(_) => Some("reading takes too long; raise --timeout".to_owned()),
    };
    let CalendarReader { records, mut gaps, .. } = reader;
    gaps.extend(cause.map(|cause| format!("the ends in the cluster's records, because {cause}")));
    let mut calendar = seen.to_calendar(records);
    calendar.gaps = gaps;
    calendar
}

/// Only the records about the clients of the caller's own account. A denial leaves its part out.
pub async fn read_client_records(
    client: &Client,
    status: &StatusResponse,
    model: &Model,
) -> Result<Records, InspectError> {
    let mut reader = CalendarReader {
        client,
        status,
        with_accounts: false,
        records: Records::default(),
        gaps: Vec::new(),
    };
    reader.read_credentials(model).await?;
    Ok(reader.records)
}

struct CalendarReader<'a> {
    client: &'a Client,
    status: &'a StatusResponse,
    /// Whether the first account also reads the people and certificates of the others.
    with_accounts: bool,
    records: Records,
    gaps: Vec<String>,
}

impl CalendarReader<'_> {
    async fn read_all(&mut self) -> Result<(), InspectError> {
        let client = self.client;
        let model = load(client, Kinds::default(), &Manifest::default()).await?;
        // An unreachable node reports the level 0.
        let newest_level = Feature::ApprovedCertificates.level();
        let has_older_node =
            self.status.nodes.iter().any(|node| (1..newest_level).contains(&node.feature_level));
        if has_older_node {
            self.gaps.push(OLDER_NODES.to_owned());
        }
        self.read_credentials(&model).await?;
        if has_older_node {
            return Ok(());
        }
        if !model.account.is_further() && Feature::FollowedIssuers.is_in(model.feature_level) {
            let call = retry_throttled(client, || client.list_issuers(v1::ListIssuersRequest {}));
            let issuers =
                self.read(&model, "the CAs of issuers", "conclave:ListIssuers", call).await?;
            self.records.issuers = issuers.map(|reply| reply.value.issuers).unwrap_or_default();
        }
        let call = fetch_expiring_keys(client);
        let keys = self.read(&model, "imported key material", "kms:ListKeys", call).await?;
        self.records.keys = keys.unwrap_or_default();
        Ok(())
    }

    async fn read_credentials(&mut self, model: &Model) -> Result<(), InspectError> {
        let client = self.client;
        self.records.principals = model.principals.values().cloned().collect();
        self.records.approvers.clone_from(&model.settings.info().approvers);
        if !Feature::Certificates.is_in(model.feature_level) {
            self.records.ca = Some(v1::GetIssuingCaResponse::default());
            self.gaps.push("the clients, until `conclave upgrade finalize`".to_owned());
            return Ok(());
        }
        let call = retry_throttled(client, || client.get_issuing_ca(v1::GetIssuingCaRequest {}));
        let ca = self.read(model, "the issuing CA", "conclave:GetIssuingCa", call).await?;
        self.records.ca = ca.map(|reply| reply.value);
        self.read_clients(model).await
    }

    async fn read_clients(&mut self, model: &Model) -> Result<(), InspectError> {
        const CLIENTS: &str = "the other clients";
        let client = self.client;
        if !model.known.principals {
            self.gaps.push(format!("{CLIENTS}, without conclave:ListPrincipals"));
            return Ok(());
        }
        if self.with_accounts && matches!(model.account, CallerAccount::First { .. }) {
            let request = v1::ListAccountsRequest { with_people: true, ..Default::default() };
            let call = all_pages(client, request);
            let part = "the people of further accounts";
            let accounts = self.read(model, part, "conclave:ListAccounts", call).await?;
            self.records.accounts = accounts.map(|listed| listed.items).unwrap_or_default();
        }
        let request = v1::ListCertificatesRequest {
            limit: Some(1000),
            all_accounts: !self.records.accounts.is_empty(),
            ..Default::default()
        };
        let call = all_pages(client, request);
        let inventory = self.read(model, CLIENTS, "conclave:ListCertificates", call).await?;
        self.records.inventory = inventory.map(|listed| listed.items);
        Ok(())
    }

    /// Skips a call that is certain to be denied, to keep the denial out of the audit log. Notes the
    /// `part` of the calendar that a denial leaves out.
    async fn read<T>(
        &mut self,
        model: &Model,
        part: &str,
        action: &str,
        call: impl Future<Output = Result<T, impl Into<InspectError>>>,
    ) -> Result<Option<T>, InspectError> {
        let found = match model.denial_of_caller(action, "*") {
            Some(_) => None,
            None => {
                let result: Result<T, InspectError> = call.await.map_err(Into::into);
                except(ACCESS_DENIED, result)?
            }
        };
        if found.is_none() {
            self.gaps.push(format!("{part}, without {action}"));
        }
        Ok(found)
    }
}

/// Only the keys that the caller may describe.
async fn fetch_expiring_keys(client: &Client) -> Result<Vec<v1::KeyMetadata>, InspectError> {
    let mut keys = Vec::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let request = v1::SearchKeysRequest {
            limit: Some(1000),
            marker,
            sort: "id".to_owned(),
            has_expiring_material: true,
            ..Default::default()
        };
        let page = search_keys(client, request).await?;
        keys.extend(page.keys.into_iter().filter_map(|key| key.key_metadata));
        next = page.next_marker;
    }
    Ok(keys)
}
