//! The channel between linked domains, with real processes.

mod channel;
mod distance;
mod failures;

use conclave_client::{Client, ClientError};
use conclave_proto::v1;

use super::Domain;
use crate::harness::{LONG, wait_for};

const PLAINTEXT: &[u8] = b"hello";

async fn create_key(client: &Client) -> String {
    let request = v1::CreateKeyRequest { multi_region: true, ..Default::default() };
    client.create_key(request).await.unwrap().value.key_metadata.unwrap().key_id
}

/// Returns the state of the new replica.
async fn replicate_key(client: &Client, key: &str, to: &str) -> Result<String, ClientError> {
    let (key_id, replica_region) = (key.to_owned(), to.to_owned());
    let request = v1::ReplicateKeyRequest { key_id, replica_region, ..Default::default() };
    Ok(client.replicate_key(request).await?.value.replica_key_metadata.unwrap().key_state)
}

impl Domain {
    /// Creates a key with a replica in `other`.
    pub fn share_key_with(&self, other: &Self) -> String {
        let key = self.call(create_key);
        let state = self.call(async |client| replicate_key(client, &key, &other.name).await);
        assert_eq!(state.unwrap(), "Enabled");
        key
    }

    pub fn rotate(&self, key: &str) {
        let request = v1::RotateKeyOnDemandRequest { key_id: key.to_owned() };
        self.call(async |client| client.rotate_key_on_demand(request).await).unwrap();
    }

    fn describe(&self, key: &str) -> Result<v1::KeyMetadata, ClientError> {
        let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        let described = self.call(async |client| client.describe_key(request).await)?;
        Ok(described.value.key_metadata.unwrap())
    }

    /// The number of the key's versions, without and with a pending version.
    pub fn versions(&self, key: &str) -> (u32, bool) {
        let key = self.describe(key).unwrap();
        (key.versions, key.multi_region_configuration.unwrap().pending_version)
    }

    fn wait_versions(&self, key: &str, versions: u32) {
        wait_for(&format!("version {versions} in {}", self.name), LONG, || {
            (self.versions(key) == (versions, false)).then_some(())
        });
    }

    pub fn encrypt(&self, key: &str) -> Vec<u8> {
        let (key_id, plaintext) = (key.to_owned(), PLAINTEXT.to_vec());
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        self.call(async |client| client.encrypt(request).await).unwrap().value.ciphertext_blob
    }

    pub fn decrypts(&self, ciphertext: &[u8]) -> bool {
        let request =
            v1::DecryptRequest { ciphertext_blob: ciphertext.to_vec(), ..Default::default() };
        let decrypted = self.call(async |client| client.decrypt(request).await);
        decrypted.is_ok_and(|reply| reply.value.plaintext == PLAINTEXT)
    }

    /// Waits until the finding about the link `name` has `cause`.
    fn wait_broken(&self, name: &str, cause: &str) {
        let mut last = None;
        wait_for(&format!("{} to report {cause:?}", self.name), LONG, || {
            let found = self.finding("link-broken", name);
            if found != last {
                eprintln!("{}: {found:?}", self.name);
            }
            last = found;
            last.as_ref().filter(|detail| detail.contains(cause)).map(drop)
        });
    }

    fn audit_size(&self) -> u64 {
        self.own_status("n1").unwrap()["audit_size"].as_u64().unwrap()
    }
}
