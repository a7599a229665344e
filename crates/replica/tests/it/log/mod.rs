//! The Raft log on simulated and real disks.

mod codec;
mod damage;
mod disk_full;
mod durable;
mod erasure;
mod format;
mod kill;
mod model;
mod power;
mod suite;
