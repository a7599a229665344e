//! The calls to the agent. Each call has its own connection, so neither a `fork` nor a restart of
//! the agent leaves a broken one behind.

use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use conclave_pkcs11_wire::{HEADER_BYTES, Request, Response, Slot};
use cryptoki_sys::{CK_RV, CKR_DEVICE_ERROR};
use socket2::{Domain, SockAddr, Socket, Type};
use zeroize::Zeroizing;

/// Outlasts the agent's default timeout, within which it waits for an election and tries other nodes.
const PERFORM_TIMEOUT: Duration = Duration::from_secs(35);
/// To the kernel, a timeout of zero means none.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// `None` if no agent answers.
pub(crate) fn describe(socket: &Path, timeout: Duration) -> Option<Vec<Slot>> {
    let mut response = exchange(socket, &Request::DescribeSlots, timeout);
    // An agent of 0.4 refuses that request.
    if matches!(response, Ok(Response::Failure(_))) {
        response = exchange(socket, &Request::DescribeKeys, timeout);
    }
    match response {
        Ok(Response::Slots(slots)) => Some(slots),
        Ok(Response::Keys(keys)) => Some(keys.into_iter().map(Slot::of_key).collect()),
        Ok(Response::Output(_) | Response::Failure(_)) | Err(_) => None,
    }
}

/// Never repeats the request, because the cluster may already have performed it.
pub(crate) fn perform(socket: &Path, request: &Request) -> Result<Zeroizing<Vec<u8>>, CK_RV> {
    match exchange(socket, request, PERFORM_TIMEOUT) {
        Ok(Response::Output(bytes)) => Ok(bytes),
        Ok(Response::Failure(code)) => Err(code),
        Ok(Response::Keys(_) | Response::Slots(_)) | Err(_) => Err(CKR_DEVICE_ERROR),
    }
}

fn exchange(path: &Path, request: &Request, timeout: Duration) -> io::Result<Response> {
    let address = SockAddr::unix(path)?;
    let connection = Connection {
        socket: Socket::new(Domain::UNIX, Type::STREAM, None)?,
        deadline: Instant::now() + timeout,
    };
    connection.call(|socket| socket.connect(&address))?;
    connection.send(&request.encode())?;

    let mut header = [0; HEADER_BYTES];
    connection.receive(&mut header)?;
    let body_len = Response::body_len(header).map_err(io::Error::other)?;
    let mut message = Zeroizing::new(header.to_vec());
    message.resize(HEADER_BYTES + body_len, 0);
    connection.receive(&mut message[HEADER_BYTES..])?;
    Response::decode(&message).map_err(io::Error::other)
}

struct Connection {
    socket: Socket,
    deadline: Instant,
}

impl Connection {
    fn send(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // Without the flag, a closed connection would end the host with SIGPIPE.
            let sent = self.call(|socket| socket.send_with_flags(bytes, libc::MSG_NOSIGNAL))?;
            bytes = &bytes[sent..];
        }
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.call(|mut socket| socket.read(&mut buffer[filled..]))? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                len => filled += len,
            }
        }
        Ok(())
    }

    /// Makes a blocking call that ends by the deadline, and repeats it after a signal for the host.
    fn call<T>(&self, mut system_call: impl FnMut(&Socket) -> io::Result<T>) -> io::Result<T> {
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left < TIMEOUT_MIN {
                return Err(ErrorKind::TimedOut.into());
            }
            self.socket.set_read_timeout(Some(left))?;
            // Also limits `connect`, which waits while the agent's backlog is full.
            self.socket.set_write_timeout(Some(left))?;
            match system_call(&self.socket) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_that_hangs_ends_a_call_by_its_deadline() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listener = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        listener.bind(&SockAddr::unix(&path).unwrap()).unwrap();
        listener.listen(0).unwrap();
        // The first call waits for the response and fills the backlog. The others wait in `connect`.
        for _ in 0..3 {
            let error =
                exchange(&path, &Request::DescribeKeys, Duration::from_millis(20)).unwrap_err();
            assert!(matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{error}");
        }
    }
}
