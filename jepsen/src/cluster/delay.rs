//! Delays packets in user space, so the kernel needs no netem.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// A thread that holds the packets of one netfilter queue.
pub(super) struct DelayQueue {
    /// The thread ends after the sender is dropped.
    running: mpsc::Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl DelayQueue {
    /// Holds each packet of the queue `number` for `delay()`.
    pub(super) fn start(
        number: u16,
        mut delay: impl FnMut() -> Duration + Send + 'static,
    ) -> Result<Self> {
        let mut queue = nfq::Queue::open()?;
        queue.bind(number)?;
        queue.set_copy_range(number, 0)?;
        queue.set_recv_gso(number, true)?;
        queue.set_queue_max_len(number, 1 << 16)?;
        queue.set_nonblocking(true);
        let (running, stop) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut held = BTreeMap::new();
            while stop.try_recv() == Err(TryRecvError::Empty) || !held.is_empty() {
                match queue.recv() {
                    Ok(packet) => {
                        held.insert((Instant::now() + delay(), packet.get_packet_id()), packet);
                    }
                    // The crate does not expose its socket, so the thread has to poll.
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        std::thread::sleep(Duration::from_micros(500));
                    }
                    Err(error) => return Err(error.into()),
                }
                while let Some(due) = held.first_entry().filter(|it| it.key().0 <= Instant::now()) {
                    let mut packet = due.remove();
                    packet.set_verdict(nfq::Verdict::Accept);
                    queue.verdict(packet)?;
                }
            }
            Ok(())
        });
        Ok(Self { running, thread })
    }

    /// Delivers the held packets, and ends the thread.
    pub(super) fn stop(self) -> Result<()> {
        drop(self.running);
        self.thread.join().map_err(|_| anyhow!("the thread that delays packets panicked"))?
    }
}
