//! A node that joins without finding a leader tells its operator.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::Level;
use tracing::instrument::WithSubscriber;

use crate::{BootstrapMode, Cluster, ClusterOptions, retry_join};

/// Sends each line of the log to a channel.
struct Lines(mpsc::UnboundedSender<String>);

impl io::Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).into_owned();
        self.0.send(text).map_err(io::Error::other)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn joining_without_finding_a_leader_is_a_warning() {
    let options = ClusterOptions {
        bootstrap: BootstrapMode::Join,
        ..ClusterOptions::alone().await
    };
    let (cluster, _rpc) = Cluster::start(options).await.unwrap();
    let (sender, mut lines) = mpsc::unbounded_channel();
    let log = tracing_subscriber::fmt()
        .with_max_level(Level::WARN)
        .with_writer(Arc::new(Lines(sender)))
        .finish();

    // The node finds only itself, so every attempt succeeds and none brings a leader.
    let own = vec![cluster.gossip_address().to_string()];
    let interval = Duration::from_millis(50);
    let joining = retry_join(
        cluster.clone(),
        own,
        interval,
        Some(1),
        CancellationToken::new(),
    );
    let line = tokio::select! {
        _ = joining.with_subscriber(log) => panic!("it must go on trying"),
        line = tokio::time::timeout(Duration::from_secs(20), lines.recv()) => line,
    };

    let line = line.expect("a warning is logged").unwrap();
    assert!(line.contains("no leader is known after joining"), "{line}");
    cluster.shutdown().await;
}
