//! The arguments and exit codes of `resolve`.

use callboard::call::route::CallView;
use callboard_common::grpc_rules::ignored_by_grpc;
use callboard_diagnosis::explain::{Caller, explain};
use callboard_proto::api::discovery_chain::ChainAnswer;
use clap::Args;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};

use super::facts::{self, Gathered};
use super::screen::screen;
use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::flags::ShapeFlag;
use crate::output::{print_note, write};

/// Show which instances a client would call, and why
///
/// Follows the rules of the registry (router, splitter, resolver with subsets, redirect and
/// failover) as the clients do, for one call, and divides the calls by zone and weight. The calls
/// themselves are not made. What a client learns from its own calls, such as latency and ejected
/// instances, is not known here.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes:
  0  there is an instance to call
  3  there is no such service
  4  the token may see none of its instances
  8  no instance can be called

Examples:
  callboard resolve web
  callboard resolve web -explain
  callboard resolve primary.db.service.consul
  callboard resolve web -explain -client grpc
  callboard resolve web -explain -path /api/users -header 'x-canary: 1'
  callboard resolve web -zone eu-1a -o json | jq -r '.Instances[] | select(.Share > 0) | .Address'")]
pub(crate) struct Resolve {
    /// Show the rules that apply, and why the other instances are not called
    #[arg(long)]
    explain: bool,
    /// Path of the call, with its query
    #[arg(long, default_value = "/")]
    path: String,
    /// Method of the call
    #[arg(long, default_value = "GET")]
    method: String,
    /// Header of the call, for example 'x-user: 7'; may be repeated
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// Zone of the client
    #[arg(long)]
    zone: Option<String>,
    /// Kind of client: the SDK and the sidecar follow all rules, gRPC's own balancer some of them
    #[arg(long = "client", value_name = "KIND", default_value = "sdk")]
    kind: ClientKind,
    /// Hash key of the call, for policies that choose by key
    #[arg(long)]
    key: Option<String>,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
    /// Name that the client calls: a service, or a name of the DNS
    service: String,
}

/// A kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ClientKind {
    Sdk,
    Grpc,
}

/// The rules that gRPC's own balancer ignores.
async fn ignored(api: &Api, service: &str) -> Result<Vec<String>, Failure> {
    let target = Target::of("/v1/discovery-chain/", service);
    let answer: ChainAnswer = api.json("Error compiling the rules", target).await?;
    Ok(ignored_by_grpc(&answer.chain))
}

/// Prints the instances that a call would go to, with their shares. The exit code tells whether
/// there is any.
pub(crate) async fn run(resolve: Resolve) -> CommandResult {
    if !resolve.path.starts_with('/') {
        let text = format!("-path {:?} is invalid; it begins with /", resolve.path);
        return Err(Failure::usage(text));
    }
    let uri = resolve.path.parse::<Uri>();
    let uri = uri.map_err(|error| invalid("-path", &resolve.path, &error))?;
    let method = Method::from_bytes(resolve.method.as_bytes());
    let method = method.map_err(|error| invalid("-method", &resolve.method, &error))?;
    let headers = headers(&resolve.header)?;
    let call = CallView {
        method: &method,
        uri: &uri,
        headers: &headers,
        source: None,
    };

    let Gathered {
        called,
        facts,
        hidden,
    } = facts::gather(&resolve.client.api()?, &resolve.service).await?;

    // If the token sees no instance, "none can be called" would be a false diagnosis.
    let hidden_instances = hidden.instances.map(|(service, permission)| {
        format!("access control hides instances of {service}: the token lacks {permission}")
    });
    if let Some(text) = &hidden_instances
        && facts.instances.values().all(Vec::is_empty)
    {
        return Err(Failure::new(Kind::Denied, text.clone())
            .hint("add the permission to a policy of the token"));
    }

    let caller = Caller {
        call,
        zone: resolve.zone.as_deref(),
        key: resolve.key.as_deref(),
    };
    let mut explanation = explain(facts, &called, &caller)?;
    if resolve.kind == ClientKind::Grpc && called.query().is_none() {
        let ignored = ignored(&resolve.client.api()?, &called.service).await?;
        explanation.steps.extend(
            ignored
                .into_iter()
                .map(|rule| format!("gRPC clients ignore {rule}")),
        );
    }

    if resolve.shape.is_data() {
        resolve.shape.print(&explanation)?;
    } else {
        let terminal = resolve.shape.terminal();
        write(screen(&resolve.service, &explanation, resolve.explain, &terminal).as_bytes())?;
    }
    if let Some(text) = hidden_instances {
        print_note(format!("The result is incomplete, because {text}"));
    } else if hidden.rules {
        print_note("The result is incomplete: the token may not read all rules");
    }

    let can_call = explanation
        .instances
        .iter()
        .any(|instance| instance.share > 0.0);
    Ok(if can_call { 0 } else { PROBLEMS_FOUND })
}

fn invalid(flag: &str, text: &str, error: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("{flag} {text:?} is invalid: {error}"))
}

fn headers(lines: &[String]) -> Result<HeaderMap, Failure> {
    let mut headers = HeaderMap::new();
    for line in lines {
        let wrong = || {
            Failure::usage(format!(
                "-header {line:?} is invalid; accepted: NAME: VALUE"
            ))
        };
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        let name =
            HeaderName::from_bytes(name.trim().as_bytes()).map_err(|_invalid_name| wrong())?;
        headers.append(
            name,
            HeaderValue::from_bytes(value.trim().as_bytes()).map_err(|_invalid_value| wrong())?,
        );
    }
    Ok(headers)
}
