//! The name or address of a machine.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::text::{SetupError, refuse};

/// The limits of DNS, in bytes.
const NAME_LEN_MAX: usize = 253;
const LABEL_LEN_MAX: usize = 63;

/// A DNS name or an IP address that other machines can dial. Needs no quoting in any generated
/// file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// In lower case, without a dot at the end.
    Name(String),
    /// Never the unspecified address.
    Address(IpAddr),
}

impl Host {
    /// `HOST:PORT`, with brackets around an IPv6 address.
    pub fn with_port(&self, port: u16) -> String {
        match self {
            Self::Address(IpAddr::V6(address)) => format!("[{address}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }
}

impl FromStr for Host {
    type Err = SetupError;

    fn from_str(text: &str) -> Result<Self, SetupError> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return match address.is_unspecified() {
                true => refuse(format!("no other machine can dial {address}")),
                false => Ok(Self::Address(address)),
            };
        }
        let is_label = |label: &str| {
            (1..=LABEL_LEN_MAX).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // A name that ends in a number is a mistyped address.
        let last = text.rsplit('.').next().unwrap_or_default();
        let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
        if text.len() > NAME_LEN_MAX || !text.split('.').all(is_label) {
            return refuse("write a DNS name or an IP address, without a scheme and a port");
        }
        if is_number {
            return refuse("an IPv4 address has four numbers from 0 to 255");
        }
        Ok(Self::Name(text.to_ascii_lowercase()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Address(address) => write!(f, "{address}"),
        }
    }
}
