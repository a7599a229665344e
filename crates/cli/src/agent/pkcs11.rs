//! The agent's flags for the PKCS#11 library.

use std::path::PathBuf;

use clap::Args;
use conclave_agent::pkcs11::KeyOption;

use crate::key_arg::parse_key;

const PKCS11: &str = "PKCS#11";

#[derive(Debug, Args)]
pub(super) struct Pkcs11Args {
    /// A Unix socket for libconclave_pkcs11.so, with mode 600. The library's default is
    /// /run/conclave-agent/pkcs11.sock; CONCLAVE_PKCS11_SOCKET names another.
    #[arg(long, value_name = "PATH", group = "address", requires = "pkcs11_key", help_heading = PKCS11)]
    pub(super) pkcs11_socket: Option<PathBuf>,
    /// An asymmetric key to serve; repeat for several. Keys with the same TOKEN share a token, and
    /// any other key has its own. CHAIN is a PEM file that begins with the key's certificate.
    #[arg(long, value_name = "KEY[@TOKEN][=CHAIN]", requires = "pkcs11_socket", help_heading = PKCS11)]
    #[arg(value_parser = parse_key_option)]
    pub(super) pkcs11_key: Vec<KeyOption>,
}

fn parse_key_option(text: &str) -> Result<KeyOption, String> {
    let (key, chain) = match text.split_once('=') {
        Some((_, "")) => return Err("give the file of the certificates after the `=`".to_owned()),
        Some((key, chain)) => (key, Some(PathBuf::from(chain))),
        None => (text, None),
    };
    let (key, token) = key.split_once('@').map_or((key, None), |(key, token)| (key, Some(token)));
    let key = parse_key(key).map_err(|_| "give the key's alias, id or ARN first".to_owned())?;
    let option = KeyOption::new(key, chain)?;
    match token {
        Some(label) => option.in_token(label),
        None => Ok(option),
    }
}
