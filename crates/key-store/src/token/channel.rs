//! The node's end of the channel to one store process. Requests are pipelined, and one task does
//! all reading and writing.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::key_stores::{DeviceCall, DeviceError};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use zeroize::Zeroizing;

use super::pending::Pending;
use super::spawn::{KILL_AFTER, Spawned};
use crate::frame::{Inbox, Malformed, Reply, Request, decode_reply, encode_request};

/// A small device needs about two seconds for a signature with RSA-4096.
const CALL_PATIENCE: Duration = Duration::from_secs(5);
/// The module of a network HSM connects to each of its servers first.
const LOGIN_PATIENCE: Duration = Duration::from_secs(20);
/// A listing reads the label of every key in the token.
const LIST_PATIENCE: Duration = Duration::from_secs(300);
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// The wait for the exit status of a process that has closed its channel.
const STATUS_WAIT: Duration = Duration::from_millis(100);

/// Dropping the value ends the process.
pub(super) struct Channel {
    shared: Arc<Shared>,
    exit: watch::Receiver<Option<String>>,
}

struct Shared {
    traffic: Mutex<Traffic>,
    has_output: Notify,
    /// A request keeps its permit until its reply, even if its caller has left.
    window: Arc<Semaphore>,
    /// Why the channel has ended. It changes only under the lock of `traffic`.
    ending: watch::Sender<Option<DeviceError>>,
}

struct Traffic {
    output: Vec<u8>,
    pending: Pending<(oneshot::Sender<Reply>, OwnedSemaphorePermit)>,
    has_ended: bool,
}

impl Channel {
    pub(super) fn new(spawned: Spawned, window: usize) -> io::Result<Self> {
        let Spawned { channel, keep_alive, exit } = spawned;
        let mut stream = UnixStream::from_std(channel)?;
        let pending = Pending::new(window, Instant::now());
        let shared = Arc::new(Shared {
            traffic: Mutex::new(Traffic { output: Vec::new(), pending, has_ended: false }),
            has_output: Notify::new(),
            window: Arc::new(Semaphore::new(window)),
            ending: watch::Sender::new(None),
        });
        let own = Self { shared: Arc::clone(&shared), exit: exit.clone() };
        tokio::spawn(async move {
            let (reader, writer) = stream.split();
            let failure = tokio::select! {
                failure = shared.read_replies(reader) => failure,
                () = shared.write_requests(writer) => None,
                failure = shared.watch_for_hang() => Some(failure),
                failure = shared.ended() => Some(failure),
            };
            drop((stream, keep_alive));
            shared.end(match failure {
                Some(failure) => failure,
                None => describe_exit(exit).await,
            });
        });
        Ok(own)
    }

    /// Sends a request, and waits for its reply or for the end of the channel.
    pub(super) async fn ask(&self, request: Request<&DeviceCall>) -> Result<Reply, DeviceError> {
        let patience = match request {
            Request::Open(_) => LOGIN_PATIENCE,
            Request::Use(_) | Request::Examine(_) => CALL_PATIENCE,
            Request::List => LIST_PATIENCE,
        };
        let reply = async {
            let permit = Arc::clone(&self.shared.window).acquire_owned().await.ok()?;
            self.shared.enqueue(request, patience, permit)?.await.ok()
        };
        match reply.await {
            Some(Reply::Error(error)) => Err(error),
            Some(reply) => Ok(reply),
            None => Err(self.ended().await),
        }
    }

    /// Fails all requests with `reason`, and lets the process end. Only the first reason counts.
    pub(super) fn end(&self, reason: DeviceError) {
        self.shared.end(reason);
    }

    /// Waits for the end of the channel, and returns its reason.
    pub(super) async fn ended(&self) -> DeviceError {
        self.shared.ended().await
    }

    /// Ends the channel, and waits a bounded time until the process has released the token.
    pub(super) async fn close(&self) {
        self.end(stopped());
        let mut exit = self.exit.clone();
        let _ = tokio::time::timeout(2 * KILL_AFTER, exit.wait_for(Option::is_some)).await;
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.end(stopped());
    }
}

impl Shared {
    /// Returns `None` if the channel has ended.
    fn enqueue(
        &self,
        request: Request<&DeviceCall>,
        patience: Duration,
        permit: OwnedSemaphorePermit,
    ) -> Option<oneshot::Receiver<Reply>> {
        let (sender, reply) = oneshot::channel();
        let mut traffic = self.traffic.lock();
        if traffic.has_ended {
            return None;
        }
        let id = traffic.pending.add((sender, permit), patience, Instant::now());
        encode_request(&mut traffic.output, id, &request);
        self.has_output.notify_one();
        Some(reply)
    }

    /// Returns `None` if the process has closed the channel.
    async fn read_replies(&self, mut reader: ReadHalf<'_>) -> Option<DeviceError> {
        let mut inbox = Inbox::new();
        loop {
            let len = reader.read(inbox.room()).await.ok().filter(|len| *len > 0)?;
            let now = Instant::now();
            let mut failure = None;
            let received = inbox.receive(len, |frame| {
                let (id, reply) = decode_reply(frame)?;
                if let Reply::Error(lost @ DeviceError::Failed(_)) = &reply {
                    failure = Some(lost.clone());
                }
                let (waiter, _) = self.traffic.lock().pending.answer(id, now).ok_or(Malformed)?;
                let _ = waiter.send(reply);
                Ok(())
            });
            if let Some(failure) = failure.or(received.err().map(|Malformed| malformed())) {
                return Some(failure);
            }
        }
    }

    /// Returns if the process has closed the channel.
    async fn write_requests(&self, mut writer: WriteHalf<'_>) {
        loop {
            self.has_output.notified().await;
            // The other ready tasks may add their requests to this write.
            tokio::task::yield_now().await;
            let output = Zeroizing::new(std::mem::take(&mut self.traffic.lock().output));
            if writer.write_all(&output).await.is_err() {
                return;
            }
        }
    }

    async fn watch_for_hang(&self) -> DeviceError {
        let mut was_hanging = false;
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let hang = self.traffic.lock().pending.find_hang(Instant::now());
            // After a pause of the whole machine, the process gets one interval to answer.
            if let Some(age) = hang.filter(|_| was_hanging) {
                return DeviceError::Failed(format!(
                    "the token has not answered a call for {} s; check the HSM and its connection",
                    age.as_secs()
                ));
            }
            was_hanging = hang.is_some();
        }
    }

    fn end(&self, reason: DeviceError) {
        let mut traffic = self.traffic.lock();
        if !std::mem::replace(&mut traffic.has_ended, true) {
            self.ending.send_replace(Some(reason));
            self.window.close();
            traffic.pending.clear();
            drop(Zeroizing::new(std::mem::take(&mut traffic.output)));
        }
    }

    async fn ended(&self) -> DeviceError {
        let mut ending = self.ending.subscribe();
        let reason = ending.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_else(stopped)
    }
}

pub(super) fn stopped() -> DeviceError {
    DeviceError::Failed("the node has stopped using the token; try again".to_owned())
}

pub(super) fn malformed() -> DeviceError {
    let text = "the process of the PKCS#11 module has sent a malformed reply; check the module";
    DeviceError::Failed(text.to_owned())
}

async fn describe_exit(mut exit: watch::Receiver<Option<String>>) -> DeviceError {
    let _ = tokio::time::timeout(STATUS_WAIT, exit.wait_for(Option::is_some)).await;
    let status = exit.borrow().as_ref().map(|status| format!(" ({status})")).unwrap_or_default();
    DeviceError::Failed(format!(
        "the process of the PKCS#11 module has ended{status}; check the node's log and the vendor's"
    ))
}
