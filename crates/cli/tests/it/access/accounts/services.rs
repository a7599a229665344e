//! The console and the agent of one principal, over plain HTTP.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

/// A process that ends with the test.
struct Service(Child);

impl Service {
    /// Also returns the line that the process prints when it serves.
    fn start(command: &mut Command) -> (Self, Value) {
        let mut service = Self(command.stdout(Stdio::piped()).spawn().unwrap());
        let line = BufReader::new(service.0.stdout.take().unwrap()).lines().next();
        (service, serde_json::from_str(&line.unwrap().unwrap()).unwrap())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the whole response, with its head.
fn post(mut stream: impl Read + Write, path: &str, headers: &str, body: &Value) -> String {
    let body = body.to_string();
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    text.split_once(start).expect(text).1.split(end).next().unwrap()
}

pub(crate) struct Console {
    _service: Service,
    address: String,
    headers: String,
}

impl Console {
    /// Starts `conclave console`, and signs in.
    pub(crate) fn start(mut command: Command) -> Self {
        let (service, printed) = Service::start(&mut command);
        let (origin, token) = printed["url"].as_str().unwrap().split_once("/#token=").unwrap();
        let address = origin.strip_prefix("http://").unwrap().to_owned();
        let headers =
            format!("Host: {address}\r\nOrigin: {origin}\r\nContent-Type: application/json\r\n");
        let mut console = Self { _service: service, address, headers };
        let response = console.post("/sign-in/link", &json!({ "token": token }));
        let lower_case = response.replace("Set-Cookie", "set-cookie");
        let cookie = between(&lower_case, "set-cookie: ", ';');
        let secret = between(&response, "\"result\":\"", '"');
        console.headers += &format!("Cookie: {cookie}\r\nConclave-Secret: {secret}\r\n");
        console
    }

    /// The data of a page, which must load.
    pub(crate) fn call(&self, name: &str, parameters: &Value) -> String {
        let response = self.post(&format!("/api/{name}"), parameters);
        assert!(response.contains("{\"result\":"), "{name}: {response}");
        response
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> String {
        post(TcpStream::connect(&self.address).unwrap(), path, &self.headers, body)
    }
}

pub(crate) struct Agent {
    _service: Service,
    dir: PathBuf,
}

impl Agent {
    /// The arguments for a command that runs in the directory of [`Self::start`].
    pub(crate) const LINE: &str =
        "agent --socket aws.sock --transit-socket transit.sock --transit-token-file transit.token";

    pub(crate) fn start(mut command: Command, dir: &Path) -> Self {
        Self { _service: Service::start(&mut command).0, dir: dir.to_owned() }
    }

    pub(super) fn call_aws(&self, operation: &str, body: &Value) -> String {
        require_success(operation, self.try_aws(operation, body))
    }

    pub(super) fn call_transit(&self, path: &str, body: &Value) -> String {
        require_success(path, self.try_transit(path, body))
    }

    pub(crate) fn try_aws(&self, operation: &str, body: &Value) -> String {
        let headers = format!("Host: agent\r\nX-Amz-Target: TrentService.{operation}\r\n");
        self.post("aws.sock", "/", &headers, body)
    }

    pub(crate) fn try_transit(&self, path: &str, body: &Value) -> String {
        let token = std::fs::read_to_string(self.dir.join("transit.token")).unwrap();
        let headers = format!("Host: agent\r\nX-Vault-Token: {}\r\n", token.trim());
        self.post("transit.sock", &format!("/v1/transit/{path}"), &headers, body)
    }

    fn post(&self, socket: &str, path: &str, headers: &str, body: &Value) -> String {
        post(UnixStream::connect(self.dir.join(socket)).unwrap(), path, headers, body)
    }
}

fn require_success(call: &str, response: String) -> String {
    assert!(response.starts_with("HTTP/1.1 20"), "{call}: {response}");
    response
}
