//! A TCP proxy on loopback that can be cut, and can add a delay.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub struct Proxy {
    /// `127.0.0.1:PORT`.
    pub address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    has_ended: bool,
    delay: Duration,
    streams: Vec<TcpStream>,
}

impl Proxy {
    pub fn to(target: &str) -> Self {
        Self::at(crate::harness::address(), target)
    }

    /// Listens on an address that the target's callers already know.
    pub fn at(address: String, target: &str) -> Self {
        let listener = TcpListener::bind(&address).unwrap();
        let state = Arc::new(Mutex::new(State::default()));
        let (shared, target) = (Arc::clone(&state), target.to_owned());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut state = shared.lock();
                if state.has_ended {
                    return;
                }
                if !state.is_cut
                    && let Ok(server) = TcpStream::connect(&target)
                {
                    forward(&client, &server, &shared);
                    forward(&server, &client, &shared);
                    state.streams.retain(|stream| stream.peer_addr().is_ok());
                    state.streams.extend([client, server]);
                }
            }
        });
        Self { address, state }
    }

    /// A cut proxy closes all connections, also each new connection.
    pub fn set_cut(&self, is_cut: bool) {
        let mut state = self.state.lock();
        state.is_cut = is_cut;
        if is_cut {
            state.streams.drain(..).for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
        }
    }

    pub fn is_cut(&self) -> bool {
        self.state.lock().is_cut
    }

    pub fn set_round_trip(&self, round_trip: Duration) {
        self.state.lock().delay = round_trip / 2;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.set_cut(true);
        self.state.lock().has_ended = true;
        // Wakes the listener.
        let _ = TcpStream::connect(&self.address);
    }
}

fn forward(from: &TcpStream, to: &TcpStream, state: &Arc<Mutex<State>>) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    let _ = to.set_nodelay(true);
    let (sender, receiver) = mpsc::sync_channel(4096);
    let state = Arc::clone(state);
    thread::spawn(move || {
        let mut buffer = [0; 16 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + state.lock().delay;
            if sender.send((due, buffer[..len].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
