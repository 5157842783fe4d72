//! The time limits, as a file or the flags give them.

use std::time::Duration;

use super::settings::Timeouts;
use super::table::table;
use super::value::Time;

table! {
    /// Time limits. None limits a whole exchange, because streams may be endless.
    #[derive(clap::Args)]
    pub(crate) struct TimeoutsLayer {
        /// Time to establish a connection to an instance. Default: `2s`.
        #[arg(
            id = "connect_timeout", long = "connect-timeout", value_name = "TIME",
            env = "CALLBOARD_SIDECAR_CONNECT_TIMEOUT", help_heading = "Timeouts",
            help = "Time to establish a connection to an instance [default: 2s]"
        )]
        pub(crate) connect: Option<Time>,

        /// Time for a client to send the head of a request. Default: `30s`.
        #[arg(skip)]
        pub(crate) request_header: Option<Time>,

        /// Time for an instance to start its response; it begins again while the request body
        /// moves. Default: `1m`.
        #[arg(
            id = "response_timeout", long = "response-timeout", value_name = "TIME",
            env = "CALLBOARD_SIDECAR_RESPONSE_TIMEOUT", help_heading = "Timeouts",
            help = "Time for an instance to start its response [default: 1m]"
        )]
        pub(crate) response_header: Option<Time>,

        /// Time for one attempt, after which a repeatable request is also sent to another instance.
        /// Default: no limit.
        #[arg(
            id = "try_timeout", long = "try-timeout", value_name = "TIME",
            env = "CALLBOARD_SIDECAR_TRY_TIMEOUT", help_heading = "Timeouts",
            help = "Time for one attempt; a repeatable request is then also sent to another \
                instance [default: no limit]"
        )]
        pub(crate) per_try: Option<Time>,

        /// Time after which an idle HTTP client connection is closed, or an idle tunnel that one
        /// side has closed. Default: `10m`.
        #[arg(
            id = "idle_timeout", long = "idle-timeout", value_name = "TIME",
            env = "CALLBOARD_SIDECAR_IDLE_TIMEOUT", help_heading = "Timeouts",
            help = "Time after which an idle client connection is closed [default: 10m for \
                HTTP, no limit for TCP]"
        )]
        pub(crate) idle: Option<Time>,

        /// Time that a body may stand still: a response that the instance stops sending, or the
        /// client stops reading. Default: the value of `idle`.
        #[arg(skip)]
        pub(crate) stream_idle: Option<Time>,

        /// Time that a gRPC response may stand still; `0s` is no limit. Default: `stream_idle` or
        /// `idle` if one is set, otherwise no limit.
        #[arg(skip)]
        pub(crate) grpc_idle: Option<Time>,

        /// Time without a byte after which a TCP connection or tunnel is closed; `0s` is no limit.
        /// Default: `idle` if that is set, otherwise no limit.
        #[arg(skip)]
        pub(crate) tunnel_idle: Option<Time>,

        /// Time without a byte after which both sides of a TCP connection or tunnel get keepalive
        /// probes: `1s` to `9h`, or `0s` for none. Default: `1m`.
        #[arg(skip)]
        pub(crate) keepalive: Option<Time>,

        /// Time after which TCP connections and tunnels to an instance that left their upstream or
        /// went into maintenance are closed. Default: `30s`.
        #[arg(skip)]
        pub(crate) removed_grace: Option<Time>,

        /// Time that the first request to a service waits for its instances. Default: `3s`.
        #[arg(skip)]
        pub(crate) discover: Option<Time>,

        /// During shutdown: time between reporting critical and closing the inbound port. Default:
        /// `2s`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_SETTLE", help_heading = "Timeouts",
            help = "During shutdown: time between reporting critical and closing the \
                listeners [default: 2s]"
        )]
        pub(crate) settle: Option<Time>,

        /// During shutdown: time for requests in flight to finish and, with `run`, for the
        /// application to exit. Default: `30s`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_DRAIN", help_heading = "Timeouts",
            help = "During shutdown: maximum wait for requests in flight [default: 30s]"
        )]
        pub(crate) drain: Option<Time>,

        /// After SIGUSR2: time for which the old process serves its connections. It ends at most
        /// `drain` later. Default: `15m`.
        #[arg(
            long, value_name = "TIME", env = "CALLBOARD_SIDECAR_HANDOVER",
            help_heading = "Timeouts",
            help = "After SIGUSR2: time for which the old process serves its connections \
                before it drains [default: 15m]"
        )]
        pub(crate) handover: Option<Time>,
    }
}

fn duration_or(time: Option<Time>, default: Duration) -> Duration {
    time.map_or(default, Time::duration)
}

impl TimeoutsLayer {
    pub(super) fn finish(self) -> Timeouts {
        // A specific idle time that is not set follows the more general one, if that is set.
        let stream_idle = self.stream_idle.or(self.idle);
        let grpc_idle = self.grpc_idle.or(stream_idle);
        let tunnel_idle = self.tunnel_idle.or(self.idle);

        let defaults = Timeouts::default();
        Timeouts {
            connect: duration_or(self.connect, defaults.connect),
            request_header: duration_or(self.request_header, defaults.request_header),
            response_header: duration_or(self.response_header, defaults.response_header),
            per_try: self.per_try.map(Time::duration).or(defaults.per_try),
            idle: duration_or(self.idle, defaults.idle),
            stream_idle: duration_or(stream_idle, defaults.stream_idle),
            grpc_idle: duration_or(grpc_idle, defaults.grpc_idle),
            tunnel_idle: duration_or(tunnel_idle, defaults.tunnel_idle),
            keepalive: duration_or(self.keepalive, defaults.keepalive),
            removed_grace: duration_or(self.removed_grace, defaults.removed_grace),
            handover: duration_or(self.handover, defaults.handover),
            discover: duration_or(self.discover, defaults.discover),
            settle: duration_or(self.settle, defaults.settle),
            drain: duration_or(self.drain, defaults.drain),
        }
    }
}
