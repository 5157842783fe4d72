//! The periodic work of the balancers of one service: the weights of zones.

use std::sync::Arc;
use std::time::Duration;

use super::service_state::ServiceState;

/// How often balancers are called.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn tick(state: Arc<ServiceState>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        state.tick();
    }
}
