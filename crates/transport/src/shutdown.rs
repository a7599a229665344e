//! The shutdown signal for long-running tasks.

use tokio::sync::watch;

/// Returns once the node is told to stop. (The channel's own guard must not cross an await.)
pub async fn shutdown_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
