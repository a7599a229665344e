//! Creates a key, and encrypts and decrypts a secret of up to 4,096 bytes.
//!
//! `cargo run -- dev --exec 'cargo run --example encrypt'`

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program shows its results")]

use std::collections::BTreeMap;
use std::process::ExitCode;

use conclave_client::v1::{CreateKeyRequest, DecryptRequest, EncryptRequest};
use conclave_client::{Client, ClientError};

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

    // The encryption context is no secret. It binds the ciphertext to its purpose.
    let context_of = |tenant: &str| BTreeMap::from([("tenant".to_owned(), tenant.to_owned())]);
    let request = EncryptRequest {
        key_id,
        plaintext: b"hello".to_vec(),
        encryption_context: context_of("a"),
        ..Default::default()
    };
    let ciphertext = client.encrypt(request).await?.value.ciphertext_blob;

    // The ciphertext names its key, but only the right context opens it.
    for tenant in ["a", "b"] {
        let request = DecryptRequest {
            ciphertext_blob: ciphertext.clone(),
            encryption_context: context_of(tenant),
            ..Default::default()
        };
        match client.decrypt(request).await {
            Ok(reply) => println!("tenant {tenant}: {}", str::from_utf8(&reply.value.plaintext)?),
            Err(ClientError::Refused(refusal)) => println!("tenant {tenant}: {}", refusal.name),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
