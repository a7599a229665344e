//! The variables with which HTTP clients choose a proxy.
//!
//! The agent's ports speak plain HTTP. Clients such as boto3, hvac and curl send even a request for
//! a loopback address to `http_proxy`, which then reads the plaintexts and the transit token.

const PROXY_NAMES: [&str; 4] = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];
const EXEMPTION_NAMES: [&str; 2] = ["no_proxy", "NO_PROXY"];
/// Exempts every host, but in most clients only as the whole list.
const ALL_HOSTS: &str = "*";

/// The proxy settings of an environment.
pub struct ProxyVariables {
    /// The variable that names a proxy for plain HTTP. Its value may contain a password.
    proxy_name: Option<&'static str>,
    /// The lists of exempt hosts that are set. Clients differ in which of the two they prefer.
    lists: Vec<String>,
}

impl ProxyVariables {
    /// Reads the environment of this process.
    #[must_use]
    pub fn from_environment() -> Self {
        Self::read(|name| std::env::var(name).ok())
    }

    /// The values of `no_proxy` and `NO_PROXY` that exempt `hosts`, and all that is exempt already.
    #[must_use]
    pub fn exempt(&self, hosts: &[&str]) -> [(&'static str, String); 2] {
        let present = self.lists.iter().flat_map(|list| split_list(list));
        let mut entries: Vec<&str> = Vec::new();
        for entry in hosts.iter().copied().chain(present) {
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
        let exempts_all = self.lists.iter().any(|list| list == ALL_HOSTS);
        let list = if exempts_all { ALL_HOSTS.to_owned() } else { entries.join(",") };
        EXEMPTION_NAMES.map(|name| (name, list.clone()))
    }

    /// A warning if a client with these variables may reach `endpoint` through a proxy, without TLS.
    #[must_use]
    pub fn warning(&self, endpoint: &str) -> Option<String> {
        let name = self.proxy_name?;
        let (host, _port) = endpoint.strip_prefix("http://")?.rsplit_once(':')?;
        // Some clients understand neither ranges nor `localhost` for an address.
        let exempts = |list: &String| list == ALL_HOSTS || split_list(list).any(|it| it == host);
        if !self.lists.is_empty() && self.lists.iter().all(exempts) {
            return None;
        }
        Some(format!(
            "{name} is set, so a client of {endpoint} may send its plaintexts and tokens to that \
             proxy, unencrypted; add {host} to no_proxy and NO_PROXY in each client's environment"
        ))
    }

    fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| variable(name).filter(|text| !text.is_empty());
        Self {
            proxy_name: PROXY_NAMES.into_iter().find(|name| value(name).is_some()),
            lists: EXEMPTION_NAMES.into_iter().filter_map(value).collect(),
        }
    }
}

fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: &str = "http://127.0.0.1:7480";

    /// `assignments` has the form `NAME=VALUE;NAME=VALUE`.
    fn variables(assignments: &str) -> ProxyVariables {
        ProxyVariables::read(|wanted| {
            let mut pairs = assignments.split(';').filter_map(|pair| pair.split_once('='));
            pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value.to_owned())
        })
    }

    #[test]
    fn a_proxy_gets_a_warning_unless_each_list_exempts_the_address() {
        for (assignments, is_exposed) in [
            ("", false),
            ("http_proxy=", false),
            ("https_proxy=p", false),
            ("http_proxy=p", true),
            ("ALL_PROXY=p", true),
            ("http_proxy=p;no_proxy=localhost,127.0.0.0/8,127.0.0.10", true),
            ("http_proxy=p;no_proxy=a.test;NO_PROXY=127.0.0.1", true),
            ("http_proxy=p;no_proxy=a.test,*", true),
            ("http_proxy=p;no_proxy=*", false),
            ("HTTP_PROXY=p;NO_PROXY=a.test, 127.0.0.1", false),
        ] {
            let warning = variables(assignments).warning(ENDPOINT);
            assert_eq!(warning.is_some(), is_exposed, "{assignments}");
        }
    }

    #[test]
    fn the_warning_is_only_for_plain_http_and_omits_the_proxys_password() {
        let proxied = variables("http_proxy=http://user:hunter2@proxy.test");
        let warning = proxied.warning(ENDPOINT).unwrap();
        assert!(warning.contains("add 127.0.0.1 to") && !warning.contains("hunter2"), "{warning}");
        for endpoint in ["https://127.0.0.1:8100", "unix:///run/a:b", "127.0.0.1:5696"] {
            assert_eq!(proxied.warning(endpoint), None);
        }
    }

    #[test]
    fn an_exemption_keeps_the_earlier_ones() {
        for (assignments, expected) in [
            ("", "127.0.0.1"),
            ("NO_PROXY=a.test", "127.0.0.1,a.test"),
            ("no_proxy=a.test, 127.0.0.1,;NO_PROXY=b.test,a.test", "127.0.0.1,a.test,b.test"),
            ("no_proxy=*", "*"),
        ] {
            let both = [("no_proxy", expected.to_owned()), ("NO_PROXY", expected.to_owned())];
            assert_eq!(variables(assignments).exempt(&["127.0.0.1"]), both, "{assignments}");
        }
    }
}
