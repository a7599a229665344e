//! Name servers: one in each region, on the host of the region's clients.
//!
//! The files of the resolver are replaced in the mount namespace of the harness, so every node, command and client asks
//! these servers through the C library, with its default timeout of 5 s. The home region's server comes first.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use anyhow::{Result, bail};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::UdpSocket;

use super::network::Network;
use crate::system::{block_on, output};

const PORT: u16 = 53;
/// The limit of a message without extensions (RFC 1035).
const MESSAGE_BYTES_MAX: usize = 512;
const HEADER_BYTES: usize = 12;
/// The type A and the class IN.
const IPV4_ADDRESS: [u8; 4] = [0, 1, 0, 1];
const NO_SUCH_NAME: u8 = 3;

/// The names that all servers know.
#[derive(Clone, Default)]
pub(crate) struct DnsRecords(Arc<Mutex<HashMap<String, Ipv4Addr>>>);

/// The servers of one network. They end with the network. A process has one resolver, and so one such set at a time.
pub(crate) struct NameServers {
    /// By region.
    servers: Vec<Arc<NameServer>>,
    /// The files in `/etc` that are covered by a mount.
    mounts: Vec<String>,
}

#[derive(Default)]
struct NameServer {
    is_silent: AtomicBool,
    responses: AtomicU64,
}

impl DnsRecords {
    pub(super) fn insert(&self, name: &str, address: IpAddr) -> Result<()> {
        let IpAddr::V4(address) = address else { bail!("the name servers know only IPv4") };
        self.lock().insert(name.to_owned(), address);
        Ok(())
    }

    /// The response to a query with one question. `None` if the query is malformed.
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        let mut labels = Vec::new();
        let mut rest = query.get(HEADER_BYTES..)?;
        while *rest.first()? != 0 {
            let end = 1 + usize::from(rest[0]);
            labels.push(String::from_utf8_lossy(rest.get(1..end)?).to_lowercase());
            rest = &rest[end..];
        }
        let (type_and_class, rest) = rest[1..].split_first_chunk::<4>()?;
        let question = &query[HEADER_BYTES..query.len() - rest.len()];

        let known = self.lock().get(&labels.join(".")).copied();
        let address = known.filter(|_| *type_and_class == IPV4_ADDRESS);
        let code = if known.is_some() { 0 } else { NO_SUCH_NAME };
        // The id of the query, the flags of an authoritative response, and the sizes of the four sections.
        let mut response = query[..2].to_vec();
        response.extend([0x85, 0x80 | code, 0, 1, 0, u8::from(address.is_some()), 0, 0, 0, 0]);
        response.extend(question);
        if let Some(address) = address {
            // A pointer to the name in the question, and later a time to live of 0 and the length of the address.
            response.extend([0xc0, HEADER_BYTES as u8]);
            response.extend(IPV4_ADDRESS);
            response.extend([0, 0, 0, 0, 0, 4]);
            response.extend(address.octets());
        }
        Some(response)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Ipv4Addr>> {
        self.0.lock()
    }
}

impl NameServers {
    /// Starts the servers, and points the resolver at them. `dir` gets the resolver's files.
    pub(super) fn start(
        records: &DnsRecords,
        network: &Network,
        regions: usize,
        dir: &Path,
    ) -> Result<Self> {
        let mut started = Self { servers: Vec::new(), mounts: Vec::new() };
        let mut configuration = String::new();
        for region in 0..regions {
            let address = network.address(network.client_host(region));
            let server = Arc::<NameServer>::default();
            let _in_region = network.enter(region);
            let socket = block_on(tokio::spawn(UdpSocket::bind((address, PORT))))??;
            tokio::spawn(server.clone().serve(socket, records.clone()));
            started.servers.push(server);
            configuration += &format!("nameserver {address}\n");
        }
        started.replace_file(dir, "resolv.conf", &configuration)?;
        // A module such as that of systemd-resolved would pass the lookups to the host.
        started.replace_file(dir, "nsswitch.conf", "hosts: files dns\n")?;
        Ok(started)
    }

    /// A silent server ignores all queries, also those from its own region.
    pub(crate) fn set_silent(&self, region: usize, is_silent: bool) {
        self.servers[region].is_silent.store(is_silent, Relaxed);
    }

    /// How many queries the server of `region` has answered.
    pub(crate) fn responses(&self, region: usize) -> u64 {
        self.servers[region].responses.load(Relaxed)
    }

    fn replace_file(&mut self, dir: &Path, name: &str, text: &str) -> Result<()> {
        let file = dir.join(name);
        let target = format!("/etc/{name}");
        std::fs::write(&file, text)?;
        output(Command::new("mount").arg("--bind").arg(file).arg(&target))?;
        self.mounts.push(target);
        Ok(())
    }
}

impl Drop for NameServers {
    fn drop(&mut self) {
        for target in &self.mounts {
            // The kernel removes any leftovers when the program ends.
            let _ = output(Command::new("umount").arg("--lazy").arg(target));
        }
    }
}

impl NameServer {
    async fn serve(self: Arc<Self>, socket: UdpSocket, records: DnsRecords) {
        let mut query = [0; MESSAGE_BYTES_MAX];
        while let Ok((length, sender)) = socket.recv_from(&mut query).await {
            if !self.is_silent.load(Relaxed)
                && let Some(response) = records.respond(&query[..length])
                && socket.send_to(&response, sender).await.is_ok()
            {
                self.responses.fetch_add(1, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_name_has_only_an_ipv4_address() {
        let records = DnsRecords::default();
        records.insert("n1.test", [10, 0, 1, 2].into()).unwrap();
        let query = |question: &[u8]| [&b"id\x01\0\0\x01\0\0\0\0\0\0"[..], question].concat();
        let respond = |question: &[u8]| records.respond(&query(question)).unwrap();

        let ipv4 = b"\x02N1\x04test\0\0\x01\0\x01";
        let record = b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x0a\0\x01\x02";
        assert_eq!(respond(ipv4), [&b"id\x85\x80\0\x01\0\x01\0\0\0\0"[..], ipv4, record].concat());
        let ipv6 = b"\x02n1\x04test\0\0\x1c\0\x01";
        assert_eq!(respond(ipv6), [&b"id\x85\x80\0\x01\0\0\0\0\0\0"[..], ipv6].concat());
        assert_eq!(respond(b"\x02n2\x04test\0\0\x01\0\x01")[3], 0x80 | NO_SUCH_NAME);

        let whole = query(ipv4);
        assert!((0..whole.len()).all(|length| records.respond(&whole[..length]).is_none()));
    }
}
