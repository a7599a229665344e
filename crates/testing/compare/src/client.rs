//! A common interface to the clients of all three systems.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Client, ClientConfig, Endpoint};
use conclave_load::LoadClient;
use conclave_proto::v1;

use crate::target::{BoxError, Operation, PAYLOAD_BYTES, System, Target};
use crate::{aws, etcd, openbao};

/// A client that repeats one operation.
pub(crate) struct Worker {
    client: SystemClient,
    op: Operation,
}

enum SystemClient {
    Conclave { client: Client, key_id: String },
    Aws(Box<aws::Client>),
    Openbao(openbao::Client),
    Etcd(etcd::Client),
}

/// Creates `count` workers. Successive workers start at different nodes.
pub(crate) async fn create_workers(
    target: Target,
    op: Operation,
    count: u16,
) -> Result<Vec<Worker>, BoxError> {
    let target = Arc::new(target);
    let mut key_id = String::new();
    let mut workers = Vec::new();
    for number in 0..usize::from(count) {
        let client = match target.system {
            System::Conclave => {
                let client = conclave_client(&target, number)?;
                if number == 0 {
                    let created = client.create_key(v1::CreateKeyRequest::default()).await?;
                    key_id = created.value.key_metadata.unwrap_or_default().key_id;
                }
                SystemClient::Conclave { client, key_id: key_id.clone() }
            }
            System::ConclaveAws | System::ConclaveAgent => {
                if number == 0 {
                    key_id = aws::create_key(&target).await?;
                }
                let client = aws::Client::new(Arc::clone(&target), number, op, &key_id)?;
                SystemClient::Aws(Box::new(client))
            }
            System::Openbao => {
                SystemClient::Openbao(openbao::Client::new(Arc::clone(&target), number))
            }
            System::Etcd => SystemClient::Etcd(etcd::Client::new(Arc::clone(&target), number)),
        };
        workers.push(Worker { client, op });
    }
    Ok(workers)
}

fn conclave_client(target: &Target, number: usize) -> Result<Client, BoxError> {
    let endpoints = target.endpoints.iter().map(|endpoint| endpoint.parse());
    let mut endpoints = endpoints.collect::<Result<Vec<Endpoint>, _>>()?;
    endpoints.rotate_left(number % target.endpoints.len());
    let (tls, timeout) = (target.material.clone(), Duration::from_secs(30));
    Ok(Client::new(ClientConfig { endpoints, domain: None, tls, timeout })?)
}

impl LoadClient for Worker {
    async fn call(&mut self) -> Result<(), String> {
        self.client.call(self.op).await.map_err(|error| error.to_string())
    }
}

impl SystemClient {
    async fn call(&mut self, op: Operation) -> Result<(), BoxError> {
        match (self, op) {
            (Self::Conclave { client, key_id }, Operation::Encrypt) => {
                let (key_id, plaintext) = (key_id.clone(), vec![b'x'; PAYLOAD_BYTES]);
                let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
                client.encrypt(request).await?;
            }
            (Self::Conclave { client, .. }, Operation::Write) => {
                client.create_key(v1::CreateKeyRequest::default()).await?;
            }
            (Self::Aws(client), _) => {
                client.call().await?;
            }
            (Self::Openbao(client), _) => client.call(op).await?,
            (Self::Etcd(client), _) => client.call(op).await?,
        }
        Ok(())
    }
}
