//! What `Client::service` and `Client::connect` have built, which later calls use again.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::call::Connector;
use crate::request::ServiceClient;

#[derive(Default)]
pub(super) struct CallsByName {
    pub(super) services: ByName<ServiceClient>,
    pub(super) connectors: ByName<Arc<Connector>>,
}

/// By the lower-case name of a service.
pub(super) type ByName<T> = Mutex<HashMap<String, T>>;

impl CallsByName {
    pub(super) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.services.lock().retain(|name, _| is_kept(name));
        self.connectors.lock().retain(|name, _| is_kept(name));
    }
}
