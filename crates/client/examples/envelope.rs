//! Encrypts data of any size in this process, under a *data key* from the cluster. The message has
//! the format of `conclave encrypt` and of the AWS Encryption SDK.
//!
//! `cargo run -- dev --exec 'cargo run --example envelope'`

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program shows its results")]
#![expect(clippy::disallowed_methods, reason = "the program handles its own data key")]

use std::process::ExitCode;

use conclave_client::Client;
use conclave_client::v1::{CreateKeyRequest, DecryptRequest, GenerateDataKeyRequest};
use conclave_envelope::{
    Context, DATA_KEY_MARKER, Decryptor, EncryptedDataKey, Key, Secret, SystemEntropy, encrypt,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    let created = client.create_key(CreateKeyRequest::default()).await?.value;
    let key_id = created.key_metadata.ok_or("the response has no key")?.key_id;
    let context = Context::from([
        ("file".to_owned(), "report.pdf".to_owned()),
        (DATA_KEY_MARKER.to_owned(), String::new()),
    ]);
    let data = vec![7_u8; 1 << 20];

    // The cluster returns the data key twice: in plaintext for now, and encrypted for the message.
    let request = GenerateDataKeyRequest {
        key_id: key_id.clone(),
        number_of_bytes: Some(32),
        encryption_context: context.clone(),
        ..Default::default()
    };
    let generated = client.generate_data_key(request).await?.value;
    let data_key = into_key(generated.plaintext)?;
    let encrypted =
        EncryptedDataKey { key_arn: generated.key_id, ciphertext: generated.ciphertext_blob };
    let mut message = Vec::new();
    encrypt(
        &data_key,
        encrypted,
        context.clone(),
        &mut SystemEntropy,
        data.as_slice(),
        &mut message,
    )?;
    drop(data_key);

    // The reader names the key and the context that it expects, because anybody can write a message.
    let decryptor = Decryptor::new(message.as_slice())?;
    let encrypted = decryptor.data_keys().first().ok_or("the message has no data key")?;
    let request = DecryptRequest {
        key_id,
        ciphertext_blob: encrypted.ciphertext.clone(),
        encryption_context: context,
        ..Default::default()
    };
    let data_key = into_key(client.decrypt(request).await?.value.plaintext)?;
    let mut decrypted = Vec::new();
    decryptor.decrypt(&data_key, &mut decrypted)?;
    println!("decrypted {} bytes, equal to the original: {}", decrypted.len(), decrypted == data);
    Ok(())
}

/// Moves a data key into memory that is wiped on drop.
fn into_key(plaintext: Vec<u8>) -> Result<Key, &'static str> {
    let secret = Secret::from_vec(plaintext);
    Key::from_slice(secret.expose()).map_err(|_| "the data key does not have 32 bytes")
}
