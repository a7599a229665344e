//! A TCP relay in front of a node, which shows what clients send to the node.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// No TLS record of a handshake or a health check is this long. The tests pad each request beyond.
const LONG_RECORD_BYTES: usize = 4096;
const RECORD_HEADER_BYTES: usize = 5;

pub struct Tap {
    pub url: String,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    connections: AtomicUsize,
    long_records: AtomicUsize,
}

impl Tap {
    /// Relays to the node at `url`, and holds back each TLS record of a client for `delay`.
    pub fn start(url: &str, delay: Duration) -> Self {
        let node = url.trim_start_matches("https://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let tap = Self { url, counts: Arc::default() };
        let counts = Arc::clone(&tap.counts);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                counts.connections.fetch_add(1, Ordering::SeqCst);
                let (node, counts) = (node.clone(), Arc::clone(&counts));
                std::thread::spawn(move || relay(client, &node, delay, &counts));
            }
        });
        tap
    }

    pub fn connections(&self) -> usize {
        self.counts.connections.load(Ordering::SeqCst)
    }

    /// The number of TLS records that can only be a part of a padded request.
    pub fn long_records(&self) -> usize {
        self.counts.long_records.load(Ordering::SeqCst)
    }
}

fn relay(mut client: TcpStream, node: &str, delay: Duration, counts: &Counts) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let (mut from_node, mut to_client) = (node.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        let _ = io::copy(&mut from_node, &mut to_client);
        to_client.shutdown(Shutdown::Both)
    });
    let mut header = [0; RECORD_HEADER_BYTES];
    while client.read_exact(&mut header).is_ok() {
        let mut body = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
        if body.len() >= LONG_RECORD_BYTES {
            counts.long_records.fetch_add(1, Ordering::SeqCst);
        }
        client.read_exact(&mut body)?;
        std::thread::sleep(delay);
        node.write_all(&[&header[..], &body].concat())?;
    }
    node.shutdown(Shutdown::Both)
}
