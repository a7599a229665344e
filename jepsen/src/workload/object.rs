//! An object of the model in a real cluster, and its operations over gRPC.

use anyhow::{Context, Result};
use conclave_client::{Client, ClientError, Reply};
use conclave_proto::v1;
use parking_lot::{Mutex, MutexGuard};

use crate::cluster::Cluster;
use crate::cluster::key_store::STORE_PIN;
use crate::history::Outcome;
use crate::judge::use_counts::{USES_MAX, counting_policy};
use crate::model::{Op, Output, is_device_failure};

pub(super) struct Object {
    pub(super) keys: Vec<String>,
    pub(super) alias: String,
    pub(super) principal: String,
    /// The name of the keys' store. Empty for ordinary keys.
    store: String,
    /// A client with the certificate of `principal`.
    pub(super) user: Client,
    /// All acknowledged ciphertexts, each with the operation that decrypts the ciphertext.
    ciphertexts: Mutex<Vec<(Op, Vec<u8>)>>,
}

impl Object {
    /// Creates the records in the initial state of the model.
    pub(super) async fn create(
        cluster: &Cluster,
        admin: &Client,
        number: usize,
        store: Option<&str>,
    ) -> Result<Self> {
        let (alias, principal) = (format!("alias/object-{number}"), format!("user-{number}"));
        let mut template =
            v1::CreateKeyRequest { description: "0".to_owned(), ..Default::default() };
        if let Some(store) = store {
            template.origin = "AWS_CLOUDHSM".to_owned();
            template.custom_key_store_id = connect_new_store(admin, store).await?;
        }
        let mut keys = Vec::new();
        for (alias, policy) in [(alias.clone(), counting_policy(USES_MAX)), Default::default()] {
            let request = v1::CreateKeyRequest { alias, policy, ..template.clone() };
            keys.push(
                admin.create_key(request).await?.value.key_metadata.context("no key")?.key_id,
            );
        }
        let user = cluster.client(&principal)?;
        let (name, roles) = (principal.clone(), vec!["key-user".to_owned()]);
        admin
            .create_principal(v1::CreatePrincipalRequest { name, roles, ..Default::default() })
            .await?;
        let store = store.unwrap_or_default().to_owned();
        Ok(Self { keys, alias, principal, store, user, ciphertexts: Mutex::default() })
    }

    pub(super) fn ciphertexts(&self) -> MutexGuard<'_, Vec<(Op, Vec<u8>)>> {
        self.ciphertexts.lock()
    }

    /// The output for a key id or ARN that a response names as the target of the alias.
    pub(super) fn target(&self, key_id: &str) -> Option<Output> {
        self.keys.iter().position(|key| key_id.ends_with(key)).map(Output::Target)
    }

    /// Calls an operation. `payload` is the plaintext of `Encrypt` or the ciphertext of `Decrypt`.
    pub(super) async fn call(&self, client: &Client, op: Op, payload: Vec<u8>) -> Outcome {
        let (revision, output) = match self.send(client, op, payload).await {
            Ok(reply) => (reply.revision, reply.value.unwrap_or(Output::Malformed)),
            Err(ClientError::Refused(refusal)) if refusal.revision.is_some() => {
                (refusal.revision, Output::Refused(refusal.name))
            }
            Err(error @ ClientError::OutcomeUnknown { .. }) => {
                return Outcome::Unknown(error.to_string());
            }
            Err(error) => return Outcome::Fail(error.to_string()),
        };
        decided(revision, output)
    }

    async fn send(
        &self,
        client: &Client,
        op: Op,
        payload: Vec<u8>,
    ) -> Result<Reply<Option<Output>>, ClientError> {
        fn done<T>(reply: Reply<T>) -> Reply<Option<Output>> {
            reply.map(|_| Some(Output::Done))
        }
        let id = |key: usize| self.keys[key].clone();
        Ok(match op {
            Op::Read { key } => {
                let request = v1::DescribeKeyRequest { key_id: id(key), ..Default::default() };
                client.describe_key(request).await?.map(|response| {
                    let key = response.key_metadata?;
                    Some(Output::Key { value: key.description.parse().ok()?, enabled: key.enabled })
                })
            }
            Op::Write { key, value } => {
                let request = v1::UpdateKeyDescriptionRequest {
                    key_id: id(key),
                    description: value.to_string(),
                };
                done(client.update_key_description(request).await?)
            }
            Op::SetEnabled { key, enabled: true } => {
                done(client.enable_key(v1::EnableKeyRequest { key_id: id(key) }).await?)
            }
            Op::SetEnabled { key, enabled: false } => {
                done(client.disable_key(v1::DisableKeyRequest { key_id: id(key) }).await?)
            }
            Op::SetDeletion { key, pending: true } => {
                let request =
                    v1::ScheduleKeyDeletionRequest { key_id: id(key), ..Default::default() };
                done(client.schedule_key_deletion(request).await?)
            }
            Op::SetDeletion { key, pending: false } => done(
                client
                    .cancel_key_deletion(v1::CancelKeyDeletionRequest { key_id: id(key) })
                    .await?,
            ),
            Op::Rotate { key } => {
                let request = v1::RotateKeyOnDemandRequest { key_id: id(key) };
                let reply = client.rotate_key_on_demand(request).await?;
                reply.map(|response| Some(Output::Versions(response.key?.versions)))
            }
            Op::MoveAlias { key } => {
                let request = v1::UpdateAliasRequest {
                    alias_name: self.alias.clone(),
                    target_key_id: id(key),
                };
                done(client.update_alias(request).await?)
            }
            Op::List => client.list_aliases(Default::default()).await?.map(|response| {
                let alias = response.aliases.iter().find(|alias| alias.alias_name == self.alias)?;
                self.target(&alias.target_key_id)
            }),
            Op::Encrypt => {
                let plaintext = plaintext_number(&payload);
                let request = v1::EncryptRequest {
                    key_id: self.alias.clone(),
                    plaintext: payload,
                    ..Default::default()
                };
                client.encrypt(request).await?.map(|response| {
                    let Output::Target(key) = self.target(&response.key_id)? else { return None };
                    let decrypt = Op::Decrypt { key, plaintext: plaintext? };
                    self.ciphertexts().push((decrypt, response.ciphertext_blob));
                    Some(Output::Target(key))
                })
            }
            Op::Decrypt { .. } => {
                let request = v1::DecryptRequest { ciphertext_blob: payload, ..Default::default() };
                let reply = client.decrypt(request).await?;
                reply.map(|response| plaintext_number(&response.plaintext).map(Output::Plaintext))
            }
            Op::SetAccess { allowed } => {
                done(client.set_principal_roles(set_access(&self.principal, allowed)).await?)
            }
            Op::SetConnected { connected: true } => {
                let request =
                    v1::ConnectCustomKeyStoreRequest { custom_key_store_id: self.store.clone() };
                done(client.connect_custom_key_store(request).await?)
            }
            Op::SetConnected { connected: false } => {
                let request =
                    v1::DisconnectCustomKeyStoreRequest { custom_key_store_id: self.store.clone() };
                done(client.disconnect_custom_key_store(request).await?)
            }
        })
    }
}

/// Returns the id of the store.
async fn connect_new_store(admin: &Client, name: &str) -> Result<String> {
    let request = v1::CreateCustomKeyStoreRequest {
        custom_key_store_name: name.to_owned(),
        key_store_password: STORE_PIN.to_owned(),
        ..Default::default()
    };
    let id = admin.create_custom_key_store(request).await?.value.custom_key_store_id;
    let request = v1::ConnectCustomKeyStoreRequest { custom_key_store_id: id.clone() };
    admin.connect_custom_key_store(request).await?;
    Ok(id)
}

fn set_access(name: &str, allowed: bool) -> v1::SetPrincipalRolesRequest {
    let roles = allowed.then(|| "key-user".to_owned()).into_iter().collect();
    v1::SetPrincipalRolesRequest { name: name.to_owned(), roles }
}

/// The model has no time, so a recent use must not prevent a deletion.
pub(super) async fn turn_off_deletion_protection(admin: &Client) -> Result<()> {
    let current = admin.get_access_settings(Default::default()).await?.value.settings;
    let settings = current.map(|it| v1::AccessSettings { deletion_protection_days: 0, ..it });
    admin.put_access_settings(v1::PutAccessSettingsRequest { settings }).await?;
    Ok(())
}

/// Each plaintext is the number of its `Encrypt` call.
pub(super) fn plaintext_number(plaintext: &[u8]) -> Option<u64> {
    plaintext.try_into().ok().map(u64::from_be_bytes)
}

/// An answer without a revision gets revision 0, which the first judge finds in no audit log.
pub(super) fn decided(revision: Option<conclave_client::Revision>, output: Output) -> Outcome {
    match output {
        Output::Refused(error) if is_device_failure(&error) => Outcome::Fail(error),
        _ => Outcome::Ok(revision.map_or((0, 0), |at| (at.log_index, at.position)), output),
    }
}
