//! The shutdown signal for long-running tasks.

use tokio::sync::watch;

/// Waits until `stop` is true. Drops the channel's read guard, which must not cross an await.
pub async fn shutdown_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
