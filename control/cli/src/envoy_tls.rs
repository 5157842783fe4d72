//! TLS between Envoy and the agent, for the bootstrap file of `connect envoy`. This connection
//! carries the token and the private key of the service, so the agent is verified as it is for the
//! HTTP API: by its chain and its name.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use callboard::http::TlsOptions;
use callboard::internal::config::variable_in_use;
use callboard_proto::api::query::parse_bool;
use serde_json::{Value, json};

use crate::client::Api;
use crate::error::{Failure, Kind};
use crate::grpc_address::{self, GrpcAddress};
use crate::output::print_note;

/// Where systems keep their trusted CAs. Envoy does not look for them.
const SYSTEM_CAS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The TLS settings for the agent's gRPC port.
pub(crate) struct AgentTls {
    options: TlsOptions,
    /// Whether CAs were given for the gRPC port itself, which rules out a connection without TLS.
    is_required: bool,
}

impl AgentTls {
    /// Completes the flags from the environment. CAs for gRPC replace those for HTTP.
    pub(crate) fn new(
        http: TlsOptions,
        grpc_file: Option<PathBuf>,
        grpc_path: Option<PathBuf>,
    ) -> AgentTls {
        let variable = |name: &str| std::env::var(variable_in_use(name)?).ok();
        let path = |flag: Option<PathBuf>, name| flag.or_else(|| variable(name).map(PathBuf::from));
        let grpc = (
            path(grpc_file, "GRPC_CACERT"),
            path(grpc_path, "GRPC_CAPATH"),
        );
        let is_required = grpc != (None, None);
        let (ca_file, ca_path) = if is_required {
            grpc
        } else {
            (path(http.ca_file, "CACERT"), path(http.ca_path, "CAPATH"))
        };

        let options = TlsOptions {
            ca_file,
            ca_path,
            client_cert: path(http.client_cert, "CLIENT_CERT"),
            client_key: path(http.client_key, "CLIENT_KEY"),
            server_name: http
                .server_name
                .filter(|name| !name.is_empty())
                .or_else(|| variable("TLS_SERVER_NAME")),
            verify: is_required
                || variable("HTTP_SSL_VERIFY").and_then(|text| parse_bool(&text)) != Some(false),
        };
        AgentTls {
            options,
            is_required,
        }
    }

    /// The settings of gRPC's TLS credentials (gRFC A65).
    pub(crate) fn for_grpc(&self) -> Value {
        let TlsOptions {
            ca_file,
            client_cert,
            client_key,
            ..
        } = &self.options;
        let files = [
            ("ca_certificate_file", ca_file),
            ("certificate_file", client_cert),
            ("private_key_file", client_key),
        ];
        files
            .into_iter()
            .filter_map(|(name, file)| Some((name, file.as_ref()?.to_string_lossy())))
            .collect()
    }

    /// Finds the address of the agent's gRPC port, and decides whether Envoy uses TLS for it. If
    /// any TLS setting is given, TLS is used unless the address says otherwise, or the agent is on
    /// this host and reports that the port has none.
    pub(crate) async fn address(
        &self,
        api: &Api,
        given: Option<&str>,
    ) -> Result<GrpcAddress, Failure> {
        let wants_tls = self.is_wanted(api);
        let found = grpc_address::find(api, given).await?;
        if found.tls || !wants_tls {
            return Ok(found);
        }

        // TLS is wanted, and the address does not promise it. Without a scheme, the ports that the
        // agent reports decide.
        let given = grpc_address::configured(given);
        let has_scheme = given.as_ref().is_some_and(|text| text.contains("://"));
        if !has_scheme {
            // The token may lack the permission to read the ports. The port that was found is then
            // taken to have TLS.
            let ports = grpc_address::ports(api).await.unwrap_or_default();
            if let Some(port) = ports.tls.filter(|_| given.is_none()) {
                return Ok(GrpcAddress {
                    port,
                    tls: true,
                    ..found
                });
            }
            if ports.plain != Some(found.port) {
                return Ok(GrpcAddress { tls: true, ..found });
            }
        }

        // The port has no TLS. That is accepted only if the user chose it by the scheme, or if the
        // token does not leave this host, and never with a CA for gRPC.
        let is_local = found.host == "localhost"
            || found.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let text = format!(
            "TLS is configured, but the gRPC port {} has no TLS",
            found.authority()
        );
        if self.is_required || !(has_scheme || is_local) {
            return Err(Failure::usage(text).hint(
                "use the agent's ports.grpc_tls, or -grpc-addr http://… without a CA for gRPC",
            ));
        }
        print_note(format!("{text}: Envoy does not verify the agent"));
        Ok(found)
    }

    /// Whether any setting, or the scheme of the HTTP address, speaks of TLS.
    fn is_wanted(&self, api: &Api) -> bool {
        let options = &self.options;
        let files = [
            &options.ca_file,
            &options.ca_path,
            &options.client_cert,
            &options.client_key,
        ];
        files.iter().any(|file| file.is_some()) || options.server_name.is_some() || api.uses_https()
    }

    /// Builds Envoy's TLS transport socket for its connection to the agent at `host`.
    pub(crate) fn socket(&self, host: &str) -> Result<Value, Failure> {
        // Older versions of Envoy offer at most TLS 1.2 by default.
        let mut common = json!({
            "alpn_protocols": ["h2"],
            "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        });

        let name = self.options.server_name.as_deref().unwrap_or(host);
        // SNI must not be an IP address (RFC 6066, section 3).
        let (san_type, san, sni) = match name.parse::<IpAddr>() {
            Ok(address) => ("IP_ADDRESS", address.to_string(), ""),
            Err(_) => ("DNS", name.to_owned(), name),
        };
        if self.options.verify {
            common["validation_context"] = json!({
                "trusted_ca": self.trusted()?,
                "match_typed_subject_alt_names": [
                    {"san_type": san_type, "matcher": {"exact": san}},
                ],
            });
        } else {
            print_note("HTTP_SSL_VERIFY is false: Envoy does not verify the agent");
        }

        match (&self.options.client_cert, &self.options.client_key) {
            (None, None) => {}
            (Some(certificate), Some(key)) => {
                common["tls_certificates"] =
                    json!([{"certificate_chain": file(certificate)?, "private_key": file(key)?}]);
            }
            _ => {
                return Err(Failure::usage(
                    "-client-cert and -client-key must be set together",
                ));
            }
        }

        Ok(json!({
            "name": "envoy.transport_sockets.tls",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
                "common_tls_context": common,
                "sni": sni,
            },
        }))
    }

    /// The trusted CAs as a data source. Envoy reads only one file, so those of a directory are
    /// copied.
    fn trusted(&self) -> Result<Value, Failure> {
        let Some(directory) = &self.options.ca_path else {
            return file(&self.single_ca_file()?);
        };

        let listed = std::fs::read_dir(directory)
            .and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = listed.map_err(|error| unreadable(directory, &error))?;
        paths.retain(|path| path.is_file());
        paths.sort();

        // Only the certificates are copied: the directory may hold other files, such as keys.
        let mut trusted = String::new();
        for path in self.options.ca_file.iter().chain(&paths) {
            let bytes = std::fs::read(path).map_err(|error| unreadable(path, &error))?;
            trusted
                .extend(certificates(&String::from_utf8_lossy(&bytes)).flat_map(|one| [one, "\n"]));
        }

        if trusted.is_empty() {
            return Err(Failure::usage(format!(
                "{} holds no certificate in PEM",
                directory.display()
            )));
        }
        Ok(json!({"inline_string": trusted}))
    }

    /// The configured file of CAs, or else that of the system.
    fn single_ca_file(&self) -> Result<PathBuf, Failure> {
        self.options
            .ca_file
            .clone()
            .or_else(|| std::env::var_os("SSL_CERT_FILE").map(PathBuf::from))
            .or_else(|| {
                SYSTEM_CAS
                    .iter()
                    .map(PathBuf::from)
                    .find(|path| path.is_file())
            })
            .ok_or_else(|| Failure::usage("no CA to verify the agent; set -grpc-ca-file"))
    }
}

/// The certificates in a PEM text, without any private key beside them.
fn certificates(text: &str) -> impl Iterator<Item = &str> {
    const END: &str = "-----END CERTIFICATE-----";
    let blocks = text
        .split_inclusive(END)
        .filter(|block| block.ends_with(END));
    blocks.filter_map(|block| block.get(block.rfind("-----BEGIN CERTIFICATE-----")?..))
}

/// A file as a data source. It need not exist here: a printed bootstrap file may be used in another
/// container.
fn file(path: &Path) -> Result<Value, Failure> {
    let absolute = std::path::absolute(path).map_err(|error| unreadable(path, &error))?;
    Ok(json!({"filename": absolute.to_string_lossy()}))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::caused_by(Kind::Failed, format!("reading {}", path.display()), error)
}
