//! Credentials that are exchanged for the token in a file, as in Kubernetes.
//!
//! `object_store` reads that file on the calling thread, or on the blocking pool of the calling
//! runtime. So its provider runs on a neighbour's thread, in a runtime of its own. The HTTP requests
//! go back to the main runtime, which owns the connections and the lookups of names.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_neighbour::Neighbour;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider,
};
use object_store::client::{HttpClient, HttpConnector, SpawnService};
use object_store::{ClientOptions, CredentialProvider};
use tokio::runtime;
use tokio::sync::Mutex;

use super::transport::Transport;
use crate::neighbours::{NODE_WAIT_MAX, call};

/// Saves a thread for each request. The library renews credentials five minutes before they expire.
const REUSE_TIME: Duration = Duration::from_secs(10);

/// Wraps the credentials of `builder`, if they come from a token file.
pub(super) fn isolate_token_file(
    builder: AmazonS3Builder,
    transport: &Transport,
) -> object_store::Result<AmazonS3Builder> {
    let value = |key| builder.get_config_value(&key);
    let web_identity = value(Key::RoleArn).and(value(Key::WebIdentityTokenFile));
    let file = web_identity.or(value(Key::ContainerAuthorizationTokenFile));
    let Some(file) = file.filter(|_| value(Key::AccessKeyId).is_none()) else { return Ok(builder) };
    // A check of the configuration has no runtime, and sends no request.
    let Ok(runtime) = runtime::Handle::try_current() else { return Ok(builder) };
    let connector = MainRuntimeConnector { transport: transport.clone(), runtime };
    let provider = builder.clone().with_http_connector(connector).build()?.credentials().clone();
    let neighbour = Neighbour::new(format!("the S3 token file {file} or its token service"));
    let credentials = TokenFileCredentials { provider, neighbour, last: Mutex::default() };
    Ok(builder.with_credentials(Arc::new(credentials)))
}

#[derive(Debug)]
struct TokenFileCredentials {
    provider: AwsCredentialProvider,
    neighbour: Neighbour,
    last: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

#[async_trait::async_trait]
impl CredentialProvider for TokenFileCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut last = self.last.lock().await;
        if let Some((fetched, credential)) = &*last
            && fetched.elapsed() < REUSE_TIME
        {
            return Ok(Arc::clone(credential));
        }
        let provider = Arc::clone(&self.provider);
        let fetch = move || {
            let runtime = runtime::Builder::new_current_thread().enable_time().build();
            runtime.map_err(to_store_error)?.block_on(provider.get_credential())
        };
        let fetched = call(&self.neighbour, NODE_WAIT_MAX, fetch).await;
        let credential = fetched.map_err(to_store_error)??;
        *last = Some((Instant::now(), Arc::clone(&credential)));
        Ok(credential)
    }
}

#[derive(Debug)]
struct MainRuntimeConnector {
    transport: Transport,
    runtime: runtime::Handle,
}

impl HttpConnector for MainRuntimeConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let transport = self.transport.with_options(options);
        Ok(HttpClient::new(SpawnService::new(transport, self.runtime.clone())))
    }
}

fn to_store_error(error: io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: error.into() }
}
