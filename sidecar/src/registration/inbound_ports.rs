//! What the registration knows of the inbound ports that `server` has opened.

use std::net::SocketAddr;
use std::sync::Arc;

use callboard::internal::call::ServedLog;

use super::probe::ApplicationAddress;
use crate::config::InboundConfig;
use crate::listeners::auto_port::AutoPort;

/// The ports of the inbound side, which are registered instead of the application's own.
#[derive(Clone)]
pub(crate) struct InboundPorts {
    /// For callers that name no port.
    pub(crate) default: InboundPort,
    /// One for each further named port of the application.
    pub(crate) further: Vec<InboundPort>,
    /// Where the default port leads.
    pub(crate) application: Arc<ApplicationAddress>,
    /// The port for load probes.
    pub(crate) probes: u16,
    /// The calls that the port reports, under the name of the registered instance.
    pub(crate) served: Option<Arc<ServedLog>>,
}

impl InboundPorts {
    pub(crate) fn all(&self) -> impl Iterator<Item = &InboundPort> {
        std::iter::once(&self.default).chain(&self.further)
    }
}

/// An inbound port that is served.
#[derive(Clone)]
pub(crate) struct InboundPort {
    pub(crate) config: InboundConfig,
    pub(crate) address: SocketAddr,
    /// Opens it at the registered address, unless its address was given.
    pub(crate) auto: Option<Arc<AutoPort>>,
}
