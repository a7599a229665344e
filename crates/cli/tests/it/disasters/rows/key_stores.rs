//! The rows of the key store `main`, which a domain in use has.

use conclave_proto::v1::DescribeCustomKeyStoresRequest;
use conclave_proto::v1::kms_client::KmsClient;

use crate::disasters::row::{Probe, probe, require};
use crate::disasters::site::{Site, eventually};
use crate::harness::key_store::DevStore;

/// One key encrypts before and after a change of the default secret. New keys take the new secret.
pub(super) fn change_default_secret(site: &mut Site) -> Probe {
    let key = new_key(site);
    let [before, after, secret] = [(); 3].map(|()| site.new_name());
    site.write("plain", "hello");
    site.run(&format!("encrypt {key} --in plain --out {before}"));
    DevStore::of(&site.cluster).create_secret(&format!("main.{secret}"));
    site.run(&format!("hsm connect main --hsm-key {secret}"));
    site.run(&format!("key rotate {key}"));
    site.run(&format!("encrypt {key} --in plain --out {after}"));
    probe(move |site| {
        for file in [before, after] {
            let plaintext = site.attempt(&format!("decrypt --in {file}"))?;
            require(plaintext == "hello", plaintext)?;
        }
        let described = site.attempt(&format!("key describe {}", new_key(site)))?;
        require(described.contains(&secret), described)
    })
}

/// The count keeps a store with keys from being deleted.
pub(super) fn count_keys(site: &mut Site) -> Probe {
    new_key(site);
    probe(|site| {
        let describe = async {
            let request = DescribeCustomKeyStoresRequest::default();
            KmsClient::new(site.channel_to("n3")).describe_custom_key_stores(request).await
        };
        let described = tokio::runtime::Runtime::new().unwrap().block_on(describe);
        let stores = described.map_err(|error| error.to_string())?.into_inner().custom_key_stores;
        let listed = site.json("key list");
        let keys = listed["keys"].as_array().unwrap().iter();
        let count = keys.filter(|key| key["origin"] == "AWS_CLOUDHSM").count();
        require(count > 1 && stores[0].key_count as usize == count, format!("{count}: {stores:?}"))
    })
}

/// The node's check follows a disconnect and a connect.
pub(super) fn checks_store(site: &mut Site) -> Result<(), String> {
    for (verb, state) in [("disconnect", "disconnected"), ("connect", "ready")] {
        site.attempt(&format!("hsm {verb} main"))?;
        eventually(|| {
            let stores = site.node_status("n3")["key_stores"].clone();
            require(stores[0]["state"] == state, stores)
        })?;
    }
    Ok(())
}

fn new_key(site: &Site) -> String {
    site.json("key create --hsm main")["key_id"].as_str().unwrap().to_owned()
}
