//! The destination of an ssh connection.

use std::fmt;
use std::str::FromStr;

use crate::host::Host;
use crate::text::{SetupError, refuse};

/// Linux allows 32 bytes, and directory services more.
const USER_LEN_MAX: usize = 128;

/// `HOST` or `USER@HOST`. Needs no quoting, and cannot be mistaken for an option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshTarget {
    /// `None`: the user in the configuration of ssh.
    pub user: Option<String>,
    /// The machine.
    pub host: Host,
}

impl FromStr for SshTarget {
    type Err = SetupError;

    fn from_str(text: &str) -> Result<Self, SetupError> {
        let Some((user, host)) = text.rsplit_once('@') else {
            return Ok(Self { user: None, host: text.parse()? });
        };
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
        if !(1..=USER_LEN_MAX).contains(&user.len())
            || !user.bytes().all(fits)
            || user.starts_with('-')
        {
            return refuse("write HOST or USER@HOST; a user has letters, digits, '.', '_' and '-'");
        }
        Ok(Self { user: Some(user.to_owned()), host: host.parse()? })
    }
}

impl fmt::Display for SshTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.user {
            Some(user) => write!(f, "{user}@{}", self.host),
            None => self.host.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_neither_an_option_nor_shell_code() {
        for good in ["n1.test", "root@n1.test", "ada@corp@192.0.2.1", "ubuntu@2001:db8::1"] {
            assert_eq!(good.parse::<SshTarget>().unwrap().to_string(), good);
        }
        for bad in ["", "@n1", "root@", "-oProxyCommand=x", "-l@n1", "a b@n1", "$(id)@n1", "n1:22"]
        {
            assert!(bad.parse::<SshTarget>().is_err(), "{bad}");
        }
    }
}
