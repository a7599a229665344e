//! The configurations of the programs around a cluster.

use std::net::{IpAddr, SocketAddr};

use crate::description::{Balancer, Description, MONITOR, Node};

/// A configuration with which Prometheus scrapes all nodes, and evaluates the packaged alerts.
pub fn prometheus_config(description: &Description) -> String {
    let target = |node: &Node| format!("\"{}\"", node.address.with_port(node.ports.api));
    let targets = description.nodes.iter().map(target).collect::<Vec<_>>().join(", ");
    let Description { cluster, domain_name, .. } = description;
    format!(
        "\
# Written by `conclave cluster configure`. Prometheus needs these files beside this file:
#   {MONITOR}.key   from `conclave pki request {MONITOR}`, on the machine of Prometheus
#   {MONITOR}.pem   from `conclave cluster configure`, with {MONITOR}.csr beside the description
#   ca.pem           from the CA's directory
#   alerts.yml       from /usr/share/conclave
global: {{ scrape_interval: 15s, evaluation_interval: 15s }}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: conclave-{cluster}-{domain_name}
    scheme: https
    tls_config: {{ ca_file: ca.pem, cert_file: {MONITOR}.pem, key_file: {MONITOR}.key }}
    static_configs:
      - targets: [{targets}]
"
    )
}

/// The configuration of `docs/guides/load-balancer.md`, for the nodes of `description`.
pub fn haproxy_config(description: &Description, balancer: &Balancer) -> String {
    // A machine with several addresses might choose an address that the nodes do not list.
    let source = match balancer.addresses[..] {
        [IpAddr::V4(address)] => format!("    source {address}\n"),
        _ => String::new(),
    };
    let mut text = format!(
        "\
# Written by `conclave cluster configure`. guides/load-balancer.md explains the settings.
defaults
    mode tcp
    balance leastconn
{source}    timeout connect 1s
    retries 2
    option redispatch 1
    timeout client 130s
    timeout server 130s
    option httpchk GET /readyz?drained=404
    http-check disable-on-404
    timeout check 2s
    default-server send-proxy-v2 check inter 500ms fall 2 rise 2 on-marked-down shutdown-sessions
"
    );
    let nodes = description.nodes.iter();
    let api: Vec<_> = nodes.clone().map(|node| (node, node.ports.api)).collect();
    text.push_str(&listen_section("conclave-api", balancer, balancer.port, &api));
    let sigv4: Vec<_> =
        nodes.filter_map(|node| Some((node, sigv4_port(description, node)?))).collect();
    if let Some((_, port)) = sigv4.first() {
        text.push_str(&listen_section("conclave-sigv4", balancer, *port, &sigv4));
    }
    text
}

fn listen_section(name: &str, balancer: &Balancer, port: u16, servers: &[(&Node, u16)]) -> String {
    let bind = match balancer.addresses.iter().any(IpAddr::is_ipv6) {
        true => format!(":::{port} v4v6"),
        false => format!(":{port}"),
    };
    let mut text = format!("\nlisten {name}\n    bind {bind}\n");
    for (Node { name, address, ports, .. }, port) in servers {
        let address = address.with_port(*port);
        text.push_str(&format!("    server {name} {address} port {}\n", ports.probe));
    }
    text
}

/// The port for access keys, if `node` has one.
pub(crate) fn sigv4_port(description: &Description, node: &Node) -> Option<u16> {
    if node.ports.sigv4.is_some() {
        return node.ports.sigv4;
    }
    let section = node.settings.get("sigv4").or(description.settings.get("sigv4"))?;
    let listen: SocketAddr = section.get("listen")?.as_str()?.parse().ok()?;
    Some(listen.port())
}
