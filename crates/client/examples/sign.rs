//! Creates a signing key, signs a message, and verifies the signature. The private key never leaves
//! the cluster.
//!
//! `cargo run -- dev --exec 'cargo run --example sign'`

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program shows its results")]

use std::process::ExitCode;

use conclave_client::v1::{CreateKeyRequest, SignRequest, VerifyRequest};
use conclave_client::{Client, ClientError};

const ALGORITHM: &str = "ECDSA_SHA_256";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    let request = CreateKeyRequest {
        key_spec: "ECC_NIST_P256".into(),
        key_usage: "SIGN_VERIFY".into(),
        ..Default::default()
    };
    let created = client.create_key(request).await?.value;
    let key_id = created.key_metadata.ok_or("the response has no key")?.key_id;

    let request = SignRequest {
        key_id: key_id.clone(),
        message: "pay 10".into(),
        signing_algorithm: ALGORITHM.into(),
        ..Default::default()
    };
    let signature = client.sign(request).await?.value.signature;

    // As in AWS KMS, a wrong signature is a refusal.
    for message in ["pay 10", "pay 99"] {
        let request = VerifyRequest {
            key_id: key_id.clone(),
            message: message.into(),
            signature: signature.clone(),
            signing_algorithm: ALGORITHM.into(),
            ..Default::default()
        };
        match client.verify(request).await {
            Ok(reply) => println!("{message}: valid is {}", reply.value.signature_valid),
            Err(ClientError::Refused(refusal)) => println!("{message}: {}", refusal.name),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
