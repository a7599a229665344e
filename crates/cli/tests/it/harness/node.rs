//! The files and addresses of a node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::ports;
use super::process::{conclave, run};

#[derive(Clone, Debug)]
pub struct NodeInfo {
    pub id: String,
    pub pid: u32,
    pub api: String,
    pub peer: String,
    pub data_dir: PathBuf,
    pub config: PathBuf,
    /// Extra environment variables for the node's process.
    pub env: BTreeMap<String, String>,
}

impl NodeInfo {
    pub fn start_code_file(&self) -> PathBuf {
        self.config.with_file_name("start-code")
    }

    /// Sets the binary for the next start. `None` is the binary under test.
    pub fn select_binary(&mut self, binary: Option<&str>) {
        self.env.remove("CONCLAVE_BIN");
        self.env.extend(binary.map(|binary| ("CONCLAVE_BIN".to_owned(), binary.to_owned())));
    }
}

/// Reserves a loopback address until the process exits, even while no socket is bound.
pub fn address() -> String {
    static CLAIMED: Mutex<Vec<ports::Ports>> = Mutex::new(Vec::new());
    let claimed = ports::Ports::claim(1).unwrap();
    let address = format!("127.0.0.1:{}", claimed.numbers[0]);
    CLAIMED.lock().push(claimed);
    address
}

/// The value of `CONCLAVE_START_CODES` for the given nodes.
pub fn start_code_files(nodes: &[NodeInfo]) -> String {
    let file = |node: &NodeInfo| node.start_code_file().display().to_string();
    nodes.iter().map(file).collect::<Vec<_>>().join(":")
}

/// Issues a node certificate and writes a node configuration into `dir`.
pub fn spare_node(pki: &Path, dir: &Path, id: &str) -> NodeInfo {
    std::fs::create_dir_all(dir).unwrap();
    run(conclave()
        .args(["pki", "issue", "node", id, "--host", "127.0.0.1", "--days", "1"])
        .args(["--region", "local", "--dir"])
        .arg(pki)
        .arg("--out")
        .arg(dir));
    configure_spare_node(pki, dir, id)
}

/// Writes a node configuration into `dir`, for the files `ID.pem` and `ID.key` there.
pub fn configure_spare_node(pki: &Path, dir: &Path, id: &str) -> NodeInfo {
    let [api, peer] = [(); 2].map(|()| address());
    let config = dir.join("conclave.toml");
    std::fs::write(
        &config,
        format!(
            "data_dir = \"data\"\ncache_dir = \"cache\"\nstart_code_file = \"start-code\"\n\
             zone = \"{id}\"\n\n\
             [api]\nlisten = \"{api}\"\n\n[peer]\nlisten = \"{peer}\"\n\n\
             [tls]\nca = {ca:?}\ncert = \"{id}.pem\"\nkey = \"{id}.key\"\n",
            ca = pki.join("ca.pem"),
        ),
    )
    .unwrap();
    let data_dir = dir.join("data");
    NodeInfo { id: id.to_owned(), pid: 0, api, peer, data_dir, config, env: BTreeMap::new() }
}
