//! The calls to the agent.

use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use conclave_pkcs11_wire::{HEADER_BYTES, Request, Response, Slot};
use cryptoki_sys::{CK_RV, CKR_DEVICE_ERROR};
use socket2::{Domain, SockAddr, Socket, Type};
use zeroize::Zeroizing;

use crate::idle_connections::IdleConnection;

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

/// Uses the `idle` connection if it still works, and leaves a connection for the next request there.
///
/// The agent closes a connection when it is old, or when the agent stops. So if an idle connection
/// ends without a response, a new one repeats the request. If the agent has ended in the middle of the
/// request, the cluster may already have performed it, and the audit log then has both uses.
pub(crate) fn perform(
    path: &Path,
    idle: &mut Option<IdleConnection>,
    request: &Request,
) -> Result<Zeroizing<Vec<u8>>, CK_RV> {
    let deadline = Instant::now() + PERFORM_TIMEOUT;
    let message = request.encode();
    let call = |connection: Connection| Ok((connection.exchange(&message)?, connection));
    let connect_and_call = || Connection::open(path, deadline).and_then(call);
    let result = match idle.take().and_then(IdleConnection::into_socket) {
        Some(socket) => call(Connection { socket, deadline })
            .or_else(|error| if is_closed(&error) { connect_and_call() } else { Err(error) }),
        None => connect_and_call(),
    };
    let (response, connection) = result.map_err(|_| CKR_DEVICE_ERROR)?;
    *idle = IdleConnection::new(connection.socket);
    match response {
        Response::Output(bytes) => Ok(bytes),
        Response::Failure(code) => Err(code),
        Response::Keys(_) | Response::Slots(_) => Err(CKR_DEVICE_ERROR),
    }
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

fn exchange(path: &Path, request: &Request, timeout: Duration) -> io::Result<Response> {
    Connection::open(path, Instant::now() + timeout)?.exchange(&request.encode())
}

struct Connection {
    socket: Socket,
    deadline: Instant,
}

/// Sets the timeout of one direction. That for writing also limits `connect`, which waits while the
/// agent's backlog is full.
type SetTimeout = fn(&Socket, Option<Duration>) -> io::Result<()>;

impl Connection {
    fn open(path: &Path, deadline: Instant) -> io::Result<Self> {
        let address = SockAddr::unix(path)?;
        let connection = Self { socket: Socket::new(Domain::UNIX, Type::STREAM, None)?, deadline };
        connection.call(Socket::set_write_timeout, |socket| socket.connect(&address))?;
        Ok(connection)
    }

    fn exchange(&self, request: &[u8]) -> io::Result<Response> {
        self.send(request)?;
        let mut header = [0; HEADER_BYTES];
        self.receive(&mut header)?;
        let body_len = Response::body_len(header).map_err(io::Error::other)?;
        let mut message = Zeroizing::new(header.to_vec());
        message.resize(HEADER_BYTES + body_len, 0);
        // A response that is cut short is no sign of an old connection.
        self.receive(&mut message[HEADER_BYTES..]).map_err(io::Error::other)?;
        Response::decode(&message).map_err(io::Error::other)
    }

    fn send(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // Without the flag, a closed connection would end the host with SIGPIPE.
            let sent = self.call(Socket::set_write_timeout, |socket| {
                socket.send_with_flags(bytes, libc::MSG_NOSIGNAL)
            })?;
            bytes = &bytes[sent..];
        }
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self
                .call(Socket::set_read_timeout, |mut socket| socket.read(&mut buffer[filled..]))?
            {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                len => filled += len,
            }
        }
        Ok(())
    }

    /// Makes a blocking call that ends by the deadline, and repeats it after a signal for the host.
    fn call<T>(
        &self,
        set_timeout: SetTimeout,
        mut system_call: impl FnMut(&Socket) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left < TIMEOUT_MIN {
                return Err(ErrorKind::TimedOut.into());
            }
            set_timeout(&self.socket, Some(left))?;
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
