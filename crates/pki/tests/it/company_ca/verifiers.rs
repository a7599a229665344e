//! Presents any chain to each verifier.

use std::{sync::Arc, time::SystemTime};

use conclave_pki::{
    ExpectedPeer, TlsMaterial, api_client_config, api_server_config, explain_handshake_error,
    peer_client_config, peer_server_config,
};
use rustls::{
    ClientConfig, ServerConfig,
    crypto::aws_lc_rs::sign::any_supported_type,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{PrivateKeyDer, ServerName};

use super::draft::Issued;
use crate::common::{HOST, Side, handshake};

/// Why the node `judge` refuses `presented`: at its API listener, at its peer listener, as a caller
/// of an API or a link, and as a caller of a peer. `None` if `judge` accepts.
pub(super) fn refusals(judge: &TlsMaterial, presented: &Issued) -> [Option<String>; 4] {
    let key = PrivateKeyDer::Pkcs8(presented.key.serialize_der().into());
    let own = CertifiedKey::new(presented.chain.clone(), any_supported_type(&key).unwrap());
    let resolver = Arc::new(SingleCertAndKey::from(own));
    let cluster = judge.identity().cluster();
    let api = (api_server_config(judge, cluster).unwrap(), api_client_config(judge).unwrap());
    let peer = (
        peer_server_config(judge, cluster).unwrap(),
        peer_client_config(judge, cluster, ExpectedPeer::AnyNode).unwrap(),
    );
    let refusal = |(server, client): &(Arc<ServerConfig>, Arc<ClientConfig>), judging: Side| {
        let (mut server, mut client) = (ServerConfig::clone(server), ClientConfig::clone(client));
        match judging {
            Side::Server => client.client_auth_cert_resolver = resolver.clone(),
            Side::Client => server.cert_resolver = resolver.clone(),
        }
        let host = ServerName::try_from(HOST).unwrap();
        let refused = handshake(&Arc::new(server), &Arc::new(client), host).err()?;
        assert_eq!(refused.by, judging, "{refused:?}");
        Some(explain_handshake_error(&refused.error))
    };
    [
        refusal(&api, Side::Server),
        refusal(&peer, Side::Server),
        refusal(&api, Side::Client),
        refusal(&peer, Side::Client),
    ]
}

#[track_caller]
pub(super) fn assert_accepts(judge: &TlsMaterial, node: &Issued) {
    assert_eq!(refusals(judge, node), [None, None, None, None]);
    judge.check_still_trusted(&node.chain, SystemTime::now()).unwrap();
}

#[track_caller]
pub(super) fn assert_refuses(judge: &TlsMaterial, node: &Issued, words: &str) {
    for refusal in refusals(judge, node) {
        assert!(refusal.as_ref().is_some_and(|text| text.contains(words)), "{words}: {refusal:?}");
    }
}
