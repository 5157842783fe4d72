//! How metrics are named in Consul's format.

/// How metrics are named.
#[derive(Debug, Clone)]
pub struct Naming {
    /// The prefix of every name.
    pub prefix: String,
    /// A gauge is reported once with each of these host names; without any, it is named like other
    /// metrics.
    pub hosts: Vec<String>,
    /// Whether Consul's Prometheus text is enabled.
    pub prometheus: bool,
}

impl Default for Naming {
    fn default() -> Naming {
        Naming {
            prefix: "consul".to_owned(),
            hosts: Vec::new(),
            prometheus: true,
        }
    }
}

impl Naming {
    /// The full names of a gauge.
    pub(super) fn gauge(&self, name: &str) -> Vec<String> {
        match &self.hosts[..] {
            [] => vec![self.other(name)],
            hosts => hosts
                .iter()
                .map(|host| format!("{}.{host}.{name}", self.prefix))
                .collect(),
        }
    }

    /// The full name of a counter or a sample.
    pub(super) fn other(&self, name: &str) -> String {
        format!("{}.{name}", self.prefix)
    }
}
