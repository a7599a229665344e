//! Signs a JWT with ES256, under the key `alias/tokens`.

#![expect(clippy::print_stdout, reason = "the program shows its result")]
#![expect(clippy::disallowed_methods, reason = "the program needs no internal crate for the time")]

use std::time::{SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use conclave_client::Client;
use conclave_client::v1::{DescribeKeyRequest, SignRequest};
use serde_json::json;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    // Sign with the id, because the alias may move between the two calls.
    let request = DescribeKeyRequest { key_id: "alias/tokens".into(), ..Default::default() };
    let described = client.describe_key(request).await?.value;
    let key_id = described.key_metadata.ok_or("the response has no key")?.key_id;

    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let header = json!({"alg": "ES256", "kid": key_id});
    let claims = json!({"sub": "ada", "aud": "shop", "exp": now + 900});
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let request = SignRequest {
        key_id,
        message: message.clone().into_bytes(),
        signing_algorithm: "ECDSA_SHA_256".into(),
        ..Default::default()
    };
    let der = client.sign(request).await?.value.signature;
    println!("{message}.{}", BASE64.encode(convert_es256(&der)));
    Ok(())
}

/// Sign returns DER, but a JWT has r and s with 32 bytes each.
fn convert_es256(der: &[u8]) -> Vec<u8> {
    let r_end = 4 + usize::from(der[3]);
    let mut signature = Vec::new();
    for number in [&der[4..r_end], &der[r_end + 2..]] {
        let padded = [[0; 32].as_slice(), number].concat();
        signature.extend_from_slice(&padded[padded.len() - 32..]);
    }
    signature
}
