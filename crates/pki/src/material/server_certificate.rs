//! The certificate of a listener for other software, from any CA.

use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;

use super::{MaterialError, certified_key, lifetime_of, private_key, read_certificates};
use crate::expiry::{Expiry, Lifetime};
use crate::files;
use crate::provider::provider;

/// A chain with its key. Only the clients know the CA, so the chain is not validated.
#[derive(Clone, Debug)]
pub struct ServerCertificate {
    /// HTTP/1.1 over TLS 1.2 or 1.3, without client certificates.
    pub config: Arc<ServerConfig>,
    /// The first expiry in the chain.
    pub expiry: Expiry,
    /// Of the certificate in the chain that ends first.
    pub lifetime: Lifetime,
}

impl ServerCertificate {
    /// Reads the chain in `cert` and the private key in `key`.
    ///
    /// # Errors
    /// If a file is unreadable or malformed, or the key is not the certificate's.
    pub fn load(cert: &Path, key: &Path) -> Result<Self, MaterialError> {
        let chain = read_certificates(cert)?;
        let key = private_key(&files::read_private(key)?)?;
        let mut lifetime = lifetime_of(&chain[0])?;
        let mut expiry = lifetime.expiry();
        for issuer in &chain[1..] {
            let of_issuer = lifetime_of(issuer)?;
            lifetime = lifetime.first_to_end(of_issuer);
            expiry = expiry.and(of_issuer.expiry());
        }
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified_key(chain, key)?)));
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self { config: Arc::new(config), expiry, lifetime })
    }
}
