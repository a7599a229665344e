//! Encrypts a field of three rows under a customer's key in one batch, and decrypts the first.

#![expect(clippy::print_stdout, reason = "the program shows its result")]

use std::collections::BTreeMap;

use conclave_client::v1::{DecryptRequest, EncryptRequest};
use conclave_client::{Client, ItemRequest, ItemResponse};

const KEY: &str = "alias/customer-17";

fn context_of(row: u64) -> BTreeMap<String, String> {
    BTreeMap::from([("column".into(), "email".into()), ("row".into(), row.to_string())])
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    let rows = [(1, "ada@example.com"), (2, "ben@example.com"), (3, "eve@example.com")];
    let requests = rows.map(|(row, email)| {
        ItemRequest::Encrypt(EncryptRequest {
            key_id: KEY.into(),
            plaintext: email.into(),
            encryption_context: context_of(row),
            ..Default::default()
        })
    });
    let mut fields = Vec::new();
    for result in client.batch(requests.into()).await {
        let ItemResponse::Encrypt(response) = result?.value else {
            return Err("the response is not that of Encrypt".into());
        };
        fields.push(response.ciphertext_blob);
    }

    let request = DecryptRequest {
        key_id: KEY.into(),
        ciphertext_blob: fields[0].clone(),
        encryption_context: context_of(1),
        ..Default::default()
    };
    println!("{}", String::from_utf8(client.decrypt(request).await?.value.plaintext)?);
    Ok(())
}
