//! Spreads the requests of `conclave bench --all-keys` over the account's keys.

use std::sync::Arc;

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_inspect::KeyPages;
use conclave_load::LoadClient;

use super::args::BenchArgs;
use super::operation::{BenchClient, BenchRequest, Operation};
use crate::app::App;
use crate::error::CliError;

/// Makes requests for random keys.
pub(super) struct Spread {
    /// Never empty.
    key_ids: Vec<String>,
    op: Operation,
    plaintext: Vec<u8>,
}

impl Spread {
    pub(super) async fn over_all_keys(app: &App, args: &BenchArgs) -> Result<Self, CliError> {
        if !args.op.takes_any_key() {
            let problem = "--all-keys needs --op encrypt, data-key, mac or a signature";
            return Err(CliError::Usage(problem.to_owned()));
        }
        let client = app.client_without_request_id()?;
        let mut key_ids = Vec::new();
        let mut pages = KeyPages::new(&[], usize::MAX);
        while let Some(page) = pages.read_next(&client).await? {
            key_ids.extend(page.keys.into_iter().map(|key| key.key_id));
        }
        if key_ids.is_empty() {
            let problem = "the account has no keys; create some with --op create-key";
            return Err(CliError::NotDone(problem.to_owned()));
        }
        Ok(Self { key_ids, op: args.op, plaintext: args.plaintext() })
    }

    pub(super) fn choose_key(&self) -> String {
        let mut random = [0; size_of::<usize>()];
        SystemEntropy.fill(&mut random);
        self.key_ids[usize::from_ne_bytes(random) % self.key_ids.len()].clone()
    }
}

/// A client that gets a new request for each call if it has a [`Spread`].
pub(super) struct SpreadClient {
    pub(super) client: BenchClient,
    pub(super) spread: Option<Arc<Spread>>,
}

impl LoadClient for SpreadClient {
    async fn call(&mut self) -> Result<(), String> {
        if let Some(spread) = &self.spread {
            let plaintext = spread.plaintext.clone();
            let next = BenchRequest::new(spread.op, spread.choose_key(), plaintext, Vec::new());
            match &mut self.client {
                BenchClient::Grpc(_, request) | BenchClient::Batch(_, request, _) => {
                    *request = Arc::new(next);
                }
                BenchClient::Aws(client) => {
                    client.set_body(next.json().map_err(|error| error.to_string())?.1);
                }
            }
        }
        self.client.call().await
    }
}
