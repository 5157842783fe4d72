//! What a fault, an event or a version does to the calls.

/// Something that happens at some of the routes and instances of a service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effect {
    pub(super) service: usize,
    /// None stands for all.
    pub(super) route: Option<usize>,
    pub(super) instances: Instances,
    pub(super) change: Change,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Instances {
    All,
    First,
    Old,
    New,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// This share of the calls gets the status at once.
    Status(u16, f64),
    /// Calls take this many times as long, and these milliseconds more.
    Slower(f64, f64),
    /// This share of the calls takes these milliseconds more.
    Stalls(f64, f64),
    RefusesConnections,
    /// Its host does not respond, so that connections time out.
    IsLost,
    /// It redirects a page to itself with this status.
    Loops(u16),
    /// The response has status 200, but its caller fails on it.
    WrongBody,
    /// It calls this route too, so many times, and ignores the responses.
    AlsoCalls(usize, usize),
    /// It serves this share of the calls at once, without any call of its own.
    Caches(f64),
    /// A miss takes ten times as long, and the instances cache this many keys together.
    ColdCache(f64),
    /// The route has another name, and each visitor asks for that of its version.
    Renamed,
}

/// Calls that begin outside the services.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) caller: Outsider,
    pub(super) route: usize,
    /// Calls a second.
    pub(super) rate: f64,
    pub(super) manner: Manner,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Outsider {
    Edge,
    Batch,
    /// Its processes come and go.
    Job,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Manner {
    Ordinary,
    /// It asks the route for what is not there, and gets this status.
    Gets(u16),
    /// It tries ever new paths of the route's service.
    Scans,
    /// It cancels four of five calls, each after up to these milliseconds.
    Cancels(f64),
    Denied,
}

impl Effect {
    pub(super) fn new(service: usize, change: Change) -> Self {
        Self {
            service,
            route: None,
            instances: Instances::All,
            change,
        }
    }

    pub(super) fn on(self, route: usize) -> Self {
        Self {
            route: Some(route),
            ..self
        }
    }

    pub(super) fn at(self, instances: Instances) -> Self {
        Self { instances, ..self }
    }
}

impl Source {
    pub(super) fn new(caller: Outsider, route: usize, rate: f64, manner: Manner) -> Self {
        Self {
            caller,
            route,
            rate,
            manner,
        }
    }
}
