//! The choice of the domain for a request.
//!
//! The choice needs only the head of a request. Each domain has its own client, with its own
//! connections, batches, health checks and recovery time, so the failure of a domain affects no other
//! domain.

use conclave_aws::AwsError;
use conclave_aws::sigv4::Signature;
use conclave_client::{Client, JoiningClient};
use conclave_proto::v1::AwsRequest;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;

/// The domains of an agent.
#[derive(Clone)]
pub struct Routes {
    list: Vec<Route>,
    /// The region of unsigned requests.
    unsigned_region: Option<String>,
    /// Whether the only domain serves the requests for all regions.
    ignores_region: bool,
}

#[derive(Clone)]
struct Route {
    /// The name of the profile. `None` for the only domain of an agent without profiles.
    region: Option<String>,
    client: JoiningClient,
}

impl Routes {
    /// Sends every request to one domain, whose nodes check the region.
    pub fn single(client: Client) -> Self {
        let list = vec![Route { region: None, client: JoiningClient::new(client) }];
        Self { list, unsigned_region: None, ignores_region: false }
    }

    /// Lets the only domain serve every request, whatever region the request names.
    #[must_use]
    pub fn for_any_region(self) -> Self {
        Self { ignores_region: true, ..self }
    }

    /// Serves each domain under the name of its region.
    pub fn by_region(clients: Vec<(String, Client)>, unsigned_region: Option<&str>) -> Self {
        let list = clients
            .into_iter()
            .map(|(name, client)| Route { region: Some(name), client: JoiningClient::new(client) })
            .collect();
        Self { list, unsigned_region: unsigned_region.map(str::to_owned), ignores_region: false }
    }

    /// Replaces the clients, in the order in which the domains were given.
    pub fn replace_clients(&mut self, clients: impl Iterator<Item = Client>) {
        for (route, client) in self.list.iter_mut().zip(clients) {
            route.client = JoiningClient::new(client);
        }
    }

    /// The client for requests that name no region.
    pub fn default_client(&self) -> Option<&JoiningClient> {
        self.list
            .iter()
            .find(|route| route.region == self.unsigned_region)
            .map(|route| &route.client)
    }

    /// Empty without profiles.
    pub fn regions(&self) -> Vec<&str> {
        self.list.iter().filter_map(|route| route.region.as_deref()).collect()
    }

    /// The client for the region that the caller has named. An unsigned request gets the default
    /// region, so that the node checks the profile's name too. `is_verified` tells that the request
    /// has a valid signature, so its body needs no second hash.
    pub(super) fn select(
        &self,
        head: &Parts,
        request: &mut AwsRequest,
        is_verified: bool,
    ) -> Result<&JoiningClient, AwsError> {
        if let [Route { region: None, client, .. }] = &self.list[..] {
            if self.ignores_region {
                request.region.clear();
            }
            return Ok(client);
        }
        // An unreadable signature, or a signature in the query, may name another region than the
        // default. Such a request does not count as unsigned.
        let has_query = head.uri.query().is_some_and(|query| !query.is_empty());
        if !has_query && !head.headers.contains_key(AUTHORIZATION) {
            request.region = self.unsigned_region.clone().ok_or_else(|| {
                let message = "An unsigned request names no region; sign the request, or start the agent with --profile";
                AwsError::refusal("MissingAuthenticationTokenException", message)
            })?;
        } else if !is_verified {
            Signature::parse(head, &request.body).map_err(|error| {
                let reason = match error.name.as_str() {
                    "MissingAuthenticationTokenException" => {
                        "Give one Authorization header in ASCII, and no query string"
                    }
                    _ => &error.message,
                };
                let message = format!("The signature names no region. {reason}");
                AwsError::refusal("IncompleteSignatureException", message)
            })?;
        }
        let route = self.list.iter().find(|route| route.region.as_ref() == Some(&request.region));
        route.map(|route| &route.client).ok_or_else(|| {
            let message = format!(
                "Credential should be scoped to a valid region: the agent has profiles only for {}",
                self.regions().join(", ")
            );
            AwsError::refusal("InvalidSignatureException", message)
        })
    }
}
