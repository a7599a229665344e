//! The rows' issuer whose keys the leader follows, with a web server for its key set.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::probes::{login, trust_workload, write_key_and_token};
use crate::disasters::row::{Probe, probe, require};
use crate::disasters::site::{Site, eventually};
use crate::harness::tls::{Certificate, stolen_server_config};

/// A token under a key that the issuer makes after the disaster logs in.
pub(super) fn follows_new_key(site: &mut Site) -> Probe {
    let name = follow_issuer(site);
    trust_workload(site, &name);
    probe(move |site| {
        write_key_and_token(site, &name, "after");
        eventually(|| site.attempt(&login(site, &name)).map(drop))
    })
}

/// A following that an operator has stopped is not running again.
pub(super) fn stays_stopped(site: &mut Site) -> Probe {
    let name = follow_issuer(site);
    site.run(&format!("issuer unfollow {name}"));
    probe(move |site| {
        let listed = site.attempt("issuer list")?;
        require(listed.contains(&format!("{name} no longer follows")), listed)
    })
}

/// Registers a new issuer, and returns its name. The server runs until the test ends.
fn follow_issuer(site: &mut Site) -> String {
    let name = site.new_name();
    write_key_and_token(site, &name, "before");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate =
        Certificate { cert_pem: made.cert.pem(), key_pem: made.signing_key.serialize_pem() };
    site.write("issuer-ca.pem", &certificate.cert_pem);
    let tls = stolen_server_config(&certificate, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let source =
        format!("--keys-url https://{}/ --keys-ca issuer-ca.pem", listener.local_addr().unwrap());
    let key_set = site.path(&format!("{name}.jwks"));
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            // A disaster may kill the caller.
            let _ = answer(socket, &tls, &key_set);
        }
    });
    site.run_with_shares(&format!(
        "issuer add {name} --url https://{name}.test --audience kms {source}"
    ));
    name
}

fn answer(socket: TcpStream, tls: &Arc<ServerConfig>, key_set: &Path) -> io::Result<()> {
    let connection = ServerConnection::new(Arc::clone(tls)).unwrap();
    let mut stream = BufReader::new(StreamOwned::new(connection, socket));
    while stream.read_line(&mut String::new())? > "\r\n".len() {}
    // With a byte order mark, as a file from Windows has.
    let body = format!("\u{feff}{}", fs::read_to_string(key_set)?);
    write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
    stream.get_mut().flush()
}
