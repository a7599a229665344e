//! A name server (RFC 1035) that can fail. It takes port 53, so the test needs its own namespaces.

use std::net::UdpSocket;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

const HEADER_LEN: usize = 12;
const LOOPBACK_RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1];

/// Dropping the value closes the port.
pub struct NameServer {
    /// `None` ends the thread.
    replies: Arc<Mutex<Option<Replies>>>,
    thread: Option<JoinHandle<()>>,
}

/// What the server does with every query.
#[derive(Clone, Copy, PartialEq)]
pub enum Replies {
    /// Every name has the address 127.0.0.1.
    Loopback,
    NoSuchName,
    ServerFailure,
    Silence,
}

impl NameServer {
    pub fn start(ip: &str) -> Self {
        let socket = UdpSocket::bind((ip, 53)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        let replies = Arc::new(Mutex::new(Some(Replies::Loopback)));
        let shared = Arc::clone(&replies);
        let thread = thread::spawn(move || {
            let mut query = [0; 512];
            loop {
                let received = socket.recv_from(&mut query);
                let Some(replies) = *shared.lock() else { return };
                if let Ok((_, sender)) = received
                    && let Some(reply) = reply_to(&query, replies)
                {
                    socket.send_to(&reply, sender).unwrap();
                }
            }
        });
        Self { replies, thread: Some(thread) }
    }

    pub fn set(&self, replies: Replies) {
        *self.replies.lock() = Some(replies);
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        *self.replies.lock() = None;
        let _ = self.thread.take().unwrap().join();
    }
}

/// `address` with the DNS name of node `id` as its host.
pub fn named(id: &str, address: &str) -> String {
    address.replace("127.0.0.1", &format!("{id}.example.test"))
}

fn reply_to(query: &[u8], replies: Replies) -> Option<Vec<u8>> {
    let code = match replies {
        Replies::Loopback => 0,
        Replies::ServerFailure => 2,
        Replies::NoSuchName => 3,
        Replies::Silence => return None,
    };
    let name_len = query[HEADER_LEN..].iter().position(|byte| *byte == 0).unwrap() + 1;
    let question = &query[HEADER_LEN..][..name_len + 4];
    let has_record = replies == Replies::Loopback && question[name_len..][..2] == [0, 1];
    let header = [0x81, 0x80 | code, 0, 1, 0, has_record.into(), 0, 0, 0, 0];
    let record: &[u8] = if has_record { &LOOPBACK_RECORD } else { &[] };
    Some([&query[..2], &header, question, record].concat())
}
