//! The page's files, the headers, and CSV.

use std::{fs, path::PathBuf};

use serde_json::json;

use crate::browser::Browser;

#[tokio::test]
async fn the_binary_has_every_file_of_the_page() {
    let browser = Browser::new("http://127.0.0.1:7490").with("origin", None);
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("page");
    let mut paths = vec![root.clone()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("calls.d.ts") {
            let url = format!("/{}", path.strip_prefix(&root).unwrap().display());
            let response = browser.send("GET", &url, String::new()).await;
            assert!(*response.body() == fs::read(&path).unwrap(), "add {url} to assets.rs");
        }
    }
    assert_eq!(browser.send("GET", "/../Cargo.toml", String::new()).await.status(), 404);
}

#[tokio::test]
async fn files_results_and_errors_have_the_strict_policy() {
    let browser = Browser::signed_in().await;
    for (method, path) in [("GET", "/"), ("GET", "/absent"), ("POST", "/api/session")] {
        let response = browser.send(method, path, String::new()).await;
        let policy = response.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
        let mut sources = policy.split(';').flat_map(|rule| rule.split_whitespace().skip(1));
        assert!(sources.all(|source| ["'none'", "'self'", "'script'"].contains(&source)));
        assert_eq!(response.headers()["cache-control"], "no-store");
    }
}

#[tokio::test]
async fn a_cookie_over_tls_is_bound_to_its_host() {
    let response = Browser::new("https://kms.example").open_link().await;
    let cookie = response.headers()["set-cookie"].to_str().unwrap();
    assert!(cookie.starts_with("__Host-"), "{cookie}");
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict; Secure"), "{cookie}");
}

#[tokio::test]
async fn a_formula_stays_text_in_csv() {
    let browser = Browser::signed_in().await;
    for formula in ["=1+1", "+A1", "-A1", "@SUM(A1)"] {
        let response = browser.post("/api/csv", json!({ "rows": [[formula]] })).await;
        let line = response.body()["result"].as_str().unwrap();
        assert_eq!(line.trim_end().trim_matches('"'), format!("'{formula}"));
    }
}

#[tokio::test]
async fn the_name_of_a_node_stays_one_word_in_its_commands() {
    let browser = Browser::signed_in().await;
    let response = browser.post("/api/nodes/commands", json!({ "name": "n1; ls" })).await;
    let commands = &response.body()["result"];
    assert_eq!(commands["drain"], "conclave node drain 'n1; ls' --profile eu");
    assert_eq!(commands["replace"], "conclave node replace 'n1; ls=HOST:PORT' --profile eu");
}

#[tokio::test]
async fn resources_without_a_key_id_need_no_lookup() {
    let browser = Browser::signed_in().await;
    let arns = ["n1", "arn:aws:kms:eu:000000000000:key/<b>"];
    let response = browser.post("/api/audit/aliases", json!({ "arns": arns })).await;
    assert_eq!(response.body()["result"]["keys"], json!({}));
}
