//! An attacker on the network, without any key, holds one attempt of `operator rotate-root`
//! between a follower and the leader. Another attempt at the leader succeeds meanwhile.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::thread::spawn;

use parking_lot::{Condvar, Mutex};

use crate::harness::{Cluster, LONG, json, run, wait_for};

/// Proposals have an audit entry, and are longer. Pings and requests for the read index are shorter.
const PROPOSAL_BYTES_MIN: usize = 300;

/// Holds the proposals on the connections that exist when the attack begins.
#[derive(Default)]
struct Relay {
    state: Mutex<RelayState>,
    changed: Condvar,
}

#[derive(Default)]
struct RelayState {
    connections: usize,
    /// Connections with a lower number need a permit for each proposal.
    attacked: usize,
    permits: usize,
    proposals: usize,
}

impl Relay {
    fn listen(self: &Arc<Self>, node: String) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, relay) = (listener.local_addr().unwrap(), Arc::clone(self));
        spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(&node) else { return };
                let [mut from, mut to] = [&server, &client].map(|end| end.try_clone().unwrap());
                spawn(move || std::io::copy(&mut from, &mut to));
                let relay = Arc::clone(&relay);
                spawn(move || relay.forward(client, server));
            }
        });
        address
    }

    fn forward(&self, mut client: TcpStream, mut server: TcpStream) -> std::io::Result<()> {
        let number = self.update(|state| {
            state.connections += 1;
            state.connections - 1
        });
        let mut bytes = vec![0; 64 << 10];
        while let read @ 1.. = client.read(&mut bytes)? {
            let mut state = self.state.lock();
            if read >= PROPOSAL_BYTES_MIN && number < state.attacked {
                state.proposals += 1;
                self.changed.wait_while(&mut state, |state| state.permits == 0);
                state.permits -= 1;
            }
            drop(state);
            server.write_all(&bytes[..read])?;
        }
        Ok(())
    }

    fn update<T>(&self, change: impl FnOnce(&mut RelayState) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_all();
        result
    }
}

#[test]
#[ignore = "long: a further attack"]
fn a_held_attempt_deals_no_root_key_after_another_attempt() {
    let mut cluster = Cluster::start(1);
    cluster.add_spare_node("n2");
    cluster.add_spare_node("n3");
    let relay = Arc::new(Relay::default());
    let address = relay.listen(cluster.node("n2").peer.clone());
    run(cluster.add_command(&[]).arg(format!("n2={address}")));
    run(cluster.cli_at("n1").args(["node", "drain", "n1"]));
    wait_for("n2 to lead", LONG, || (cluster.leader() == "n2").then_some(()));
    run(cluster.cli_at("n2").args(["node", "undrain", "n1"]));
    run(&mut cluster.add_command(&["n3"]));
    let status = |cluster: &Cluster| {
        json(cluster.cli_at("n2").args(["--output", "json", "operator", "status"])).unwrap()
    };
    wait_for("the end of the addition", LONG, || {
        status(&cluster)["pending_epoch"].is_null().then_some(())
    });
    let epoch = status(&cluster)["share_epoch"].as_u64().unwrap() + 1;
    // The dealer waits for the paused node, so its attempt stays between reservation and commit.
    cluster.stop_process("n3");

    let rotate = |cluster: &Cluster, at| {
        let mut command = cluster.cli_at(at);
        command.args(["--request-id", "held", "operator", "rotate-root"]).stdout(Stdio::null());
        command
    };
    let mut at_leader = rotate(&cluster, "n2").spawn().unwrap();
    let shares = cluster.node("n1").data_dir.join("domains").read_dir().unwrap().next();
    let share = shares.unwrap().unwrap().path().join(format!("shares/{epoch}"));
    wait_for("n1 to store its share", LONG, || share.exists().then_some(()));
    // With its new share, n1 connects anew. A request opens the connection to attack.
    run(cluster.cli_at("n1").args(["key", "create"]));
    // The attempt at n1 may begin, and finds no newer root key. Its reservation is held.
    relay.update(|state| (state.attacked, state.permits) = (state.connections, 1));
    let mut held = rotate(&cluster, "n1").spawn().unwrap();
    wait_for("the reservation", LONG, || {
        (relay.update(|state| state.proposals >= 2) || held.try_wait().unwrap().is_some())
            .then_some(())
    });
    cluster.kill("n3");
    assert!(at_leader.wait().unwrap().success());
    let dealt = status(&cluster)["pending_epoch"].clone();
    run(cluster.cli_at("n2").args(["node", "exclude", "n3"]));

    relay.update(|state| state.permits = usize::MAX);
    held.wait().unwrap();
    wait_for("the end of the dealing", LONG, || {
        status(&cluster)["pending_epoch"].is_null().then_some(())
    });
    assert_eq!(status(&cluster)["share_epoch"], dealt);
}
