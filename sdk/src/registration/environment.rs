//! The description of an instance from environment variables, the same as for the sidecar.

use callboard_proto::duration::GoDuration;

use super::service::Service;

impl Service {
    /// Fills in the missing settings from the environment, with the variables of the sidecar:
    ///
    /// | Variable | Setting |
    /// | --- | --- |
    /// | `CALLBOARD_SIDECAR_PORT` | [`Self::port`]; ignored if it is `tcp://…`, as Kubernetes sets it for a Service of that name |
    /// | `CALLBOARD_SIDECAR_ADDRESS` | [`Self::address`] |
    /// | `CALLBOARD_SIDECAR_ID` | [`Self::id`] |
    /// | `CALLBOARD_SIDECAR_TAGS` | [`Self::tags`], separated by commas |
    /// | `CALLBOARD_SIDECAR_META` | [`Self::meta`] as `KEY=VALUE`, separated by commas |
    /// | `CALLBOARD_SIDECAR_TTL` | [`Self::ttl`], such as `10s`; replaces one that is set |
    ///
    /// [`crate::Client::register`] fails when a variable cannot be used.
    pub fn or_env(self) -> Self {
        self.or_variables(|name| std::env::var(name).ok())
    }

    fn or_variables(mut self, read: impl Fn(&str) -> Option<String>) -> Self {
        let filled =
            |name: &str| read(&format!("CALLBOARD_SIDECAR_{name}")).filter(|text| !text.is_empty());
        let list = |name: &str| -> Vec<String> {
            let text = filled(name).unwrap_or_default();
            text.split(',')
                .map(str::trim)
                .filter(|part| !part.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let mut wrong = |name: &str, text: &str, accepted: &str| {
            self.invalid.get_or_insert(format!(
                "CALLBOARD_SIDECAR_{name} is {text:?}; accepted: {accepted}"
            ));
        };
        let request = &mut self.request;
        if let Some(text) = filled("PORT").filter(|_| request.port == 0) {
            match text.parse() {
                Ok(port) => request.port = port,
                Err(_) if matches!(text.split_once("://"), Some(("tcp" | "udp" | "sctp", _))) => {}
                Err(_) => wrong("PORT", &text, "a number from 1 to 65535"),
            }
        }
        if request.address.is_empty() {
            request.address = filled("ADDRESS").unwrap_or_default();
        }
        if request.id.is_empty() {
            request.id = filled("ID").unwrap_or_default();
        }
        if request.tags.is_empty() {
            request.tags = list("TAGS");
        }
        for pair in list("META") {
            match pair.split_once('=') {
                Some((key, value)) => drop(
                    request
                        .meta
                        .entry(key.to_owned())
                        .or_insert_with(|| value.to_owned()),
                ),
                None => wrong("META", &pair, "KEY=VALUE"),
            }
        }
        if let Some(text) = filled("TTL") {
            match GoDuration::parse(&text).ok().and_then(GoDuration::positive) {
                Some(ttl) => self.ttl = Some(ttl),
                None => wrong("TTL", &text, "a duration such as 10s"),
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn variables_fill_in_what_is_not_set() {
        let from = |service: Service, variables: &[(&str, &str)]| {
            let find = |name: &str| {
                variables
                    .iter()
                    .find(|(given, _)| name == format!("CALLBOARD_SIDECAR_{given}"))
            };
            service.or_variables(|name| find(name).map(|(_, value)| (*value).to_owned()))
        };
        let all = [
            ("PORT", "80"),
            ("ADDRESS", "10.0.0.1"),
            ("ID", "web-1"),
            ("TAGS", "a, b"),
            ("META", "k=v,zone=a"),
            ("TTL", "5s"),
        ];
        let service = from(Service::new("web").port(81).meta("k", "own"), &all);
        let request = &service.request;
        assert_eq!(
            (request.port, request.address.as_str(), request.id.as_str()),
            (81, "10.0.0.1", "web-1")
        );
        assert_eq!(
            (request.tags.as_slice(), request.meta["k"].as_str()),
            (&["a".to_owned(), "b".to_owned()][..], "own")
        );
        assert_eq!(
            (request.meta["zone"].as_str(), service.ttl),
            ("a", Some(Duration::from_secs(5)))
        );
        assert_eq!(from(Service::new("web"), &all).request.port, 80);
        assert_eq!(
            from(Service::new("web"), &[("PORT", "tcp://10.0.0.1:80")]).invalid,
            None
        );
        for (name, text) in [("PORT", "x"), ("META", "k"), ("TTL", "soon")] {
            let reason = from(Service::new("web"), &[(name, text)]).invalid.unwrap();
            assert!(
                reason.contains(name) && reason.contains(text) && reason.contains("accepted"),
                "{reason}"
            );
        }
    }
}
