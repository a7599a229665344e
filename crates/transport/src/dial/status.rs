//! Explains the HTTP replies that do not come from the called service.

/// The cause and the next step for a reply with `status` that lacks the service's own error format.
/// Such a reply comes from a proxy, a load balancer or a firewall, or from another service, so it
/// says nothing about the caller's credentials.
pub fn explain_foreign_status(status: u16) -> &'static str {
    match status {
        300..=399 => "the server redirects, and redirects are not followed; use the final address",
        401 | 403 => "a proxy or a firewall on the way refuses the request; check its rules",
        407 => "the proxy requires credentials; check its settings on this machine",
        413 => "a proxy on the way limits the size of requests; raise its limit",
        408 | 429 | 500 | 502..=504 => {
            "the service, or a proxy in front of it, is down or overloaded; try again later"
        }
        _ => "another service seems to answer; check the address, its scheme and its port",
    }
}
