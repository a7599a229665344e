//! Moves nodes to disks that can fail.

use std::fs;
use std::path::Path;

use conclave_faults::Disk;

use super::super::Cluster;
use super::tool;

impl Cluster {
    /// Stops the nodes, moves every data directory to a separate disk, then restarts and unseals
    /// the nodes. Drop the disks before the cluster, so the cluster's directory can be removed.
    pub fn move_to_disks(&mut self, ids: &[&str]) -> Vec<Disk> {
        ids.iter().for_each(|id| self.terminate(id));
        let disks = ids.iter().map(|id| self.move_to_disk(id)).collect();
        ids.iter().for_each(|id| self.launch(id, &[]));
        self.unseal_all(ids);
        disks
    }

    fn move_to_disk(&mut self, id: &str) -> Disk {
        let dir = self.dir.path().join(id);
        let disk = Disk::create(&dir.join("disk")).unwrap();
        let data = dir.join("disk/data");
        tool("cp", &["-a", text(&self.node(id).data_dir), text(&data)]);
        tool("sync", &["--file-system", text(&data)]);
        let config = fs::read_to_string(&self.node(id).config).unwrap();
        let moved = config.replace("_dir = \"", "_dir = \"disk/");
        assert_ne!(config, moved);
        fs::write(&self.node(id).config, moved).unwrap();
        self.nodes.iter_mut().find(|node| node.id == id).unwrap().data_dir = data;
        disk
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
