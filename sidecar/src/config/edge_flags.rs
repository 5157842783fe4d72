//! The flags that only the command `edge` has.

use clap::Args;

use super::edge::EdgeLayer;

/// The ports and routes of an edge.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Edge")]
pub struct EdgeFlags {
    #[command(flatten)]
    pub(super) layer: EdgeLayer,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::config::{Config, Flags};
    use crate::error::Error;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: Flags,
        #[command(flatten)]
        edge: EdgeFlags,
    }

    fn load(line: &str) -> Result<Config, Error> {
        let command = Command::parse_from(["edge"].into_iter().chain(line.split_whitespace()));
        Config::load(command.flags.with_edge(command.edge))
    }

    #[test]
    fn the_ports_of_browsers_are_the_default() {
        for (line, listen, listen_http) in [
            ("--route a=web", Some(80), None),
            ("--route a=web --cert-dir /c", Some(443), Some(80)),
            (
                "--route a=web --cert-dir /c --listen-http off",
                Some(443),
                None,
            ),
            (
                "--route a=web --cert-dir /c --listen :8443",
                Some(8443),
                None,
            ),
            ("--route :5432=db", None, None),
            ("--cert-dir /c", None, None),
            ("--route a=web --acme a@b", Some(443), Some(80)),
            (
                "--route a=web --acme a@b --listen :8443",
                Some(8443),
                Some(80),
            ),
            ("--acme a@b", None, Some(80)),
        ] {
            let config = load(line).unwrap();
            assert_eq!(config.name(), Some("edge"));

            let edge = config.edge.unwrap();
            let ports = [edge.listen, edge.listen_http].map(|it| Some(it?.port()));
            assert_eq!(ports, [listen, listen_http], "{line}");
            assert!(edge.listen.is_none_or(|it| it.ip().is_unspecified()));
        }
    }

    #[test]
    fn contradicting_flags_are_refused_by_name() {
        for (line, named) in [
            ("--listen :443", "there is none"),
            ("--route a=web --listen unix:/run/a", "unix:/run/a"),
            ("--route a=web --listen-http :80", "cert_dir"),
            ("--route :1=db --cert-dir /c", "TCP route"),
            ("--route :1=db --acme a@b", "TCP route"),
            ("--route a=web --acme example.com", "email address"),
            ("--route a=web --acme a@b --listen-http off", "listen_http"),
            ("--acme a@b --acme-directory http://ca/", "https://"),
            ("--acme-ca-file /c", "need acme"),
            ("--route a=web --bind 127.0.0.1", "bind"),
            ("--route a=web --redirect a=b", "given twice"),
            ("--route :1=db --redirect a=b", "HTTP route"),
            ("--route a=web,strip", "strip needs a path"),
            ("--route a=web,protocol=tcp", ":PORT"),
            ("--route :1=web,protocol=http", "protocol tcp"),
            ("--route a/b=web --route A/b/=api", "given twice"),
            ("--route a=web --route :80=db", "both listen"),
            ("--route a=web,filter=(", "filter"),
            ("--route a=web --client-requests-max 0", "at least 1"),
        ] {
            let error = load(line).unwrap_err();
            assert!(error.to_string().contains(named), "{line}: {error}");
        }
    }
}
