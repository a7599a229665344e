//! AWS requests with any headers, and the agent that gets the requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use conclave_crypto::hmac::{MacAlgorithm, MacKey};
use conclave_crypto::{Secret, sha256};
use serde_json::Value;
use time::macros::format_description;

use super::domains::Process;

/// Makes each request visible to a `Tap`.
const PADDING_BYTES: usize = 10_000;

pub struct Request {
    pub path: &'static str,
    /// The values of the `Authorization` headers.
    pub authorizations: Vec<String>,
    target: String,
    date: String,
    body: String,
}

impl Request {
    pub fn new(operation: &str, body: &Value) -> Self {
        let format = format_description!("[year][month][day]T[hour][minute][second]Z");
        Self {
            path: "/",
            authorizations: Vec::new(),
            target: format!("TrentService.{operation}"),
            date: time::UtcDateTime::now().format(format).unwrap(),
            body: format!("{body}{}", " ".repeat(PADDING_BYTES)),
        }
    }

    /// Adds a signature with the agent's access key.
    pub fn sign(mut self, region: &str, secret: &str) -> Self {
        let hash = |text: &str| hex::encode(sha256(&[text.as_bytes()]));
        let Self { target, date, body, .. } = &self;
        let names = "host;x-amz-date;x-amz-target";
        let headers = format!("host:agent\nx-amz-date:{date}\nx-amz-target:{target}\n");
        let canonical = format!("POST\n/\n\n{headers}\n{names}\n{}", hash(body));
        let scope = format!("{}/{region}/kms/aws4_request", &date[..8]);
        let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hash(&canonical));
        let mut key = format!("AWS4{secret}").into_bytes();
        for part in scope.split('/').chain([text.as_str()]) {
            key =
                MacKey::new(MacAlgorithm::HmacSha256, &Secret::from_vec(key)).mac(part.as_bytes());
        }
        self.authorizations.push(format!(
            "AWS4-HMAC-SHA256 Credential=CONCLAVEAGENTLOCAL00/{scope}, SignedHeaders={names}, Signature={}",
            hex::encode(key)
        ));
        self
    }

    /// Sends the request once, to `http://ADDRESS` or `unix://PATH`.
    pub fn send(&self, endpoint: &str) -> Result<Value, Value> {
        match endpoint.split_once("://").unwrap() {
            ("unix", path) => self.exchange(UnixStream::connect(path).unwrap()),
            (_, address) => self.exchange(TcpStream::connect(address).unwrap()),
        }
    }

    /// The name of the exception.
    pub fn refusal(&self, endpoint: &str) -> String {
        self.send(endpoint).unwrap_err()["__type"].as_str().unwrap().to_owned()
    }

    fn exchange(&self, mut stream: impl Read + Write) -> Result<Value, Value> {
        let Self { path, target, date, body, .. } = self;
        let mut text = format!("POST {path} HTTP/1.1\r\nHost: agent\r\nConnection: close\r\n");
        text.extend(self.authorizations.iter().map(|it| format!("Authorization: {it}\r\n")));
        text += &format!("X-Amz-Target: {target}\r\nX-Amz-Date: {date}\r\n");
        text += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(text.as_bytes()).unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let body = serde_json::from_str(body).unwrap();
        if head.starts_with("HTTP/1.1 200 ") { Ok(body) } else { Err(body) }
    }
}

pub struct Agent {
    pub endpoint: String,
    _process: Process,
}

impl Agent {
    /// Waits until the agent of `eu` and `us` listens.
    pub fn start(command: &mut Command) -> Self {
        let mut process = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        let endpoint = lines.next().unwrap().unwrap().replace("listening on ", "");
        assert_eq!(lines.next().unwrap().unwrap(), "regions: eu, us");
        Self { endpoint, _process: process }
    }
}
