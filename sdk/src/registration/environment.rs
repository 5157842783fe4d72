//! The description of an instance from environment variables.

use callboard_proto::duration::GoDuration;

use super::service::Service;
use crate::app_variable::AppVariable;

impl Service {
    /// Fills in the missing settings from the environment:
    ///
    /// | Variable | Setting |
    /// | --- | --- |
    /// | `CALLBOARD_APP_PORT` | [`Self::port`]; ignored if it is `tcp://…`, as Kubernetes sets it for a Service of that name |
    /// | `CALLBOARD_APP_ADDRESS` | [`Self::address`] |
    /// | `CALLBOARD_APP_ID` | [`Self::id`] |
    /// | `CALLBOARD_APP_TAGS` | [`Self::tags`], separated by commas |
    /// | `CALLBOARD_APP_META` | [`Self::meta`] as `KEY=VALUE`, separated by commas |
    /// | `CALLBOARD_APP_TTL` | [`Self::ttl`], such as `10s`; replaces one that is set |
    ///
    /// [`crate::Client::register`] fails when a variable cannot be used.
    pub fn or_env(self) -> Self {
        self.or_variables(|name| std::env::var(name).ok())
    }

    /// Fills in the missing settings of a registration from environment variables.
    /// This implements [`Self::or_env`]; `read` returns one variable, so that tests can supply
    /// their own.
    ///
    /// An empty variable counts as unset. An invalid one is remembered, and fails the registration
    /// later.
    fn or_variables(mut self, read: impl Fn(&str) -> Option<String>) -> Self {
        let find = |setting| AppVariable::find(&read, setting);
        let variable = |setting| find(setting).map(|found| found.value);

        if let Some(AppVariable { name, value: text }) = find("PORT")
            && self.request.port == 0
        {
            match text.parse() {
                Ok(port) => self.request.port = port,
                // Ignore a value such as `tcp://…`: Kubernetes sets this variable by itself if a
                // Service is named `callboard-app`.
                Err(_) if matches!(text.split_once("://"), Some(("tcp" | "udp" | "sctp", _))) => {}
                Err(_) => self.reject_variable(&name, &text, "a number from 1 to 65535"),
            }
        }

        if self.request.address.is_empty() {
            self.request.address = variable("ADDRESS").unwrap_or_default();
        }
        if self.request.id.is_empty() {
            self.request.id = variable("ID").unwrap_or_default();
        }
        if self.request.tags.is_empty() {
            let tags = variable("TAGS").unwrap_or_default();
            self.request.tags = list_items(&tags).map(str::to_owned).collect();
        }

        // Metadata is merged: for each key, the application's value takes precedence.
        if let Some(AppVariable { name, value: pairs }) = find("META") {
            for pair in list_items(&pairs) {
                let Some((key, value)) = pair.split_once('=') else {
                    self.reject_variable(&name, pair, "KEY=VALUE");
                    continue;
                };
                let entry = self.request.meta.entry(key.to_owned());
                entry.or_insert_with(|| value.to_owned());
            }
        }

        // Unlike the others, this variable overrides the application's value. The TTL has a
        // default, so it is not known whether the application set it.
        if let Some(AppVariable { name, value: text }) = find("TTL") {
            match GoDuration::parse(&text).ok().and_then(GoDuration::positive) {
                Some(ttl) => self.ttl = Some(ttl),
                None => self.reject_variable(&name, &text, "a duration such as 10s"),
            }
        }
        self
    }

    /// Remembers the first invalid variable. A builder cannot fail, so `register` reports it.
    fn reject_variable(&mut self, name: &str, text: &str, accepted: &str) {
        self.invalid
            .get_or_insert_with(|| format!("{name} is {text:?}; accepted: {accepted}"));
    }
}

/// Returns the items of a list that is separated by commas, without empty ones.
fn list_items(text: &str) -> impl Iterator<Item = &str> {
    let items = text.split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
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
                    .find(|(given, _)| name == format!("CALLBOARD_APP_{given}"))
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
