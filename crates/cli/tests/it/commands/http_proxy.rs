//! Conclave's own HTTP requests on a machine with `http_proxy`.

use std::sync::mpsc;

use conclave_s3_mock::{Response, Store};

use crate::harness::conclave;

/// A server that refuses every request, and the methods of the requests.
fn start_recorder() -> (Store, mpsc::Receiver<String>) {
    let store = Store::start();
    let (sender, methods) = mpsc::channel();
    store.bucket().set_rule(move |request| {
        let _ = sender.send(request.method.clone());
        Some(Response::error(403, "AccessDenied"))
    });
    (store, methods)
}

#[test]
fn a_bucket_on_loopback_is_reached_without_the_proxy() {
    let (store, at_store) = start_recorder();
    let (proxy, at_proxy) = start_recorder();
    let mut command = conclave();
    command.args(["backup", "list", "s3://bucket/p"]).envs(store.variables());
    command.env_remove("no_proxy").env_remove("NO_PROXY");
    command.env("http_proxy", proxy.endpoint()).env("HTTP_PROXY", proxy.endpoint());
    let output = command.output().unwrap();
    assert!(at_store.try_recv().is_ok(), "{output:?}");
    assert!(at_proxy.try_recv().is_err(), "{output:?}");
}
