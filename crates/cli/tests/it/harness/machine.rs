//! Keeps other clusters away from a test that needs the machine alone.
//!
//! `cargo test` runs the tests as threads of one process. nextest gives each test a process, in which
//! nothing here waits, and takes the same list from `threads-required` in `.config/nextest.toml`.

use std::thread::{self, ThreadId};

use parking_lot::{Condvar, Mutex};

static USERS: Mutex<Users> = Mutex::new(Users { count: 0, owner: None });
static RELEASED: Condvar = Condvar::new();

struct Users {
    /// The number of [`Machine`] values.
    count: usize,
    /// The thread of the test that is alone, until its last cluster has ended.
    owner: Option<ThreadId>,
}

/// The right to load the machine, until the value is dropped.
pub struct Machine(());

impl Machine {
    /// Waits while another test is alone. A test that only waits to be alone delays nobody, or a
    /// test with two clusters could never start its second one.
    pub fn share() -> Self {
        let mut users = USERS.lock();
        let own = thread::current().id();
        RELEASED.wait_while(&mut users, |users| users.owner.is_some_and(|owner| owner != own));
        users.count += 1;
        Self(())
    }

    /// Waits until no cluster runs. From then on, only the calling thread can start one.
    pub fn reserve() -> Self {
        let mut users = USERS.lock();
        RELEASED.wait_while(&mut users, |users| users.count > 0);
        *users = Users { count: 1, owner: Some(thread::current().id()) };
        Self(())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let mut users = USERS.lock();
        users.count -= 1;
        if users.count == 0 {
            users.owner = None;
            RELEASED.notify_all();
        }
    }
}
