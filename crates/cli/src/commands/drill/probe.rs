//! The message that a restore drill encrypts on the live cluster, and decrypts on the restored node.

use conclave_client::{Client, ClientError};
use conclave_proto::v1::{DecryptRequest, EncryptRequest};

pub(super) struct Probe {
    plaintext: Vec<u8>,
    ciphertext_blob: Vec<u8>,
}

impl Probe {
    /// Also decrypts, because the restored node will need the same permission.
    pub(super) async fn encrypt(
        live: &Client,
        key_id: &str,
        plaintext: &str,
    ) -> Result<Self, ClientError> {
        let plaintext = plaintext.as_bytes().to_vec();
        let request = EncryptRequest {
            key_id: key_id.to_owned(),
            plaintext: plaintext.clone(),
            ..Default::default()
        };
        let ciphertext_blob = live.encrypt(request).await?.value.ciphertext_blob;
        let probe = Self { plaintext, ciphertext_blob };
        probe.decrypt(live).await?;
        Ok(probe)
    }

    /// Whether the node returns the right plaintext.
    pub(super) async fn decrypt(&self, node: &Client) -> Result<bool, ClientError> {
        let ciphertext_blob = self.ciphertext_blob.clone();
        let reply = node.decrypt(DecryptRequest { ciphertext_blob, ..Default::default() }).await?;
        Ok(reply.value.plaintext == self.plaintext)
    }
}
