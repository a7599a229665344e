//! The store process. Its main thread only reads the channel, so it notices the end of the node
//! even while every call into the module hangs.

mod queue;
mod worker;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use conclave_memory::ProcessHardening;
use rustix::process::{Signal, getpid, kill_process};

use self::queue::Queues;
use crate::frame::{Inbox, decode_request};

/// The first argument that makes the binary a store process. The second is only for `ps`.
pub const PROCESS_COMMAND: &str = "key-store-process";

/// The time for running calls and for closing the sessions. A TPM frees its memory only then, and
/// a kill during a login can destroy a token of SoftHSM.
pub(crate) const EXIT_GRACE: Duration = Duration::from_secs(1);

/// Serves the node at the other end of the standard input, until it closes the channel.
pub fn run_store_process() -> ExitCode {
    let _ = ProcessHardening::apply();
    match take_channel().and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{PROCESS_COMMAND} is only for a node's use: {error}");
            ExitCode::from(2)
        }
    }
}

/// Moves the channel away from the standard input, where a module could read it.
fn take_channel() -> io::Result<UnixStream> {
    let channel = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    channel.local_addr()?;
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(channel)
}

fn serve(mut channel: UnixStream) -> io::Result<()> {
    let queues = Arc::new(Queues::new(channel.try_clone()?));
    let (finish, finished) = mpsc::channel::<()>();
    let shared = Arc::clone(&queues);
    std::thread::Builder::new().name("key-store".to_owned()).spawn(move || {
        worker::serve_token(&shared);
        drop(finish);
    })?;
    read_requests(&mut channel, &queues);
    queues.close();
    if finished.recv_timeout(EXIT_GRACE) == Err(mpsc::RecvTimeoutError::Timeout) {
        // A normal exit runs the module's destructors, which could deadlock with a hanging call.
        kill_process(getpid(), Signal::KILL)?;
    }
    Ok(())
}

fn read_requests(channel: &mut UnixStream, queues: &Queues) {
    let mut inbox = Inbox::new();
    let mut batch = Vec::new();
    loop {
        let len = match channel.read(inbox.room()) {
            // A module may install signal handlers.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(len) => len,
        };
        if inbox.receive(len, |frame| decode_request(frame).map(|it| batch.push(it))).is_err() {
            return;
        }
        queues.add_requests(&mut batch);
    }
}
