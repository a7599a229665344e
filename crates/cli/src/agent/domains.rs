//! The domains of an agent: their clients, health checks and certificates.

use std::sync::Arc;
use std::time::Duration;

use conclave_agent::Cluster;
use conclave_agent::aws::Routes;
use conclave_client::Client;
use conclave_pki::TlsFiles;
use futures::future::join_all;

use crate::app::{ClientOptions, Profiles};
use crate::error::CliError;
use crate::tls_files::{
    Fallback, RenewalPolicy, await_usable, check_record_forever, count_users, reload_forever,
    renew_forever,
};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The domains of an agent.
pub(crate) struct Domains {
    list: Vec<Domain>,
    pub(crate) routes: Routes,
}

struct Domain {
    /// The name of the profile. `None` for the only domain of an agent without profiles.
    region: Option<String>,
    client: Client,
    tls: TlsFiles,
}

impl Domains {
    /// Sends every request to one domain, whose nodes check the region.
    pub(crate) fn single(client: &Client, tls: TlsFiles) -> Self {
        // The health checks report failures, so calls report none.
        let client = client.balanced().on_retryable_failure(|_| ());
        let routes = Routes::single(client.clone());
        Self { list: vec![Domain { region: None, client, tls }], routes }
    }

    /// Sends every request to one domain, whatever region the request names.
    pub(crate) fn single_for_any_region(client: &Client, tls: TlsFiles) -> Self {
        let Self { list, routes } = Self::single(client, tls);
        Self { list, routes: routes.for_any_region() }
    }

    /// Serves each profile under its name. Opens no connection.
    pub(crate) async fn by_region(
        profiles: &Profiles,
        unsigned_region: Option<&str>,
        options: &ClientOptions<'_>,
    ) -> Result<Self, CliError> {
        let mut list = Vec::new();
        for (profile, client) in profiles.iter().zip(options.clients_of(profiles).await?) {
            let region = Some(profile.name.clone());
            list.push(Domain { region, client: client.balanced(), tls: profile.tls.clone() });
        }
        let clients =
            list.iter().filter_map(|domain| Some((domain.region.clone()?, domain.client.clone())));
        Ok(Self { routes: Routes::by_region(clients.collect(), unsigned_region), list })
    }

    /// Lets each domain fall back on its previous pair. `may_renew` is false for `--renew never`.
    pub(super) async fn with_fallbacks(mut self, may_renew: bool) -> Self {
        let shared = join_all(self.list.iter().map(|domain| self.is_shared(domain))).await;
        for (domain, is_shared) in self.list.iter_mut().zip(shared) {
            let files = domain.tls.clone();
            let may_renew = may_renew && matches!(is_shared, Ok(false));
            let fallback = Fallback { files, may_renew, is_quiet: false };
            domain.client = fallback.attach(&domain.client);
        }
        self.routes.replace_clients(self.list.iter().map(|domain| domain.client.clone()));
        self
    }

    /// The domain for the protocols whose requests name no region.
    pub(super) fn default_cluster(&self) -> Result<Arc<dyn Cluster>, CliError> {
        let message = "only the AWS API can serve several domains; choose one with --profile";
        let client =
            self.routes.default_client().ok_or_else(|| CliError::Usage(message.to_owned()))?;
        Ok(Arc::new(client.clone()))
    }

    /// Keeps the clients from renewing their certificates, for a check.
    pub(super) fn without_fallbacks(mut self) -> Self {
        for domain in &mut self.list {
            domain.client = domain.client.without_fallback();
        }
        self.routes.replace_clients(self.list.iter().map(|domain| domain.client.clone()));
        self
    }

    /// A line for each domain that is out of reach, or does not accept the certificate.
    pub(super) async fn check(&self) -> Vec<String> {
        let check = async |domain: &Domain| {
            let error = domain.client.check_certificate().await.err()?;
            Some(format!("cannot use the cluster{}: {error}", domain.place()))
        };
        join_all(self.list.iter().map(check)).await.into_iter().flatten().collect()
    }

    /// Checks the health of the nodes, and reloads and renews the certificates. Never returns.
    pub(crate) async fn maintain(&self, renewal: Option<RenewalPolicy>, log: &dyn Fn(&str)) {
        let maintain = async |domain: &Domain| {
            domain.maintain(self.renewal_of(domain, renewal, log), log).await;
        };
        join_all(self.list.iter().map(maintain)).await;
    }

    /// Returns `renewal`, unless `domain` shares its files. Waits while they hang.
    async fn renewal_of(
        &self,
        domain: &Domain,
        renewal: Option<RenewalPolicy>,
        log: &dyn Fn(&str),
    ) -> Option<RenewalPolicy> {
        let policy = renewal?;
        loop {
            match self.is_shared(domain).await {
                Ok(false) => return Some(policy),
                Ok(true) => break,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
        if policy.is_demanded {
            let name = domain.region.as_deref().unwrap_or_default();
            log(&format!(
                "warning: not renewing the certificate of the profile {name}, because another profile has the same files; give each profile a copy"
            ));
        }
        None
    }

    /// Whether several domains get the certificate of `domain`. Only the renewing domain would
    /// accept a renewed certificate.
    async fn is_shared(&self, domain: &Domain) -> Result<bool, CliError> {
        Ok(count_users(&domain.tls, self.list.iter().map(|other| &other.tls)).await? > 1)
    }
}

impl Domain {
    /// Such as " in eu", for messages.
    fn place(&self) -> String {
        self.region.as_ref().map(|name| format!(" in {name}")).unwrap_or_default()
    }

    async fn maintain(
        &self,
        renewal: impl Future<Output = Option<RenewalPolicy>>,
        log: &dyn Fn(&str),
    ) {
        let place = self.place();
        // Without profiles, `App::tls` has checked the files.
        if let Some(name) = &self.region {
            let tls = await_usable(&self.client, &self.tls, name, log).await;
            if let Some(text) = tls.warning() {
                log(&format!("warning{place}: {text}"));
            }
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
            let Some(policy) = renewal.await else { return };
            let log = |line: &str| match &self.region {
                Some(name) => log(&format!("{line} (profile {name})")),
                None => log(line),
            };
            renew_forever(&self.client, &self.tls, policy, log).await;
        };
        tokio::join!(checking, reloading, renewing, check_record_forever(&self.client, &self.tls));
    }
}
