//! The provider's log. People wait for the word `healthy`, so it appears only while the key works,
//! the socket is in place, and the last call was not refused.

use tokio::sync::watch;

use super::provider::KeyReport;
use crate::net::SocketReport;

const REFUSED: &str = "warning: kubernetes: refusing calls with malformed HTTP/2 headers, as every \
    kube-apiserver before 1.32 sends them; upgrade the API server to 1.32 or later";

/// The conditions of the provider's health.
pub(super) struct HealthLog {
    pub(super) key: watch::Receiver<KeyReport>,
    pub(super) socket: watch::Receiver<SocketReport>,
    pub(super) is_refusing: watch::Receiver<bool>,
}

impl HealthLog {
    /// Logs each change, until no condition can change any more.
    pub(super) async fn run(mut self, log: &dyn Fn(&str)) {
        let mut announced = None;
        loop {
            let event = tokio::select! {
                Ok(()) = self.key.changed() => match &*self.key.borrow_and_update() {
                    KeyReport::Failing(warning) => Some(warning.clone()),
                    KeyReport::Unchecked | KeyReport::Usable { .. } => None,
                },
                Ok(()) = self.socket.changed() => Some(self.socket.borrow_and_update().line.clone()),
                Ok(()) = self.is_refusing.changed() => {
                    self.is_refusing.borrow_and_update().then(|| REFUSED.to_owned())
                }
                else => return,
            };
            if let Some(line) = event {
                log(&line);
                announced = None;
            }
            let healthy = self.healthy_key_id();
            if let Some(key_id) = healthy.as_ref().filter(|_| healthy != announced) {
                log(&format!("kubernetes: healthy, with the key id {key_id}"));
            }
            announced = healthy;
        }
    }

    fn healthy_key_id(&self) -> Option<String> {
        let is_reachable = !self.socket.borrow().is_lost && !*self.is_refusing.borrow();
        match &*self.key.borrow() {
            KeyReport::Usable { key_id } if is_reachable => Some(key_id.clone()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_usable_key_alone_is_not_healthy() {
        let key = watch::Sender::new(KeyReport::Unchecked);
        let socket = watch::Sender::new(SocketReport::default());
        let is_refusing = watch::Sender::new(false);
        let lines = RefCell::new(Vec::new());
        let log = |line: &str| lines.borrow_mut().push(line.to_owned());
        let health = HealthLog {
            key: key.subscribe(),
            socket: socket.subscribe(),
            is_refusing: is_refusing.subscribe(),
        };
        let mut running = pin!(health.run(&log));
        let mut new_lines = || {
            assert!(running.as_mut().now_or_never().is_none());
            lines.take()
        };

        is_refusing.send_replace(true);
        key.send_replace(KeyReport::Usable { key_id: "k/v1".to_owned() });
        assert_eq!(new_lines(), [REFUSED]);
        socket.send_replace(SocketReport { is_lost: true, line: "lost".to_owned() });
        is_refusing.send_replace(false);
        assert_eq!(new_lines(), ["lost"]);
        socket.send_replace(SocketReport { is_lost: false, line: "back".to_owned() });
        assert_eq!(new_lines(), ["back", "kubernetes: healthy, with the key id k/v1"]);
    }
}
