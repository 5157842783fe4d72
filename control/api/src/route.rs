//! How handlers declare their routes: path, methods, parameters and bodies.

use std::pin::Pin;

use crate::question::StreamedQuery;
use crate::reply::{Failure, Response};
use crate::request::Call;
use crate::route_schema::{Body, Parameter};

/// The response of a handler.
pub(crate) type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Result<Response, Failure>> + Send + 'a>>;

/// A handler.
type Handler = for<'a> fn(&'a mut Call<'_>) -> ResponseFuture<'a>;

/// Builds the query of a request about one service, for the rows of a datacenter.
pub(crate) type CopyQuery = fn(&Call<'_>, &str) -> Result<StreamedQuery, Failure>;

/// A path and its operations.
pub(crate) struct Route {
    pub(crate) path: &'static str,
    pub(crate) operations: &'static [Operation],
}

/// An HTTP method with a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Put,
    Post,
    Delete,
}

impl Verb {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Verb::Get => "GET",
            Verb::Put => "PUT",
            Verb::Post => "POST",
            Verb::Delete => "DELETE",
        }
    }
}

/// Where an operation runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// At the asked node, whatever `?dc=` says. Other datacenters cannot call it.
    Local,
    /// In the datacenter that the request names.
    Named,
    /// In the primary of the datacenter that the request names.
    Primary,
}

/// One method of a path: its handler and its description.
#[derive(Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) verb: Verb,
    /// A short description for the OpenAPI document.
    pub(crate) about: &'static str,
    pub(crate) run: Handler,
    /// The name of the path's argument.
    pub(crate) argument: &'static str,
    pub(crate) parameters: &'static [&'static [Parameter]],
    pub(crate) body: Body,
    pub(crate) answer: Body,
    /// Error statuses whose body has the same schema as a successful response.
    pub(crate) also: &'static [&'static str],
    /// Whether Consul does not have this operation.
    pub(crate) is_extension: bool,
    pub(crate) place: Place,
    /// Present if a copy can serve the read for another datacenter.
    pub(crate) for_copy: Option<CopyQuery>,
}

impl Operation {
    const fn new(verb: Verb, about: &'static str, run: Handler) -> Operation {
        let (argument, parameters) = ("name", &[] as &[&[Parameter]]);
        // A write has a body unless it declares that it has none.
        let body = if matches!(verb, Verb::Put | Verb::Post) { Body::Unstated } else { Body::Empty };
        let (answer, also) = (Body::Unstated, &[] as &[&str]);
        Operation {
            verb,
            about,
            run,
            argument,
            parameters,
            body,
            answer,
            also,
            is_extension: false,
            place: Place::Named,
            for_copy: None,
        }
    }

    /// Names the path's argument.
    pub(crate) const fn of(self, argument: &'static str) -> Operation {
        Operation { argument, ..self }
    }

    /// Declares the query parameters.
    pub(crate) const fn with(self, parameters: &'static [&'static [Parameter]]) -> Operation {
        Operation { parameters, ..self }
    }

    /// Declares the request body.
    pub(crate) const fn accepts(self, body: Body) -> Operation {
        Operation { body, ..self }
    }

    /// Declares the response body.
    pub(crate) const fn returns(self, answer: Body) -> Operation {
        Operation { answer, ..self }
    }

    /// Declares error statuses whose body has the same schema as a successful response.
    pub(crate) const fn also(self, also: &'static [&'static str]) -> Operation {
        Operation { also, ..self }
    }

    /// Marks an operation that ignores `?dc=`.
    pub(crate) const fn local(self) -> Operation {
        Operation { place: Place::Local, ..self }
    }

    /// Marks a write of global entries.
    pub(crate) const fn at_primary(self) -> Operation {
        Operation { place: Place::Primary, ..self }
    }

    /// Marks a read of one service that a copy can serve.
    pub(crate) const fn copied(self, query: CopyQuery) -> Operation {
        Operation { for_copy: Some(query), ..self }
    }

    /// Marks an operation that Consul does not have.
    pub(crate) const fn extension(self) -> Operation {
        Operation { is_extension: true, ..self }
    }
}

/// A GET operation.
pub(crate) const fn get(about: &'static str, run: Handler) -> Operation {
    Operation::new(Verb::Get, about, run)
}

/// A PUT operation.
pub(crate) const fn put(about: &'static str, run: Handler) -> Operation {
    Operation::new(Verb::Put, about, run)
}

/// A POST operation.
pub(crate) const fn post(about: &'static str, run: Handler) -> Operation {
    Operation::new(Verb::Post, about, run)
}

/// A DELETE operation.
pub(crate) const fn delete(about: &'static str, run: Handler) -> Operation {
    Operation::new(Verb::Delete, about, run)
}

/// The response of a handler that does not wait.
pub(crate) fn ready<'a>(answer: Result<Response, Failure>) -> ResponseFuture<'a> {
    Box::pin(std::future::ready(answer))
}
