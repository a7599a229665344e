//! Looks for the files of the key stores. It loads no module, and calls no KMS.

use conclave_key_store::DeviceSettings;

use crate::config::{Config, Warnings};

/// Only warns, because no start needs a key store.
pub(super) fn check_store_files(config: &Config, warnings: &mut Warnings) {
    for store in &config.key_stores {
        let name = &store.name;
        let text = match &store.device {
            DeviceSettings::Token(token) if !token.module.is_file() => format!(
                "key_stores.{name}.module = {} is not a file, so this node cannot use the store's keys; install the vendor's PKCS#11 library, or correct the path",
                token.module.display()
            ),
            DeviceSettings::Kms(remote) => match remote.kms.secret_file() {
                Some(file) if !file.is_file() => format!(
                    "the credentials of key_stores.{name}, {}, are not a file for this command; check that the service has them",
                    file.display()
                ),
                _ => continue,
            },
            DeviceSettings::Token(_) => continue,
        };
        warnings.add("key_stores", text);
    }
}
