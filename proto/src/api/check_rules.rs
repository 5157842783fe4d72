//! Validates check requests and converts them to definitions.

use std::time::Duration;

use super::check::{CheckRequest, LatencyRequest, LimitRequest, NewCheck};
use super::limits::{ARGUMENTS_MAX, TEXT_MAX};
use super::valid::{InvalidRequest, is_header_name};
use crate::check::{Check, CheckOwner, CheckStatus};
use crate::check_type::CheckType;
use crate::definition::{
    CheckDefinition, HttpProbe, INTERVAL_MIN, LatencyLimit, Limit, Limits, OUTPUT_MAX, Probe,
    REAP_AFTER_MIN, Thresholds, Tls,
};
use crate::duration::GoDuration;
use crate::name::{CheckId, InstanceId, NodeName};
use crate::text::{Text, clip, non_empty_or};

const DEFAULT_LATENCY_PERCENTILE: f64 = 99.0;
const DEFAULT_LATENCY_WINDOW_RUNS: u32 = 20;

fn invalid(message: impl Into<String>) -> InvalidRequest {
    InvalidRequest(message.into())
}

/// Accepts a text of at most `max` bytes.
fn bounded(field: &str, text: &str, max: usize) -> Result<Text, InvalidRequest> {
    if text.len() > max {
        return Err(invalid(format!(
            "Invalid check: {field} is {} bytes long; at most {max} are accepted",
            text.len()
        )));
    }
    Ok(text.into())
}

fn not_negative(duration: GoDuration, field: &str) -> Result<Duration, InvalidRequest> {
    if duration.0 < 0 {
        return Err(invalid(format!(
            "Invalid check: {field} must not be negative, it is {duration}"
        )));
    }
    Ok(duration.to_std())
}

/// The target of a probe. As in Consul, a missing port makes the check critical, and does not
/// prevent the registration of its service; a missing host stands for the agent's machine.
fn host_port(field: &str, text: &str) -> Result<Text, InvalidRequest> {
    let port = text.rsplit_once(':').map(|(_, port)| port);
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(invalid(format!(
            "Invalid check: {field} {text:?} is not host:port"
        )));
    }
    bounded(field, text, 1024)
}

impl CheckRequest {
    /// Validates the registration of a health check at an agent, and converts it to the check that
    /// the registry stores for `node`.
    ///
    /// `instance` is the checked instance, or the empty id for a check of the node itself.
    /// `default_id` and `default_name` are `Some` for a check that is nested in the registration of
    /// a service, which may omit its id and name. They are `None` for a check registered by itself.
    ///
    /// # Errors
    /// Names the field and the accepted values.
    pub fn validate(
        self,
        node: &NodeName,
        instance: InstanceId,
        default_id: Option<&str>,
        default_name: Option<&str>,
    ) -> Result<NewCheck, InvalidRequest> {
        let name = match default_name {
            Some(default_name) => non_empty_or(&self.name, default_name),
            // As with Consul, an alias check needs only an id.
            None if self.is_alias() => non_empty_or(&self.name, &self.id),
            None => &self.name,
        };
        if name.is_empty() {
            return Err(invalid("Missing check name"));
        }
        let name = bounded("Name", name, crate::name::NAME_MAX)?;

        let id = non_empty_or(&self.id, default_id.unwrap_or(&name));
        let id = CheckId::parse(id).map_err(|error| invalid(format!("Invalid check: {error}")))?;

        // Consul's error text for an invalid status differs between the two ways to register.
        let is_inside_service = default_id.is_some();
        let status = self.initial_status(is_inside_service)?;
        let notes = bounded("Notes", &self.notes, TEXT_MAX)?;
        let definition = self.definition()?;

        Ok(NewCheck {
            // If the request has no status, an existing check keeps its status, and a new check
            // starts as critical.
            status_given: status.is_some(),
            check: Check {
                node: node.clone(),
                id,
                name,
                status: status.unwrap_or(CheckStatus::Critical),
                notes,
                output: Text::default(),
                instance,
                // The request has only the id of the instance, so these two are filled in later.
                service: crate::ServiceName::none(),
                service_tags: crate::text::Tags::default(),
                kind: definition.probe.check_type().name().into(),
                definition: Some(Box::new(definition)),
                shown_definition: Text::default(),
                owner: CheckOwner::Agent,
                created: crate::Index::ZERO,
                modified: crate::Index::ZERO,
            },
        })
    }

    fn is_alias(&self) -> bool {
        !self.alias_service.is_empty() || !self.alias_node.is_empty()
    }

    /// Parses the initial status, if the request has one.
    fn initial_status(
        &self,
        is_inside_service: bool,
    ) -> Result<Option<CheckStatus>, InvalidRequest> {
        if self.status.is_empty() {
            return Ok(None);
        }
        if let Ok(status) = self.status.parse() {
            return Ok(Some(status));
        }

        // Consul has one wording for each of the two endpoints.
        let status = clip(&self.status);
        Err(invalid(if is_inside_service {
            format!("Status for checks must 'passing', 'warning', 'critical', not {status:?}")
        } else {
            format!(
                "Bad check status: Status must be 'passing', 'warning' or 'critical', not \
                 {status:?}"
            )
        }))
    }

    /// Validates the fields that tell an agent how to run this health check: what to probe, how
    /// often, and when the status changes.
    ///
    /// As in Consul, an `Interval` or `DeregisterCriticalServiceAfter` that is too short is not an
    /// error. It is raised to its minimum.
    ///
    /// # Errors
    /// Names the field and the accepted values.
    pub fn definition(&self) -> Result<CheckDefinition, InvalidRequest> {
        if !self.docker_container_id.is_empty() {
            return Err(invalid(
                "Invalid check: DockerContainerID checks are not supported; use HTTP, TCP or TTL",
            ));
        }
        if !self.os_service.is_empty() {
            return Err(invalid(
                "Invalid check: OSService checks are not supported; use Args, HTTP, TCP or TTL",
            ));
        }

        let interval = not_negative(self.interval, "Interval")?;
        let ttl = not_negative(self.ttl, "TTL")?;
        let probe = self.probe(ttl)?;
        let interval = effective_interval(&probe, interval, ttl)?;

        let thresholds = self.thresholds()?;
        let output_max = self.output_max()?;
        let reap_after = not_negative(
            self.deregister_critical_service_after,
            "DeregisterCriticalServiceAfter",
        )?;

        Ok(CheckDefinition {
            probe,
            interval,
            timeout: not_negative(self.timeout, "Timeout")?,
            thresholds,
            // Zero means that a critical instance is never deregistered ("reaped").
            reap_after: (!reap_after.is_zero()).then(|| reap_after.max(REAP_AFTER_MIN)),
            output_max,
            limits: self.limits()?,
        })
    }

    fn thresholds(&self) -> Result<Thresholds, InvalidRequest> {
        let critical = self.failures_before_critical;
        let warning = match self.failures_before_warning {
            0 => critical,
            failures => failures,
        };
        if warning > critical {
            return Err(invalid(
                "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
            ));
        }

        Ok(Thresholds {
            passing: self.success_before_passing,
            warning,
            critical,
        })
    }

    /// The maximum size of the stored output, in bytes. A check can only lower the general limit.
    fn output_max(&self) -> Result<usize, InvalidRequest> {
        match self.output_max_size {
            ..0 => Err(invalid("Invalid check: OutputMaxSize must not be negative")),
            0 => Ok(OUTPUT_MAX),
            size => Ok(usize::try_from(size).unwrap_or(OUTPUT_MAX).min(OUTPUT_MAX)),
        }
    }

    /// Returns how the health of the target is determined: by heartbeats (TTL), an HTTP request, a
    /// TCP connection, and so on. `ttl` is the request's validated `TTL`, zero if it has none.
    ///
    /// Consul's API has no field for the type of a check, so the type follows from the fields that
    /// are set. If fields of several types are set, the first branch below wins.
    fn probe(&self, ttl: Duration) -> Result<Probe, InvalidRequest> {
        // The length is checked once here for all types, because `self.tls()` does not check it.
        bounded("TLSServerName", &self.tls_server_name, 255)?;

        if !ttl.is_zero() {
            Ok(Probe::Ttl { ttl })
        } else if !self.http.is_empty() {
            self.http_probe().map(Probe::Http)
        } else if !self.tcp.is_empty() {
            Ok(Probe::Tcp {
                address: host_port("TCP", &self.tcp)?,
                tls: self.tcp_use_tls.then(|| self.tls()),
            })
        } else if !self.udp.is_empty() {
            let address = host_port("UDP", &self.udp)?;
            Ok(Probe::Udp { address })
        } else if !self.grpc.is_empty() {
            self.grpc_probe()
        } else if !self.args.is_empty() {
            self.script_probe()
        } else if !self.h2ping.is_empty() {
            Ok(Probe::H2Ping {
                address: host_port("H2PING", &self.h2ping)?,
                // As in Consul, H2PING uses TLS by default, while TCP and gRPC do not.
                tls: self.h2ping_use_tls.unwrap_or(true).then(|| self.tls()),
            })
        } else if self.is_alias() {
            self.alias_probe()
        } else {
            Err(invalid(
                "Invalid check: TTL must be > 0 for TTL checks; a check needs one of TTL, HTTP, \
                 TCP, UDP, GRPC, H2PING, Args, AliasService or AliasNode",
            ))
        }
    }

    /// Returns the type by the first field with an address, even if the request is not valid.
    #[must_use]
    pub fn network_type(&self) -> Option<CheckType> {
        let addresses = [
            (&self.http, CheckType::Http),
            (&self.tcp, CheckType::Tcp),
            (&self.udp, CheckType::Udp),
            (&self.grpc, CheckType::Grpc),
            (&self.h2ping, CheckType::H2Ping),
        ];
        let mut given = addresses
            .into_iter()
            .filter(|(address, _)| !address.is_empty());
        given.next().map(|(_, check_type)| check_type)
    }

    fn tls(&self) -> Tls {
        Tls {
            server_name: self.tls_server_name.as_str().into(),
            skip_verify: self.tls_skip_verify,
        }
    }

    fn grpc_probe(&self) -> Result<Probe, InvalidRequest> {
        let (address, service) = self.grpc.split_once('/').unwrap_or((&self.grpc, ""));
        Ok(Probe::Grpc {
            address: host_port("GRPC", address)?,
            service: bounded("GRPC", service, 1024)?,
            tls: self.grpc_use_tls.then(|| self.tls()),
        })
    }

    fn script_probe(&self) -> Result<Probe, InvalidRequest> {
        if self.args.len() > ARGUMENTS_MAX {
            return Err(invalid(format!(
                "Invalid check: Args has {} items; at most 256 are accepted",
                self.args.len()
            )));
        }

        let args = self
            .args
            .iter()
            .map(|arg| bounded("Args", arg, TEXT_MAX))
            .collect::<Result<_, _>>()?;
        Ok(Probe::Script { args })
    }

    fn alias_probe(&self) -> Result<Probe, InvalidRequest> {
        let node = match self.alias_node.as_str() {
            "" => NodeName::none(),
            text => NodeName::parse(text)
                .map_err(|error| invalid(format!("Invalid check: AliasNode: {error}")))?,
        };
        let instance = match self.alias_service.as_str() {
            "" => InstanceId::none(),
            text => InstanceId::parse(text)
                .map_err(|error| invalid(format!("Invalid check: AliasService: {error}")))?,
        };
        Ok(Probe::Alias { node, instance })
    }

    fn http_probe(&self) -> Result<HttpProbe, InvalidRequest> {
        let url = bounded("HTTP", &self.http, 8 * 1024)?;
        if !is_http_url(&url) {
            return Err(invalid(format!(
                "Invalid check: HTTP {:?} is not a http:// or https:// URL",
                clip(&url)
            )));
        }

        Ok(HttpProbe {
            url,
            method: self.http_method()?,
            header: self.http_headers()?,
            body: bounded("Body", &self.body, TEXT_MAX)?,
            follow_redirects: !self.disable_redirects,
            tls: self.tls(),
        })
    }

    fn http_method(&self) -> Result<Text, InvalidRequest> {
        let method = non_empty_or(&self.method, "GET").to_ascii_uppercase();
        let is_word = method
            .bytes()
            .all(|byte| byte.is_ascii_alphabetic() || byte == b'-');
        if method.len() > 32 || !is_word {
            return Err(invalid(format!(
                "Invalid check: Method {:?} is not an HTTP method",
                clip(&self.method)
            )));
        }
        Ok(method.into())
    }

    /// Returns a pair of name and value for each value of each header.
    fn http_headers(&self) -> Result<Vec<(Text, Text)>, InvalidRequest> {
        let mut headers = Vec::new();
        for (name, values) in &self.header {
            if !is_header_name(name) {
                return Err(invalid(format!(
                    "Invalid check: Header {:?} is not a header name",
                    clip(name)
                )));
            }

            for value in values {
                if value
                    .bytes()
                    .any(|byte| byte.is_ascii_control() && byte != b'\t')
                {
                    return Err(invalid(format!(
                        "Invalid check: Header {name:?} has a value with control characters"
                    )));
                }
                headers.push((
                    bounded("Header", name, 1024)?,
                    bounded("Header", value, 8 * 1024)?,
                ));
            }
        }
        Ok(headers)
    }

    fn limits(&self) -> Result<Limits, InvalidRequest> {
        Ok(Limits {
            latency: self.max_latency.map(latency_limit).transpose()?,
            memory: limit("MaxMemory", self.max_memory, 1e18)?,
            cpu: limit("MaxCPU", self.max_cpu, 1e6)?,
            throughput_min: limit("MinThroughput", self.min_throughput, 1e12)?,
            error_rate: limit("MaxErrorRate", self.max_error_rate, 1.0)?,
            pid: self.pid,
        })
    }
}

/// Checks that a request has an interval exactly if its probe runs periodically. Returns the time
/// between two runs; zero for the other probes.
fn effective_interval(
    probe: &Probe,
    interval: Duration,
    ttl: Duration,
) -> Result<Duration, InvalidRequest> {
    if !interval.is_zero() && !ttl.is_zero() {
        return Err(invalid(
            "Invalid check: Interval and TTL cannot both be specified",
        ));
    }

    match probe {
        Probe::Alias { .. } if !interval.is_zero() || !ttl.is_zero() => Err(invalid(
            "Invalid check: Interval and TTL cannot be set for Alias checks",
        )),
        _ if !probe.check_type().is_periodic() => Ok(Duration::ZERO),
        _ if interval.is_zero() => Err(invalid(
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP, GRPC or \
             OSService checks",
        )),
        _ => Ok(interval.max(INTERVAL_MIN)),
    }
}

fn is_http_url(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else {
        return false;
    };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();

    let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let has_host = !host.is_empty() && !host.contains(char::is_whitespace);
    is_http && has_host && !url.contains(char::is_control)
}

/// Accepts a limit, if the request has one. Its values must be from 0 to `max`.
fn limit(
    field: &str,
    request: Option<LimitRequest>,
    max: f64,
) -> Result<Option<Limit>, InvalidRequest> {
    let Some(LimitRequest { warning, critical }) = request else {
        return Ok(None);
    };

    for value in [warning, critical].into_iter().flatten() {
        if !(0.0..=max).contains(&value) {
            return Err(invalid(format!(
                "Invalid check: {field} must be between 0 and {max}, not {value}"
            )));
        }
    }
    if warning.is_none() && critical.is_none() {
        return Err(invalid(format!(
            "Invalid check: {field} needs Warning, Critical or both"
        )));
    }
    Ok(Some(Limit { warning, critical }))
}

/// Accepts `MaxLatency`, and converts its durations to seconds.
fn latency_limit(request: LatencyRequest) -> Result<LatencyLimit, InvalidRequest> {
    let percentile = request.percentile.unwrap_or(DEFAULT_LATENCY_PERCENTILE);
    if !(percentile > 0.0 && percentile <= 100.0) {
        return Err(invalid(
            "Invalid check: MaxLatency.Percentile must be above 0 and at most 100",
        ));
    }

    let window = request.window.unwrap_or(DEFAULT_LATENCY_WINDOW_RUNS);
    if !(1..=1000).contains(&window) {
        return Err(invalid(
            "Invalid check: MaxLatency.Window must be 1 to 1000 runs",
        ));
    }

    let warning = request.warning.positive().map(|time| time.as_secs_f64());
    let critical = request.critical.positive().map(|time| time.as_secs_f64());
    if warning.is_none() && critical.is_none() {
        return Err(invalid(
            "Invalid check: MaxLatency needs Warning, Critical or both, as durations above 0",
        ));
    }

    Ok(LatencyLimit {
        percentile,
        window,
        limit: Limit { warning, critical },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::decode::{Unknown, from_slice};

    fn read(body: &str) -> Result<NewCheck, String> {
        let request: CheckRequest =
            from_slice(body.as_bytes(), Unknown::Refuse).map_err(|error| error.to_string())?;
        let node = NodeName::parse("n1").unwrap();
        request
            .validate(&node, InstanceId::none(), None, None)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_fields_determine_the_kind_of_check() {
        let check = |body: &str, kind: &str| {
            assert_eq!(&*read(body).unwrap().check.kind, kind, "{body}");
        };
        check(r#"{"name":"a","ttl":"10s"}"#, "ttl");
        check(
            r#"{"name":"a","http":"http://localhost:80/","interval":"10s","header":{"A":["b"]}}"#,
            "http",
        );
        check(
            r#"{"name":"a","tcp":"localhost:80","interval":"10s"}"#,
            "tcp",
        );
        check(r#"{"name":"a","tcp":"localhost","interval":"10s"}"#, "tcp");
        check(r#"{"name":"a","tcp":":80","interval":"10s"}"#, "tcp");
        check(
            r#"{"name":"a","udp":"localhost:80","interval":"10s"}"#,
            "udp",
        );
        check(
            r#"{"name":"a","grpc":"localhost:80/svc","interval":"10s"}"#,
            "grpc",
        );
        check(
            r#"{"name":"a","H2Ping":"localhost:80","interval":"10s"}"#,
            "h2ping",
        );
        check(r#"{"name":"a","args":["true"],"interval":10}"#, "script");
        check(r#"{"name":"a","alias_service":"web"}"#, "alias");
    }

    /// Reads do not show these fields, so nothing else would notice if one were ignored.
    #[test]
    fn each_field_changes_the_check() {
        for (base, fields) in [
            (
                r#""HTTP": "https://a/""#,
                &[
                    r#""HTTP": "https://b/""#,
                    r#""Header": {"A": ["b"]}"#,
                    r#""Method": "PUT""#,
                    r#""Body": "b""#,
                    r#""DisableRedirects": true"#,
                    r#""TLSServerName": "b""#,
                    r#""TLSSkipVerify": true"#,
                    r#""OutputMaxSize": 7"#,
                    r#""SuccessBeforePassing": 7"#,
                    r#""FailuresBeforeCritical": 7"#,
                    r#""FailuresBeforeCritical": 7, "FailuresBeforeWarning": 2"#,
                    r#""DeregisterCriticalServiceAfter": "7m""#,
                ][..],
            ),
            (
                r#""TCP": "a:1""#,
                &[r#""TCP": "b:1""#, r#""TCPUseTLS": true"#],
            ),
            (r#""UDP": "a:1""#, &[r#""UDP": "b:1""#]),
            (
                r#""GRPC": "a:1""#,
                &[r#""GRPC": "b:1""#, r#""GRPCUseTLS": true"#],
            ),
            (
                r#""H2PING": "a:1""#,
                &[r#""H2PING": "b:1""#, r#""H2PingUseTLS": false"#],
            ),
            (r#""Timeout": "1s", "Args": ["a"]"#, &[r#""Timeout": "2s""#]),
        ] {
            let with = |fields: &str| {
                read(&format!(
                    r#"{{"Name": "a", "Interval": "9s", {base}{fields}}}"#
                ))
                .unwrap()
            };
            for field in fields {
                assert_ne!(with(&format!(", {field}")), with(""), "{field}");
            }
        }
        let read = |fields: &str| read(&format!(r#"{{"Name": "a", {fields}}}"#)).unwrap();
        let run = |program: &str| read(&format!(r#""Interval": "9s", {program}"#));
        assert_ne!(run(r#""Args": ["a"]"#), run(r#""Args": ["b"]"#));
        assert_eq!(run(r#""Args": ["a"]"#), run(r#""ScriptArgs": ["a"]"#));
        assert_ne!(read(r#""TTL": "9s""#), read(r#""TTL": "8s""#));
        assert_ne!(
            read(r#""AliasService": "a""#),
            read(r#""AliasService": "b""#)
        );
        assert_ne!(read(r#""AliasNode": "a""#), read(r#""AliasNode": "b""#));
    }

    #[test]
    fn ten_nanoseconds_become_a_second() {
        let new = read(r#"{"name":"s","args":["sh","-c","/bin/true"],"interval":10}"#).unwrap();
        assert_eq!(
            new.check.definition.unwrap().interval,
            Duration::from_secs(1)
        );
    }

    #[test]
    fn an_error_names_the_field() {
        let check = |body: &str, part: &str| {
            let error = read(body).unwrap_err();
            assert!(error.contains(part), "{body}: {error}");
        };
        check(r#"{"ttl":"10s"}"#, "Missing check name");
        check(r#"{"name":"a"}"#, "TTL must be > 0 for TTL checks");
        check(
            r#"{"name":"a","ttl":"1s","interval":"1s"}"#,
            "Interval and TTL cannot both be specified",
        );
        check(r#"{"name":"a","http":"http://x"}"#, "Interval must be > 0");
        check(r#"{"name":"a","http":"ftp://x","interval":"1s"}"#, "HTTP");
        check(
            r#"{"name":"a","tcp":"x:http","interval":"1s"}"#,
            "host:port",
        );
        check(
            r#"{"name":"a","ttl":"1s","status":"good"}"#,
            "Bad check status",
        );
        check(r#"{"name":"a","script":"x"}"#, "unknown field \"script\"");
        check(
            r#"{"name":"a","tcp":"x:1","interval":"1s","failures_before_warning":3,"failures_before_critical":2}"#,
            "FailuresBeforeWarning",
        );
        check(
            r#"{"name":"a","tcp":"x:1","interval":"1s","output_max_size":-1}"#,
            "OutputMaxSize",
        );
        check(
            r#"{"name":"a","tcp":"x:1","interval":"1s","max_error_rate":{"critical":3}}"#,
            "MaxErrorRate",
        );
        check(
            r#"{"name":"a","tcp":"x:1","interval":"1s","max_latency":{"percentile":0,"critical":"1s"}}"#,
            "MaxLatency.Percentile",
        );
        check(
            r#"{"name":"a","tcp":"x:1","interval":"1s","max_memory":{}}"#,
            "MaxMemory",
        );
        check(
            r#"{"name":"a","docker_container_id":"x","args":["x"],"interval":"1s"}"#,
            "DockerContainerID",
        );
    }

    #[test]
    fn a_serialized_request_can_be_parsed() {
        let request = CheckRequest {
            id: "a".into(),
            name: "b".into(),
            http: "https://x/y".into(),
            interval: GoDuration(5_000_000_000),
            tls_skip_verify: true,
            max_latency: Some(LatencyRequest {
                critical: GoDuration(1_000),
                ..LatencyRequest::default()
            }),
            ..CheckRequest::default()
        };
        let body = serde_json::to_vec(&request).unwrap();
        assert_eq!(
            from_slice::<CheckRequest>(&body, Unknown::Refuse),
            Ok(request)
        );
    }

    #[test]
    fn probes_keep_their_stored_positions() {
        let requests = [
            r#"{"TTL": "1s"}"#,
            r#"{"Interval": "1s", "HTTP": "http://a/"}"#,
            r#"{"Interval": "1s", "TCP": "a:1"}"#,
            r#"{"Interval": "1s", "UDP": "a:1"}"#,
            r#"{"Interval": "1s", "GRPC": "a:1"}"#,
            r#"{"Interval": "1s", "H2PING": "a:1"}"#,
            r#"{"Interval": "1s", "Args": ["true"]}"#,
            r#"{"AliasService": "a"}"#,
        ];
        for (position, text) in (0..).zip(requests) {
            let request: CheckRequest = from_slice(text.as_bytes(), Unknown::Refuse).unwrap();
            let stored = postcard::to_stdvec(&request.definition().unwrap().probe).unwrap();
            assert_eq!(stored[0], position, "{text}");
        }
    }
}
