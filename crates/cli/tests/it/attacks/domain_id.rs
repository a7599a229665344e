//! Clients and nodes that know the id of their domain accept no other domain, and no false node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conclave_pki::domain::encode_proof;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use crate::harness::tls::{Certificate, stolen_server_config};
use crate::harness::{Cluster, LONG, json, wait_for};

const OTHER_DOMAIN: &str = "00112233445566778899aabbccddeeff";

/// The false node has the TLS key of a member and answers at the address of the member.
#[test]
fn a_client_that_knows_the_domain_sends_a_false_node_nothing() {
    let mut cluster = Cluster::start(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let certificate = Certificate::load(&cluster.dir.path().join("n3"), "node");
    cluster.kill("n3");

    let acceptor = TlsAcceptor::from(stolen_server_config(&certificate, &["conclave/1", "h2"]));
    let (runtime, received) = (Runtime::new().unwrap(), Arc::<AtomicUsize>::default());
    let listener = runtime.block_on(TcpListener::bind(&cluster.node("n3").api)).unwrap();
    let counted = Arc::clone(&received);
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            // Arbitrary bytes stand in for a replayed or forged proof.
            let _ = stream.write_all(&encode_proof(&[7; 96])).await;
            let bytes = stream.read(&mut [0; 4096]).await.unwrap_or_default();
            counted.fetch_add(bytes, Ordering::SeqCst);
        }
    });
    let encrypt = |domain: Option<&str>| {
        let mut command = cluster.cli_at("n3");
        match domain {
            Some(domain) => command.env("CONCLAVE_DOMAIN", domain),
            None => command.env_remove("CONCLAVE_DOMAIN"),
        };
        command.args(["--timeout", "3", "encrypt", "--key", &key, "--in", "/proc/version"]);
        let output = command.output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let result = encrypt(Some(&cluster.env()["CONCLAVE_DOMAIN"]));
    assert!(result.contains("claims to belong to domain"), "{result}");
    assert_eq!(received.load(Ordering::SeqCst), 0, "the false node got a request");
    // Without the domain id, the same client sends its request.
    encrypt(None);
    assert!(received.load(Ordering::SeqCst) > 0);
}

#[test]
fn neither_client_nor_node_accepts_another_domain() {
    let mut cluster = Cluster::start(1);
    let mut list = cluster.cli();
    list.env("CONCLAVE_DOMAIN", OTHER_DOMAIN).args(["--timeout", "3", "key", "list"]);
    let output = String::from_utf8(list.output().unwrap().stderr).unwrap();
    assert!(output.contains(&format!("not to {OTHER_DOMAIN}")), "{output}");

    // The new variable has precedence, unless it is empty, or has the value from `conclave dev`.
    let own = cluster.env()["CONCLAVE_DOMAIN"].clone();
    for (new, old, from_dev, code, message) in [
        (OTHER_DOMAIN, own.as_str(), own.as_str(), 3, "not to"),
        ("", OTHER_DOMAIN, "", 3, "not to"),
        (&own, OTHER_DOMAIN, "", 0, "CONCLAVE_DOMAIN is ignored"),
        (&own, OTHER_DOMAIN, &own, 3, "not to"),
    ] {
        let mut list = cluster.cli();
        list.env("CONCLAVE_DOMAIN_ID", new).env("CONCLAVE_DOMAIN", old);
        list.env("CONCLAVE_DEV_DOMAIN_ID", from_dev);
        let output = list.args(["--timeout", "3", "key", "list"]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && error.contains(message), "{output:?}");
    }

    cluster.kill("n1");
    let config = cluster.node("n1").config.clone();
    let text = std::fs::read_to_string(&config).unwrap();
    let with = |key: &str, id: &str| std::fs::write(&config, format!("{key} = \"{id}\"\n{text}"));
    with("domain_id", OTHER_DOMAIN).unwrap();
    cluster.launch("n1", &[]);
    wait_for("the node to refuse its data directory", LONG, || {
        cluster.log_of("n1").contains("this is domain").then_some(())
    });
    with("domain", &own).unwrap();
    cluster.restart("n1");
    cluster.unseal("n1");
}
