//! The domains of an agent, and the choice of the domain for a request.
//!
//! The choice needs only the head of a request. Each domain has its own client, with its own
//! connections, health checks and recovery time, so the failure of a domain affects no other domain.

use conclave_aws::AwsError;
use conclave_aws::sigv4::Signature;
use conclave_client::Client;
use conclave_pki::TlsFiles;
use conclave_proto::v1::AwsRequest;
use futures::future::join_all;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;

use crate::app::{ClientOptions, Profiles};
use crate::error::CliError;
use crate::tls_files::{RenewalPolicy, have_common_file, load_tls, reload_forever, renew_forever};

/// The domains of an agent.
pub(crate) struct Routes {
    list: Vec<Route>,
    /// The region of unsigned requests.
    unsigned_region: Option<String>,
    /// Whether the only domain serves the requests for all regions.
    ignores_region: bool,
}

struct Route {
    /// The name of the profile. `None` for the only domain of an agent without profiles.
    region: Option<String>,
    client: Client,
    tls: TlsFiles,
}

impl Routes {
    /// Sends every request to one domain, whose nodes check the region.
    pub(crate) fn single(client: &Client, tls: TlsFiles) -> Self {
        // The health checks report failures, so calls report none.
        let client = client.balanced().on_retryable_failure(|_| ());
        let list = vec![Route { region: None, client, tls }];
        Self { list, unsigned_region: None, ignores_region: false }
    }

    /// Sends every request to one domain, whatever region the request names.
    pub(crate) fn single_for_any_region(client: &Client, tls: TlsFiles) -> Self {
        Self { ignores_region: true, ..Self::single(client, tls) }
    }

    /// Serves each profile under its name. Opens no connection.
    pub(crate) fn by_region(
        profiles: &Profiles,
        unsigned_region: Option<&str>,
        options: &ClientOptions<'_>,
    ) -> Result<Self, CliError> {
        let mut list = Vec::new();
        for profile in profiles.iter() {
            let client = options.client_of(profile).map_err(|error| {
                CliError::Usage(format!("the profile {} is unusable: {error}", profile.name))
            })?;
            let region = Some(profile.name.clone());
            list.push(Route { region, client: client.balanced(), tls: profile.tls.clone() });
        }
        Ok(Self {
            list,
            unsigned_region: unsigned_region.map(str::to_owned),
            ignores_region: false,
        })
    }

    /// Empty without profiles.
    pub(super) fn regions(&self) -> Vec<&str> {
        self.list.iter().filter_map(|route| route.region.as_deref()).collect()
    }

    /// The client for the region that the caller has named. An unsigned request gets the default
    /// region, so that the node checks the profile's name too.
    pub(super) fn select(
        &self,
        head: &Parts,
        request: &mut AwsRequest,
    ) -> Result<&Client, AwsError> {
        if let [Route { region: None, client, .. }] = &self.list[..] {
            if self.ignores_region {
                request.region.clear();
            }
            return Ok(client);
        }
        // An unreadable signature, or a signature in the query, may name another region than the
        // default. Such a request does not count as unsigned.
        let has_query = head.uri.query().is_some_and(|query| !query.is_empty());
        if has_query || head.headers.contains_key(AUTHORIZATION) {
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
        } else {
            request.region = self.unsigned_region.clone().ok_or_else(|| {
                let message = "An unsigned request names no region; sign the request, or start the agent with --profile";
                AwsError::refusal("MissingAuthenticationTokenException", message)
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

    /// Checks the health of the nodes, and reloads and renews the certificates. Never returns.
    pub(super) async fn maintain(&self, renewal: Option<RenewalPolicy>, log: &dyn Fn(&str)) {
        for Route { region, .. } in self.list.iter().filter(|route| self.is_shared(route)) {
            if renewal.is_some_and(|policy| policy.is_demanded) {
                let name = region.as_deref().unwrap_or_default();
                log(&format!(
                    "warning: not renewing the certificate of the profile {name}, because another profile has the same files; give each profile a copy"
                ));
            }
        }
        let maintain =
            |route| Route::maintain(route, renewal.filter(|_| !self.is_shared(route)), log);
        join_all(self.list.iter().map(maintain)).await;
    }

    /// Whether several domains get the certificate of `route`. Only the renewing domain would
    /// accept a renewed certificate.
    fn is_shared(&self, route: &Route) -> bool {
        self.list.iter().filter(|other| have_common_file(&other.tls, &route.tls)).count() > 1
    }
}

impl Route {
    async fn maintain(&self, renewal: Option<RenewalPolicy>, log: &dyn Fn(&str)) {
        let place = self.region.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();
        // Without profiles, `App::tls` has given this warning.
        if self.region.is_some()
            && let Some(text) = load_tls(&self.tls).ok().and_then(|tls| tls.warning())
        {
            log(&format!("warning{place}: {text}"));
        }
        let checking = self.client.check_health(|endpoint, problem| match problem {
            Some(problem) => log(&format!("warning: avoiding {endpoint}{place}: {problem}")),
            None => log(&format!("{endpoint}{place} is ready again")),
        });
        let reloading = reload_forever(
            &self.tls,
            |tls| Ok(self.client.replace_tls(tls)?),
            |error| log(&format!("warning: keeping the previous certificate{place}: {error}")),
        );
        let renewing = async {
            let Some(policy) = renewal else { return };
            let log = |line: &str| match &self.region {
                Some(name) => log(&format!("{line} (profile {name})")),
                None => log(line),
            };
            renew_forever(&self.client, &self.tls, policy, log).await;
        };
        tokio::join!(checking, reloading, renewing);
    }
}
