//! A team console, with a scripted provider on loopback.

use conclave_console::{Provider, ProviderConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use url::Url;

use crate::browser::Browser;

struct ScriptedProvider {
    listener: TcpListener,
    issuer: String,
}

impl ScriptedProvider {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        Self { listener, issuer }
    }

    /// Answers the next request, and returns it.
    async fn answer(&self, status: u16, body: &str) -> String {
        let mut stream = BufReader::new(self.listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut content = vec![0; length.map_or(0, |it| it.parse::<usize>().unwrap())];
        stream.read_exact(&mut content).await.unwrap();
        let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
        format!("{head}{}", String::from_utf8_lossy(&content))
    }

    async fn discover(&self, status: u16, document: &str) -> Result<Provider, String> {
        let config = ProviderConfig {
            issuer: self.issuer.clone(),
            client_id: "console".to_owned(),
            client_secret: Some("s3cret".to_owned().into()),
            ca_pem: None,
            scopes: Vec::new(),
            roles: vec!["auditor".to_owned()],
        };
        let (provider, _) = tokio::join!(Provider::discover(config), self.answer(status, document));
        provider.map_err(|error| error.to_string())
    }

    async fn open_console(&self, secret_methods: Value) -> Browser {
        let document = json!({
            "issuer": self.issuer,
            "authorization_endpoint": self.issuer,
            "token_endpoint": self.issuer,
            "token_endpoint_auth_methods_supported": secret_methods,
        });
        Browser::of_team(self.discover(200, &document.to_string()).await.unwrap())
    }

    /// Lets a sign-in fail at the token endpoint. Returns the request there, and the console's error.
    async fn fail_sign_in(&self, browser: &Browser, status: u16, body: &str) -> (String, String) {
        let begun = browser.post("/sign-in/begin", json!({ "role": "auditor" })).await.into_body();
        let url = Url::parse(begun["result"]["url"].as_str().unwrap()).unwrap();
        let (_, state) = url.query_pairs().find(|(name, _)| name == "state").unwrap();
        let query = format!("code=c&state={state}");
        let finish = json!({ "ticket": begun["result"]["ticket"], "query": query });
        let (response, request) =
            tokio::join!(browser.post("/sign-in/finish", finish), self.answer(status, body));
        (request, response.body()["error"]["message"].as_str().unwrap().to_owned())
    }
}

#[tokio::test]
async fn a_failed_discovery_names_its_cause() {
    let provider = ScriptedProvider::start().await;
    let of_workloads = json!({ "issuer": provider.issuer }).to_string();
    for (status, document, cause) in [
        (503, "{}", "503 Service Unavailable; the service, or a proxy in front of it, is down"),
        (403, "{}", "403 Forbidden; a proxy or a firewall"),
        (404, "{}", "404 Not Found; give the issuer's URL"),
        (302, "", "follows no redirect"),
        (200, "<html>", "other than a discovery document"),
        (200, r#"{"issuer":"https://id.example"}"#, r#"names the issuer "https://id.example""#),
        (200, of_workloads.as_str(), "cannot sign people in"),
    ] {
        let Err(error) = provider.discover(status, document).await else { panic!("{cause}") };
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_failed_exchange_names_its_cause() {
    let provider = ScriptedProvider::start().await;
    let browser = provider.open_console(Value::Null).await;
    for (status, body, cause) in [
        (503, "<html>", "status 503"),
        (401, r#"{"error":"invalid_client"}"#, "client id and secret"),
        (400, r#"{"error":"invalid_grant","error_description":"Used"}"#, "Used (invalid_grant)"),
        (200, r#"{"access_token":"a"}"#, "no ID token"),
        (200, r#"{"id_token":"a.b.c.d.e"}"#, "encrypted"),
    ] {
        let (_, error) = provider.fail_sign_in(&browser, status, body).await;
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn the_secret_goes_in_one_way_that_the_provider_offers() {
    let provider = ScriptedProvider::start().await;
    for (methods, is_in_form) in [
        (Value::Null, false),
        (json!(["client_secret_post", "client_secret_basic"]), false),
        (json!(["private_key_jwt", "client_secret_post"]), true),
    ] {
        let browser = provider.open_console(methods).await;
        let (request, _) = provider.fail_sign_in(&browser, 400, "").await;
        assert_eq!(request.contains("client_id=console&client_secret=s3cret"), is_in_form);
        assert_eq!(request.contains("authorization: Basic"), !is_in_form);
    }
}

#[tokio::test]
async fn a_health_check_needs_no_host_and_opens_nothing_else() {
    let browser = ScriptedProvider::start().await.open_console(Value::Null).await;
    let balancer = browser.with("host", Some("10.0.0.7:8443")).with("origin", None);
    for (method, path, status) in [
        ("GET", "/healthz", 200),
        ("HEAD", "/healthz", 200),
        ("POST", "/healthz", 403),
        ("GET", "/", 403),
    ] {
        assert_eq!(balancer.send(method, path, String::new()).await.status(), status, "{method}");
    }
    let personal = Browser::new("http://127.0.0.1:7490").with("host", Some("evil.example"));
    assert_eq!(personal.send("GET", "/healthz", String::new()).await.status(), 403);
}
