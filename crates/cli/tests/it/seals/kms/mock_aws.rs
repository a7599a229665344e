//! One loopback server in the place of KMS, STS, a container agent and the instance metadata.
//!
//! The server checks no signature, and its ciphertext is the plaintext. The tests with the AWS API
//! of a sealing domain cover signatures and encryption.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};

pub(super) const SESSION_TOKEN: &str = "dummy-session-token";

pub struct MockAws {
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    requests: Vec<String>,
    /// Responses that come before the regular responses, the last first.
    planned: Vec<(&'static str, String)>,
    outage: Option<Outage>,
    /// The connections that [`Outage::Silence`] keeps open.
    unanswered: Vec<TcpStream>,
}

/// What the server does with every request, instead of serving it.
#[derive(Clone, Copy)]
pub enum Outage {
    Silence,
    Response { status: &'static str, body: &'static str },
}

impl MockAws {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || listener.incoming().flatten().for_each(|it| serve(it, &shared)));
        Self { url, state }
    }

    /// Sets the next responses. A status may have header lines after it.
    pub(super) fn plan(&self, responses: &[(&'static str, &str)]) {
        let owned = responses.iter().rev().map(|(status, body)| (*status, (*body).to_owned()));
        self.state.lock().planned = owned.collect();
    }

    pub fn set_outage(&self, outage: Option<Outage>) {
        self.state.lock().outage = outage;
    }

    /// The head and the body of each request since the last call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) {
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    while reader.read_line(&mut head).unwrap() > "\r\n".len() {}
    // A node that stops may leave a connection without a request.
    if head.is_empty() {
        return;
    }
    let len = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = String::new();
    reader.take(len.map_or(0, |len| len.parse().unwrap())).read_to_string(&mut body).unwrap();
    let mut state = state.lock();
    state.requests.push(format!("{head}{body}"));
    let (status, body) = match state.outage {
        Some(Outage::Silence) => return state.unanswered.push(stream),
        Some(Outage::Response { status, body }) => (status, body.to_owned()),
        None => state.planned.pop().unwrap_or_else(|| ("200 OK", respond(&head, &body))),
    };
    let len = body.len();
    // The client hangs up on a response that is too long.
    let _ = write!(
        stream,
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{body}"
    );
}

fn respond(head: &str, body: &str) -> String {
    let credentials = |id: &str| {
        json!({ "AccessKeyId": id, "SecretAccessKey": "dummy", "Token": SESSION_TOKEN }).to_string()
    };
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    match head.split(' ').nth(1).unwrap() {
        "/latest/api/token" => "metadata-token".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => "n1-role\n".to_owned(),
        "/latest/meta-data/iam/security-credentials/n1-role" => credentials("OFINSTANCE"),
        "/v1/credentials" => credentials("OFCONTAINER"),
        _ if head.contains("TrentService.Encrypt") => {
            json!({ "CiphertextBlob": json["Plaintext"] }).to_string()
        }
        _ if head.contains("TrentService.GenerateMac") => {
            let mac = conclave_crypto::sha256(&[json["Message"].to_string().as_bytes()]);
            let mac = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, mac);
            json!({ "KeyId": json["KeyId"], "Mac": mac, "MacAlgorithm": "HMAC_SHA_256" })
                .to_string()
        }
        _ if head.contains("TrentService.Decrypt") => {
            json!({ "Plaintext": json["CiphertextBlob"] }).to_string()
        }
        _ => format!(
            "<Credentials>\n <AccessKeyId>OFSTS</AccessKeyId>\n <SecretAccessKey>dummy</SecretAccessKey>\n \
             <SessionToken>{SESSION_TOKEN}</SessionToken>\n</Credentials>"
        ),
    }
}
