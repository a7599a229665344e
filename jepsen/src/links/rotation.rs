//! The time from RotateKeyOnDemand until the new version is current.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use conclave_client::Client;
use conclave_proto::v1::{DecryptRequest, DescribeKeyRequest, RotateKeyOnDemandRequest};

use super::domains::{Domains, create_replicated_key};
use crate::measure::probe::encrypt_request;
use crate::system::{block_on, retry};

/// Returns the times until the primary shows the new version, and until the replica shows the version too.
pub(super) fn measure(domains: &Domains, rotations: usize) -> Result<[Vec<Duration>; 2]> {
    let [primary, replica] = &domains.clients;
    let key_id = block_on(create_replicated_key(primary))?;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rotations {
        domains.wait_until_idle()?;
        // A rotation may come at any moment between two rounds of the link's loop.
        std::thread::sleep(Duration::from_millis(fastrand::u64(..1000)));
        let old = current_material(primary, &key_id)?;
        let began = Instant::now();
        let rotate = RotateKeyOnDemandRequest { key_id: key_id.clone() };
        block_on(primary.rotate_key_on_demand(rotate))?;
        for (client, times) in domains.clients.iter().zip(&mut times) {
            retry(|| {
                ensure!(current_material(client, &key_id)? != old, "the old version is current");
                Ok(())
            })?;
            times.push(began.elapsed());
        }
        check_round_trip(primary, replica, &key_id)?;
    }
    Ok(times)
}

fn current_material(client: &Client, key_id: &str) -> Result<String> {
    let request = DescribeKeyRequest { key_id: key_id.to_owned(), ..Default::default() };
    let metadata = block_on(client.describe_key(request))?.value.key_metadata;
    metadata.and_then(|it| it.current_key_material_id).context("the key has no material")
}

fn check_round_trip(from: &Client, to: &Client, key_id: &str) -> Result<()> {
    let mut encrypt = encrypt_request();
    encrypt.key_id = key_id.to_owned();
    let mut decrypt = DecryptRequest::default();
    decrypt.ciphertext_blob.clone_from(&block_on(from.encrypt(encrypt))?.value.ciphertext_blob);
    let decrypted = block_on(to.decrypt(decrypt))?.value;
    ensure!(decrypted.plaintext == encrypt_request().plaintext, "another plaintext came back");
    Ok(())
}
