//! The parsers of the transport. `crates/cli/tests/it/tls` tests the listeners in real nodes.

mod networks;
mod proxy_header;
