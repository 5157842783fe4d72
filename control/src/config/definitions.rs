//! Services and checks defined in configuration files.
//!
//! They follow the rules of the HTTP API and are validated when the file is read, so that an error
//! names the file. `config_services` registers them.

use callboard_node::definitions::config_services::Definition;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::check::{CheckRequest, NewCheck};
use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::api::loose;
use callboard_proto::api::sidecar::Sidecar;
use callboard_proto::text::Text;
use callboard_proto::{InstanceId, NodeName};
use serde_json::Value;

/// The maximum number of services and checks in configuration files, counted together.
const DEFINITIONS_MAX: usize = 10_000;

/// The definitions, in the order of the files.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Definitions {
    /// Each definition comes with its own token, if it has one.
    services: Vec<(ServiceRequest, Option<Text>)>,
    checks: Vec<CheckRequest>,
}

impl Definitions {
    /// Moves the service and check definitions out of the parsed settings of one file into `self`,
    /// and validates them.
    pub(super) fn take(&mut self, tree: &mut Value) -> Result<(), String> {
        // The limit is checked first, because validating very many definitions takes long.
        let given = ["service", "services", "check", "checks"]
            .into_iter()
            .filter_map(|key| tree.get(key));
        let count = self.len()
            + given
                .map(|value| value.as_array().map_or(1, Vec::len))
                .sum::<usize>();
        if count > DEFINITIONS_MAX {
            return Err(format!(
                "services: {count} definitions; at most {DEFINITIONS_MAX} are accepted"
            ));
        }

        // The node's name may come from a later file, and does not matter for validation.
        let node = NodeName::parse("node").unwrap_or_default();
        for key in ["service", "services"] {
            for (place, value) in remove(tree, key)
                .into_iter()
                .enumerate()
                .filter(|(_, value)| !loose::is_empty(value))
            {
                let wrong = |reason: String| format!("{key}.{place}: {reason}");
                let token = value
                    .get("token")
                    .or(value.get("Token"))
                    .and_then(Value::as_str)
                    .filter(|token| !token.is_empty());
                let token = token.map(Text::from);
                let request: ServiceRequest = from_value(loose::service(value), Unknown::Refuse)
                    .map_err(|error| wrong(error.detail()))?;
                // The row is built only to find mistakes while the error can still name the file.
                service_row(request.clone(), token.clone(), &node).map_err(wrong)?;
                self.services.push((request, token));
            }
        }

        for key in ["check", "checks"] {
            for (place, value) in remove(tree, key)
                .into_iter()
                .enumerate()
                .filter(|(_, value)| !loose::is_empty(value))
            {
                let wrong = |reason: String| format!("{key}.{place}: {reason}");
                let request: CheckRequest = from_value(loose::check(value), Unknown::Refuse)
                    .map_err(|error| wrong(error.detail()))?;
                node_check(request.clone(), &node).map_err(wrong)?;
                self.checks.push(request);
            }
        }
        Ok(())
    }

    /// The definitions as rows of a node.
    ///
    /// # Errors
    /// Never for definitions read from a file, which are already validated.
    pub fn rows(&self, node: &NodeName) -> Result<Vec<Definition>, String> {
        let services = self
            .services
            .iter()
            .map(|(request, token)| service_row(request.clone(), token.clone(), node));
        let checks = self.checks.iter().map(|request| {
            let check = node_check(request.clone(), node)?;
            Ok(Definition {
                instance: None,
                checks: vec![check],
                sidecar: None,
                token: None,
            })
        });
        services.chain(checks).collect()
    }

    /// Keeps the last of the services with one id, as Consul does. Returns a warning for each other
    /// one.
    pub(super) fn drop_replaced(&mut self) -> Vec<String> {
        let mut seen = std::collections::BTreeSet::new();
        let mut warnings = Vec::new();
        self.services.reverse();
        self.services.retain(|(service, _)| {
            let id = if service.id.is_empty() {
                &service.name
            } else {
                &service.id
            };
            let is_last = seen.insert(id.clone());
            warnings.extend((!is_last).then(|| {
                format!("services: two definitions have the id {id:?}; the last one applies")
            }));
            is_last
        });
        self.services.reverse();
        warnings
    }

    /// Finds a script check where scripts are disabled.
    pub(super) fn contradiction(&self, scripts: bool) -> Option<String> {
        let services = self.services.iter().map(|(service, _)| service);
        let of_services = services.flat_map(|service| service.check.iter().chain(&service.checks));
        let script = of_services
            .chain(&self.checks)
            .find(|check| !check.args.is_empty());
        script.filter(|_| !scripts).map(|check| {
            let program = &check.args[0];
            format!(
                "a check runs {program:?}; script checks need enable_local_script_checks = true"
            )
        })
    }

    /// The number of definitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.services.len() + self.checks.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A service with its proxy, if it has one.
fn service_row(
    mut request: ServiceRequest,
    token: Option<Text>,
    node: &NodeName,
) -> Result<Definition, String> {
    let sidecar = Sidecar::take(&mut request).map_err(|error| error.0)?;
    if let Some(sidecar) = sidecar.clone() {
        // The port of the proxy is chosen at registration; any other error is an error in the file.
        let port = sidecar.port().unwrap_or(1);
        sidecar.at(port).validate(node).map_err(|error| error.0)?;
    }
    let (instance, checks) = request.validate(node).map_err(|error| error.0)?;
    Ok(Definition {
        instance: Some(instance),
        checks,
        sidecar,
        token,
    })
}

/// A check that does not belong to a service.
fn node_check(mut request: CheckRequest, node: &NodeName) -> Result<NewCheck, String> {
    if request.name.is_empty() {
        request.name.clone_from(&request.id);
    }
    let instance = match request.service_id.as_str() {
        "" => InstanceId::none(),
        text => InstanceId::parse(text).map_err(|error| format!("service_id: {error}"))?,
    };
    request
        .validate(node, instance, None, None)
        .map_err(|error| error.0)
}

fn remove(tree: &mut Value, key: &str) -> Vec<Value> {
    match tree.as_object_mut().and_then(|tree| tree.remove(key)) {
        Some(Value::Array(items)) => items,
        Some(item) => vec![item],
        None => Vec::new(),
    }
}
