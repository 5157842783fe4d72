//! Generates routers, splitters and resolvers that refer to each other. The tests of this package
//! use them, and so does the test with a real Envoy in `tests/interop`.

use fastrand::Rng;
use serde_json::{Map, Value, json};

/// The services. The first is called. Rules lead only to later ones, so they form no cycle.
pub(crate) const SERVICES: [&str; 4] = ["greeter", "api", "db", "spare"];
/// The subsets of each service. An instance belongs to the one that its id ends with.
pub(crate) const SUBSETS: [&str; 2] = ["v1", "v2"];
/// A path for each route that a router may have, and one that no route matches.
pub(crate) const PATHS: [&str; 3] = ["/plain/0", "/plain/1", "/plain/other"];
/// The headers that rules change.
pub(crate) const HEADERS: [&str; 2] = ["x-user", "x-other"];

/// Draws the config entries of one case.
pub(crate) struct Generator {
    pub(crate) rng: Rng,
    /// The datacenters that rules may name. The first is the caller's.
    pub(crate) datacenters: &'static [&'static str],
    /// The percentages that the first of two splits may have.
    pub(crate) weights: &'static [f64],
}

impl Generator {
    /// The entries, in an order in which a registry takes them. Each service has a resolver.
    pub(crate) fn entries(&mut self) -> Vec<Value> {
        let http = json!({"protocol": "http"});
        let mut entries = vec![json!({"Kind": "proxy-defaults", "Name": "global", "Config": http})];
        for own in (0..SERVICES.len()).rev() {
            entries.push(self.resolver(own));
            if self.rng.u8(..4) > 0 {
                entries.push(self.splitter(own));
            }
        }
        if self.rng.bool() {
            entries.push(self.router());
        }
        entries
    }

    fn router(&mut self) -> Value {
        let routes = [PATHS[0], PATHS[1]].map(|path| {
            let mut destination = self.destination(0);
            self.add_header_changes(&mut destination);
            json!({"Match": {"HTTP": {"PathExact": path}}, "Destination": destination})
        });
        json!({"Kind": "service-router", "Name": SERVICES[0], "Routes": routes})
    }

    fn splitter(&mut self, own: usize) -> Value {
        let first = self.destination(own);
        let mut second = self.destination(own);
        // A splitter names a destination once.
        if second["ServiceSubset"] == first["ServiceSubset"] {
            let is_taken = first["ServiceSubset"] == SUBSETS[0];
            second["ServiceSubset"] = SUBSETS[usize::from(is_taken)].into();
        }

        let weight = self.weights[self.rng.usize(..self.weights.len())];
        let splits = [(first, weight), (second, 100.0 - weight)].map(|(mut split, weight)| {
            split["Weight"] = weight.into();
            self.add_header_changes(&mut split);
            split
        });
        json!({"Kind": "service-splitter", "Name": SERVICES[own], "Splits": splits})
    }

    fn resolver(&mut self, own: usize) -> Value {
        let name = SERVICES[own];
        let subsets = SUBSETS.map(|subset| {
            let filter = format!("Service.ID == \"{name}-{subset}\"");
            (subset.to_owned(), json!({"Filter": filter}))
        });
        let mut resolver = json!({
            "Kind": "service-resolver",
            "Name": name,
            "Subsets": Map::from_iter(subsets),
            "DefaultSubset": self.subset(),
        });

        match self.rng.u8(..4) {
            0 => {
                let mut redirect = self.place(own);
                if redirect["Service"] == "" {
                    redirect["Service"] = name.into();
                }
                // A redirect must lead somewhere else.
                if redirect["Service"] == name && redirect["ServiceSubset"] == "" {
                    redirect["ServiceSubset"] = SUBSETS[1].into();
                }
                resolver["Redirect"] = redirect;
            }
            1 | 2 => {
                let key = ["*", SUBSETS[0]][self.rng.usize(..2)];
                resolver["Failover"] = json!({key: self.failover(own)});
            }
            _ => {}
        }
        resolver
    }

    /// A failover in one of Consul's three forms.
    fn failover(&mut self, own: usize) -> Value {
        let mut targets = [self.place(own), self.place(own)];
        for target in &mut targets {
            if target["Service"] == "" {
                target["Service"] = SERVICES[own].into();
            }
        }

        let mut inline = targets[0].clone();
        let datacenter = inline
            .as_object_mut()
            .and_then(|it| it.remove("Datacenter"));
        match (self.rng.bool(), datacenter) {
            (true, _) => return json!({"Targets": targets}),
            (false, Some(datacenter)) => inline["Datacenters"] = json!([datacenter]),
            (false, None) => {}
        }
        inline
    }

    /// A destination that may name a datacenter.
    fn place(&mut self, own: usize) -> Value {
        let mut place = self.destination(own);
        if self.rng.u8(..3) == 0 {
            let datacenter = self.datacenters[self.rng.usize(..self.datacenters.len())];
            place["Datacenter"] = self.spelling(datacenter).into();
        }
        place
    }

    /// The service `own` or a later one, perhaps with a subset.
    fn destination(&mut self, own: usize) -> Value {
        let position = self.rng.usize(own..SERVICES.len());
        let service = if position == own && self.rng.bool() {
            String::new()
        } else {
            self.spelling(SERVICES[position])
        };
        json!({"Service": service, "ServiceSubset": self.subset()})
    }

    fn subset(&mut self) -> &'static str {
        ["", "", "", SUBSETS[0], SUBSETS[1]][self.rng.usize(..5)]
    }

    fn spelling(&mut self, name: &str) -> String {
        if self.rng.u8(..6) == 0 {
            name.to_uppercase()
        } else {
            name.to_owned()
        }
    }

    fn add_header_changes(&mut self, rule: &mut Value) {
        for field in ["RequestHeaders", "ResponseHeaders"] {
            let mut changes = json!({"Remove": []});
            for header in HEADERS {
                let name = self.spelling(header);
                let value = self.rng.lowercase().to_string();
                match (self.rng.u8(..6), changes["Remove"].as_array_mut()) {
                    (0, Some(removed)) => removed.push(name.into()),
                    (1, _) => changes["Set"][name] = value.into(),
                    (2 | 3, _) => changes["Add"][name] = value.into(),
                    _ => {}
                }
            }
            rule[field] = changes;
        }
    }
}
