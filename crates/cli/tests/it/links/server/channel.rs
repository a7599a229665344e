//! Two domains with different CAs and cluster names, from the first mistakes to the removal.

use std::fs;
use std::time::SystemTime;

use conclave_client::{ProofStream, connect_for_proof};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial, api_client_config};
use conclave_proto::link::links_client::LinksClient;
use conclave_proto::link::{GreetRequest, Sender, SyncKeyRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::AsyncWriteExt;
use tonic::Code;

use super::{create_key, replicate_key};
use crate::harness::tls::{Ca, Certificate, Metrics, channel};
use crate::harness::{Cluster, LONG, conclave, run, wait_for};
use crate::links::{Domain, cut, heal, link};

#[test]
fn keys_cross_only_a_link_that_both_sides_have_approved() {
    let (mut eu, us) = std::thread::scope(|scope| {
        let eu = scope.spawn(|| Domain::start("eu", "frankfurt", 1));
        let (us, pki) = (Cluster::start(1), tempfile::tempdir().unwrap());
        run(conclave()
            .args(["pki", "init", "--cluster", "us.example.org", "--dir"])
            .arg(pki.path()));
        us.adopt_ca(pki.path());
        let us = Domain::from_cluster(us, "us", "virginia");
        (eu.join().unwrap(), us)
    });
    refuse_mistakes(&eu, &us);
    link(&eu, &us);
    refuse_strangers(&eu, &us);

    let key = eu.share_key_with(&us);
    assert!(us.decrypts(&eu.encrypt(&key)) && eu.decrypts(&us.encrypt(&key)));
    eu.rotate(&key);
    [&eu, &us].iter().for_each(|domain| domain.wait_versions(&key, 2));
    assert!(us.decrypts(&eu.encrypt(&key)) && eu.decrypts(&us.encrypt(&key)));
    let metric = |name: &str| Metrics::of(&eu, "n1").value(&format!("{name}{{link=\"us\"}}"));
    assert_eq!(metric("conclave_link_up_bool"), 1);

    // A rotation waits for the link, and encryption does not.
    cut(&eu, &us);
    eu.rotate(&key);
    eu.wait_broken("us", "https://127.0.0.1:");
    assert_eq!((eu.versions(&key), us.versions(&key)), ((2, true), (2, false)));
    assert!(us.decrypts(&eu.encrypt(&key)));
    assert_eq!((metric("conclave_link_up_bool"), metric("conclave_link_waiting_changes")), (0, 1));
    let other = eu.call(create_key);
    let error = eu.call(async |client| replicate_key(client, &other, "us").await).unwrap_err();
    assert!(error.to_string().contains("us does not answer"), "{error}");

    // Each attempt reads the TLS files, and no task starts without a connection.
    let (size, file) = (eu.audit_size(), eu.link_dir("n1", "us").join("client.pem"));
    let certificate = fs::read(&file).unwrap();
    fs::write(&file, "damaged").unwrap();
    eu.wait_broken("us", "the files in links/us/ are unusable");
    let check =
        conclave().args(["server", "--check", "--config"]).arg(&eu.node("n1").config).output();
    let check =
        check.map(|it| String::from_utf8([it.stdout, it.stderr].concat()).unwrap()).unwrap();
    assert!(check.contains("the files in links/us/ are unusable"), "{check}");
    assert_eq!(eu.audit_size(), size);
    eu.kill("n1");
    eu.restart("n1");
    eu.open_all(&["n1"]);
    eu.wait_broken("us", "the files in links/us/ are unusable");
    fs::write(&file, certificate).unwrap();
    heal(&eu, &us);
    [&eu, &us].iter().for_each(|domain| domain.wait_versions(&key, 3));

    // After a removal, the waiting rotation ends without the other domain.
    cut(&eu, &us);
    eu.rotate(&key);
    eu.remove_link("us");
    eu.wait_versions(&key, 4);
    wait_for("no finding", LONG, || eu.finding("link", "us").is_none().then_some(()));
    eu.set_cut("us", false);
    us.wait_broken("eu", "removed");
    assert!(!us.decrypts(&eu.encrypt(&key)));
}

/// Missing TLS files, a wrong id and a one-sided link each name their cause, and leave no trace in
/// the other domain.
fn refuse_mistakes(eu: &Domain, us: &Domain) {
    let (key, size, log) = (eu.call(create_key), us.audit_size(), us.log_of("n1"));
    let assert_refused = |cause: &str| {
        eu.wait_broken("us", cause);
        let error = eu.call(async |client| replicate_key(client, &key, "us").await).unwrap_err();
        assert!(error.to_string().contains("the link to us is not active"), "{error}");
    };
    let endpoints = eu.prepare_link(us);
    fs::remove_dir_all(eu.link_dir("n1", "us")).unwrap();
    let wrong_id = "ab".repeat(16);
    eu.add_link_to("us", &wrong_id, "virginia", &endpoints).unwrap();
    assert_refused("from the CA of us into links/us/");
    eu.prepare_link(us);
    assert_refused(&format!("claims the domain id {}, but the link has {wrong_id}", us.id()));
    eu.add_link(us);
    assert_refused("us has no link to a domain named eu");
    assert_eq!(us.audit_size(), size);
    let new_lines = us.log_of("n1").split_off(log.len());
    assert!(!new_lines.contains("link"), "{new_lines}");

    // The callee has a wrong id for the caller.
    us.add_link_to("eu", &wrong_id, "frankfurt", &us.prepare_link(eu)).unwrap();
    assert_refused("the identity of eu is not the approved domain id");
    assert!(us.describe(&key).is_err());
}

/// A valid certificate gets nothing, also with the public chain and a signature of the right domain.
fn refuse_strangers(eu: &Domain, us: &Domain) {
    let (size, protocol) = (us.audit_size(), conclave_pki::domain::LINK_ALPN);
    let open = async |domain: &Domain| {
        let file = |name: &str| domain.pki().join(name);
        let files = TlsFiles { ca: file("ca.pem"), cert: file("dev.pem"), key: file("dev.key") };
        let tls = TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now()).unwrap();
        let endpoint = domain.node("n1").api.parse().unwrap();
        connect_for_proof(&endpoint, api_client_config(&tls).unwrap(), protocol).await.unwrap()
    };
    us.call(async |_| {
        let (own, ca) = (Certificate::load(&us.pki(), "dev"), Ca::of(&us.pki()));
        let mut client = LinksClient::new(channel(&us.node("n1").api, &own, &ca));
        let refused = client.sync_key(SyncKeyRequest::default()).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

        let proof = open(eu).await.proof.unwrap();
        for (proof, reason) in [(proof, "identity key"), (vec![7; 95], "malformed proof")] {
            let sender = Sender { name: "eu".to_owned(), proof, recovery_ms: 0 };
            let ProofStream { mut stream, .. } = open(us).await;
            stream.write_u16(sender.encoded_len().try_into().unwrap()).await.unwrap();
            stream.write_all(&sender.encode_to_vec()).await.unwrap();
            let stream = Mutex::new(Some(TokioIo::new(stream)));
            let connector = tower::service_fn(move |_: http::Uri| {
                std::future::ready(stream.lock().take().ok_or("the connection has ended"))
            });
            let channel = tonic::transport::Endpoint::from_static("http://127.0.0.1");
            let mut client = LinksClient::new(channel.connect_with_connector_lazy(connector));
            let refused = client.greet(GreetRequest { sender: Some(sender), greeting: None }).await;
            let refused = refused.unwrap_err();
            assert!(refused.message().contains(reason), "{refused}");
        }
    });
    assert_eq!(us.audit_size(), size);
}
