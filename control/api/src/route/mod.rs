//! How a route is declared: what it needs, where it runs, and what it takes and returns.

pub(crate) mod schema;

use std::pin::Pin;

use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::ReadOptions;

use crate::query::Query;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};
use crate::route::schema::{Body, Parameter};

/// The response of a handler.
pub(crate) type ResponseFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Response, Failure>> + Send + 'a>>;

type Run = for<'a> fn(&'a mut Call<'_>) -> ResponseFuture<'a>;

/// Builds the query of a request.
pub(crate) type BuildQuery = fn(&Call<'_>, ReadOptions) -> Result<Query, Failure>;

/// What responds to a request.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Run(Run),
    Query(BuildQuery),
}

/// The permission that `serve::run` checks before the handler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    /// None, or those on the objects in the path and the response, which the handler checks.
    OnObjects,
    /// One on a resource without names.
    Global(Resource, Level),
    /// One on the asked agent.
    Agent(Level),
    /// The right to write objects of these kinds that the body names.
    Writing(&'static [Resource]),
}

/// The datacenter in which a route runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// That of the asked node, whatever `?dc=` says. Other datacenters cannot call it.
    Local,
    /// The one that the request names.
    Named,
    /// The primary of the one that the request names.
    Primary,
}

/// The nodes of a datacenter that can run a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Host {
    /// Any node.
    Any,
    /// Any node; one with the registry if `?node=` names another.
    Agent,
    /// Any node; a server for `?wan`.
    Member,
    /// A node with the registry. The default of reads.
    Reader,
    /// A server, or a read replica while access control is off. The default of writes.
    Writer,
    /// A server.
    Server,
    /// The leader, which has the data in memory.
    Leader,
}

/// What becomes of a request during a move from Consul, while Consul leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bridged {
    /// Callboard responds.
    No,
    /// Consul responds.
    Forwarded,
    /// Consul creates the session, on the mirror of the caller's node.
    NewSession,
    /// Consul makes the write, and the response waits until the bridge has copied it.
    Copied,
    /// Consul makes the write if the node in the body is one of its own, whichever side leads.
    ByNode,
    /// Consul has no such write.
    Refused,
}

/// A property that few routes have. A route stores each as one bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Consul does not have the route.
    Extension,
    /// It exists only with access control.
    AccessControl,
    /// A write that names other rows, which this node must know first.
    Referring,
    /// It responds without a leader.
    Leaderless,
    /// The rate limits do not count it.
    Unlimited,
    /// A read of one service that the copy of another datacenter can serve.
    Copied,
    /// Its bodies are archives of any size.
    Archive,
    /// A blocking read without a change stream.
    NoStream,
    /// Its rows have addresses in the named datacenter.
    Addresses,
    /// Its rows have addresses in any datacenter.
    FailsOver,
    /// Its response depends on the default policy.
    FollowsPolicy,
    /// Applications send it every few seconds, so the audit log can leave it out.
    Routine,
    /// Applications send it to announce themselves, or to create an object of their own.
    Registers,
    /// Its argument is an accessor id, for which users mistake the secret.
    Accessor,
    /// Its body is a transaction.
    Transaction,
}

/// One method of a path.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// The path. A name in braces at its end stands for the rest of a request's path.
    pub(crate) template: &'static str,
    /// A short description for the OpenAPI document.
    pub(crate) about: &'static str,
    pub(crate) handler: Handler,
    pub(crate) parameters: &'static [&'static [Parameter]],
    pub(crate) body: Body,
    pub(crate) answer: Body,
    /// Error statuses whose body has the same schema as a successful response.
    pub(crate) also: &'static [&'static str],
    pub(crate) right: Right,
    pub(crate) place: Place,
    pub(crate) host: Host,
    pub(crate) bridged: Bridged,
    /// The response while the leader cannot be reached.
    pub(crate) fallback: Option<fn(&Call<'_>) -> Response>,
    /// One bit for each [`Mark`].
    marks: u16,
}

impl Route {
    const fn new(
        method: &'static str,
        template: &'static str,
        about: &'static str,
        handler: Handler,
    ) -> Route {
        Route {
            method,
            template,
            about,
            handler,
            parameters: &[],
            body: Body::Empty,
            answer: Body::Empty,
            also: &[],
            right: Right::OnObjects,
            place: Place::Named,
            host: Host::Reader,
            bridged: Bridged::No,
            fallback: None,
            marks: 0,
        }
    }

    /// The path without its argument.
    pub(crate) fn path(&self) -> &'static str {
        self.template.split('{').next().unwrap_or_default()
    }

    pub(crate) fn writes(&self) -> bool {
        self.method != "GET"
    }

    pub(crate) fn is(&self, mark: Mark) -> bool {
        self.marks & (1 << mark as u16) != 0
    }

    /// Whether a request with an unknown field or parameter is served. An application must stay
    /// registered also if its client library is newer than this node.
    pub(crate) fn tolerates_unknown(&self) -> bool {
        !self.writes() || self.is(Mark::Routine) || self.is(Mark::Registers)
    }

    /// Whether a blocking read is also offered as a change stream.
    pub(crate) fn streams(&self) -> bool {
        !self.is(Mark::NoStream) && !self.is(Mark::AccessControl)
    }

    pub(crate) const fn marked(self, mark: Mark) -> Route {
        Route {
            marks: self.marks | (1 << mark as u16),
            ..self
        }
    }

    /// Declares the query parameters.
    pub(crate) const fn with(self, parameters: &'static [&'static [Parameter]]) -> Route {
        Route { parameters, ..self }
    }

    /// Declares the request body.
    pub(crate) const fn accepts(self, body: Body) -> Route {
        Route { body, ..self }
    }

    /// Declares the response body.
    pub(crate) const fn returns(self, answer: Body) -> Route {
        Route { answer, ..self }
    }

    /// Declares error statuses whose body has the same schema as a successful response.
    pub(crate) const fn also(self, also: &'static [&'static str]) -> Route {
        Route { also, ..self }
    }

    pub(crate) const fn needs(self, right: Right) -> Route {
        Route { right, ..self }
    }

    pub(crate) const fn on(self, host: Host) -> Route {
        Route { host, ..self }
    }

    pub(crate) const fn bridged(self, bridged: Bridged) -> Route {
        Route { bridged, ..self }
    }

    pub(crate) const fn or_else(self, fallback: fn(&Call<'_>) -> Response) -> Route {
        Route {
            fallback: Some(fallback),
            ..self
        }
    }

    pub(crate) const fn local(self) -> Route {
        Route {
            place: Place::Local,
            ..self
        }
    }

    pub(crate) const fn at_primary(self) -> Route {
        Route {
            place: Place::Primary,
            ..self
        }
    }

    /// Marks a route about the asked agent and what is registered with it.
    pub(crate) const fn of_agent(self) -> Route {
        self.local().on(Host::Agent).marked(Mark::Unlimited)
    }

    /// Marks a route that tells how the asked node is, and that must respond in an outage.
    pub(crate) const fn of_status(self) -> Route {
        self.on(Host::Any)
            .marked(Mark::Unlimited)
            .marked(Mark::Leaderless)
    }

    /// Marks a write of tokens, policies and the like.
    pub(crate) const fn manages_access(self) -> Route {
        self.marked(Mark::AccessControl)
            .marked(Mark::Referring)
            .needs(Right::Global(Resource::Acl, Level::Write))
            .bridged(Bridged::Copied)
    }
}

/// A GET route that reads the registry, and can block.
pub(crate) const fn query(path: &'static str, about: &'static str, build: BuildQuery) -> Route {
    Route::new("GET", path, about, Handler::Query(build)).returns(Body::Unstated)
}

pub(crate) const fn get(path: &'static str, about: &'static str, run: Run) -> Route {
    Route::new("GET", path, about, Handler::Run(run)).returns(Body::Unstated)
}

pub(crate) const fn put(path: &'static str, about: &'static str, run: Run) -> Route {
    Route::new("PUT", path, about, Handler::Run(run)).on(Host::Writer)
}

pub(crate) const fn post(path: &'static str, about: &'static str, run: Run) -> Route {
    Route::new("POST", path, about, Handler::Run(run)).on(Host::Writer)
}

pub(crate) const fn delete(path: &'static str, about: &'static str, run: Run) -> Route {
    Route::new("DELETE", path, about, Handler::Run(run)).on(Host::Writer)
}

/// The response of a handler that does not wait.
pub(crate) fn ready<'a>(answer: Result<Response, Failure>) -> ResponseFuture<'a> {
    Box::pin(std::future::ready(answer))
}
