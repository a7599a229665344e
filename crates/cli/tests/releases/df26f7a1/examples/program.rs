//! A user's program with the three public crates. It reads the variables of `conclave dev`.
//!
//! `conclave_pki` and `conclave_crypto` supply only the types in the signatures of these crates.

use std::{env, error::Error, time::Duration, time::SystemTime};

use conclave_client::{
    BATCH_ITEMS_MAX, Client, ClientConfig, ClientError, Endpoint, ItemRequest, ItemResponse,
    PLAINTEXT_BYTES_MAX, Reply, RequestId, TIMEOUT_DEFAULT,
};
use conclave_crypto::{Key, SystemEntropy};
use conclave_envelope::{Context, Decryptor, EncryptedDataKey, EnvelopeError, is_message};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use conclave_proto::v1;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const MESSAGE: &[u8] = b"hello";
const ALIAS: &str = "alias/program";

fn main() -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = connect()?;
        let key_id = manage_key(&client).await?;
        encrypt_and_decrypt(&client).await?;
        encrypt_in_batch(&client).await?;
        encrypt_large_message(&client).await?;
        sign_and_verify(&client).await?;
        find_audit_entry(&client).await?;
        handle_errors(&client, key_id).await
    })
}

fn connect() -> Result<Client> {
    let files = TlsFiles {
        ca: env::var("CONCLAVE_CA_CERT")?.into(),
        cert: env::var("CONCLAVE_CLIENT_CERT")?.into(),
        key: env::var("CONCLAVE_CLIENT_KEY")?.into(),
    };
    let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?;
    let endpoint: Endpoint = env::var("CONCLAVE_ENDPOINTS")?.parse()?;
    let client = Client::new(ClientConfig {
        endpoints: vec![endpoint.clone()],
        domain: Some(env::var("CONCLAVE_DOMAIN_ID")?.parse()?),
        tls,
        timeout: TIMEOUT_DEFAULT.max(Duration::from_secs(120)),
    })?;
    assert!(client.endpoints().eq([&endpoint]));
    Ok(client.at(&endpoint)?.only_open())
}

fn context() -> Context {
    Context::from([("table".to_owned(), "loans".to_owned())])
}

async fn create_key(client: &Client, request: v1::CreateKeyRequest) -> Result<String> {
    let reply: Reply<v1::CreateKeyResponse> = client.create_key(request).await?;
    assert!(reply.revision.is_some_and(|revision| revision.log_index > 0));
    Ok(reply.value.key_metadata.ok_or("no metadata")?.key_id)
}

async fn manage_key(client: &Client) -> Result<String> {
    let request = v1::CreateKeyRequest { alias: ALIAS.to_owned(), ..Default::default() };
    let key_id = create_key(client, request).await?;
    let request = v1::DescribeKeyRequest { key_id: ALIAS.to_owned(), ..Default::default() };
    let described = client.describe_key(request).await?.map(|response| response.key_metadata);
    assert_eq!(described.value.ok_or("no metadata")?.key_id, key_id);
    let keys = client.list_keys(v1::ListKeysRequest::default()).await?.value.keys;
    assert!(keys.iter().any(|key| key.key_id == key_id));
    Ok(key_id)
}

fn encrypt_request(plaintext: &[u8]) -> v1::EncryptRequest {
    v1::EncryptRequest {
        key_id: ALIAS.to_owned(),
        plaintext: plaintext.to_vec(),
        encryption_context: context(),
        ..Default::default()
    }
}

async fn decrypt(client: &Client, ciphertext_blob: Vec<u8>) -> Result<Vec<u8>> {
    let request =
        v1::DecryptRequest { ciphertext_blob, encryption_context: context(), ..Default::default() };
    Ok(client.decrypt(request).await?.value.plaintext)
}

async fn encrypt_and_decrypt(client: &Client) -> Result<()> {
    let encrypted = client.encrypt(encrypt_request(MESSAGE)).await?.value;
    assert_eq!(decrypt(client, encrypted.ciphertext_blob).await?, MESSAGE);
    Ok(())
}

async fn encrypt_in_batch(client: &Client) -> Result<()> {
    let items = vec![ItemRequest::Encrypt(encrypt_request(MESSAGE)); BATCH_ITEMS_MAX.min(3)];
    let results = client.batch(items).await;
    assert_eq!(results.len(), 3);
    for result in results {
        let ItemResponse::Encrypt(encrypted) = result?.value else {
            return Err("the batch has a response of another operation".into());
        };
        assert_eq!(decrypt(client, encrypted.ciphertext_blob).await?, MESSAGE);
    }
    Ok(())
}

async fn encrypt_large_message(client: &Client) -> Result<()> {
    let plaintext = MESSAGE.repeat(50_000);
    let request = v1::GenerateDataKeyRequest {
        key_id: ALIAS.to_owned(),
        number_of_bytes: Some(32),
        encryption_context: context(),
        ..Default::default()
    };
    let generated = client.generate_data_key(request).await?.value;
    let mut message = Vec::new();
    conclave_envelope::encrypt(
        &Key::from_slice(&generated.plaintext)?,
        EncryptedDataKey { key_arn: generated.key_id, ciphertext: generated.ciphertext_blob },
        context(),
        &mut SystemEntropy,
        plaintext.as_slice(),
        &mut message,
    )?;
    assert!(is_message(&message));

    let decryptor = Decryptor::new(message.as_slice())?;
    assert_eq!(decryptor.context(), &context());
    let data_key = decrypt(client, decryptor.data_keys()[0].ciphertext.clone()).await?;
    let data_key = Key::from_slice(&data_key)?;
    let mut decrypted = Vec::new();
    decryptor.decrypt(&data_key, &mut decrypted)?;
    assert!(decrypted == plaintext);

    let shortened = Decryptor::new(&message[..message.len() - 1])?;
    assert!(matches!(shortened.decrypt(&data_key, Vec::new()), Err(EnvelopeError::Truncated)));
    Ok(())
}

async fn sign_and_verify(client: &Client) -> Result<()> {
    let request = v1::CreateKeyRequest {
        key_spec: "ECC_NIST_P256".to_owned(),
        key_usage: "SIGN_VERIFY".to_owned(),
        ..Default::default()
    };
    let request = v1::SignRequest {
        key_id: create_key(client, request).await?,
        message: MESSAGE.to_vec(),
        signing_algorithm: "ECDSA_SHA_256".to_owned(),
        ..Default::default()
    };
    let signed = client.sign(request).await?.value;
    let request = v1::VerifyRequest {
        key_id: signed.key_id,
        message: MESSAGE.to_vec(),
        signature: signed.signature,
        signing_algorithm: signed.signing_algorithm,
        ..Default::default()
    };
    assert!(client.verify(request).await?.value.signature_valid);
    Ok(())
}

async fn find_audit_entry(client: &Client) -> Result<()> {
    let id = RequestId::random();
    let reply = client.with_request_id(id.clone()).encrypt(encrypt_request(MESSAGE)).await?;
    assert_eq!(reply.request_id.as_str(), id.as_str());
    let request = v1::ListAuditRequest { request_id: id.as_str().to_owned(), ..Default::default() };
    let mut stream = client.list_audit(request).await?.value;
    let mut actions = Vec::new();
    while let Some(item) = stream.next().await? {
        actions.extend(item.entry.map(|entry| entry.action));
    }
    assert!(actions.iter().any(|action| action == "Encrypt"));
    Ok(())
}

async fn handle_errors(client: &Client, key_id: String) -> Result<()> {
    let too_large = client.encrypt(encrypt_request(&[0; PLAINTEXT_BYTES_MAX + 1])).await;
    assert!(matches!(too_large, Err(ClientError::PlaintextTooLarge { .. })));

    #[allow(clippy::needless_update, reason = "a later version may add fields")]
    client.disable_key(v1::DisableKeyRequest { key_id, ..Default::default() }).await?;
    let error = client.encrypt(encrypt_request(MESSAGE)).await.err().ok_or("the key works")?;
    assert_eq!(error.name(), "DisabledException");
    assert!(!error.is_outage() && !error.is_throttled() && error.request_id().is_some());
    assert!(matches!(error, ClientError::Refused(refusal) if !refusal.message.is_empty()));
    Ok(())
}
