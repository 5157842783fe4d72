//! Where other proxies do not forward as the table says, and what the clause says about it. The
//! page `forwarding.md` is made from this.

/// What a proxy does in a case.
pub(crate) struct Difference {
    pub(crate) proxies: &'static [&'static str],
    /// The names of the cases.
    pub(crate) cases: &'static [&'static str],
    pub(crate) does: &'static str,
    /// What the clause says about that.
    pub(crate) clause: &'static str,
}

impl Difference {
    /// Whether it is what a proxy does in a case.
    pub(crate) fn is_of(&self, proxy: &str, case: &str) -> bool {
        self.proxies.contains(&proxy) && self.cases.contains(&case)
    }
}

/// All differences, in the order of the cases.
pub(crate) const DIFFERENCES: &[Difference] = &[
    Difference {
        proxies: &["haproxy"],
        cases: &["an absolute target becomes a path, and its authority the host"],
        does: "refuses the request with 400, because the Host header names another host than the \
               target",
        clause: "RFC 9112 3.2 forbids clients to send that, but by 3.2.2 a proxy replaces the \
                 header",
    },
    Difference {
        proxies: &["nginx"],
        cases: &["an absolute target becomes a path, and its authority the host"],
        does: "sends the Host header of the client; with `$host` it sends the host of the target \
               without its port",
        clause: "RFC 9112 3.2.2: a proxy must replace the header by the host of the target",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &[
            "a request without a host is refused",
            "a host that is none is refused",
        ],
        does: "leaves the refusal to the instance",
        clause: "RFC 9112 3.2: a server must respond with 400",
    },
    Difference {
        proxies: &["envoy"],
        cases: &["two hosts are refused"],
        does: "joins the two values to one host with a comma",
        clause: "RFC 9112 3.2: a server must respond with 400",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &["HTTP/1.0 needs no host, and gets no chunks"],
        does: "calls the instance with HTTP/1.0 as well, and passes on chunks if it responds with \
               them",
        clause: "RFC 9112 6.1: an HTTP/1.0 client must not get a transfer coding",
    },
    Difference {
        proxies: &["nginx"],
        cases: &["HTTP/1.0 needs no host, and gets no chunks"],
        does: "sends a request of HTTP/1.1 without a Host header to the instance",
        clause: "RFC 9112 3.2: every request of HTTP/1.1 must have one",
    },
    Difference {
        proxies: &["haproxy", "nginx", "envoy"],
        cases: &[
            "Max-Forwards is counted down",
            "a request that may not be forwarded further ends here",
        ],
        does: "ignores the header",
        clause: "RFC 9110 7.6.2: every intermediary must check and update it for OPTIONS and TRACE",
    },
    Difference {
        proxies: &["haproxy", "nginx"],
        cases: &["headers of one hop are removed"],
        does: "passes on the headers that `Connection` names",
        clause: "RFC 9110 7.6.1: an intermediary must remove them",
    },
    Difference {
        proxies: &["envoy"],
        cases: &["headers of one hop are removed"],
        does: "removes the headers that `Connection` names from requests, but not from responses",
        clause: "RFC 9110 7.6.1: an intermediary must remove them from both",
    },
    Difference {
        proxies: &["nginx"],
        cases: &["TE says that it concerns one hop"],
        does: "sends no TE header",
        clause: "RFC 9110 10.1.4 allows it: the header concerns one hop. The instance then sends \
                 no trailers",
    },
    Difference {
        proxies: &["envoy"],
        cases: &["TE says that it concerns one hop"],
        does: "sends `te: trailers` without naming it in `Connection`",
        clause: "RFC 9110 10.1.4: its sender must name it there",
    },
    Difference {
        proxies: &["haproxy", "nginx"],
        cases: &["an upgrade of the HTTP version is not forwarded"],
        does: "offers the upgrade to the instance, and would then connect it with the client",
        clause: "RFC 9110 7.8 leaves the choice to each hop. Requests in such a tunnel are not \
                 seen by the proxy",
    },
    Difference {
        proxies: &["nginx", "envoy"],
        cases: &["a length beside chunks is removed, and the connection ends"],
        does: "refuses the request with 400",
        clause: "RFC 9112 6.1 allows both",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &["a transfer coding that is not decoded is refused"],
        does: "refuses it with 422",
        clause: "RFC 9112 6.1 recommends 501",
    },
    Difference {
        proxies: &["nginx"],
        cases: &["a transfer coding that was not asked for is refused"],
        does: "removes the name of the coding and passes on the coded body, which the client \
               cannot read",
        clause: "RFC 9112 6.1: the header names every coding of the body",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &["a response that ends with its connection arrives whole"],
        does: "ends the response by closing the client's connection as well, instead of by chunks",
        clause: "RFC 9112 6.3 allows both; the client cannot tell such a response from one that \
                 was cut off",
    },
    Difference {
        proxies: &["nginx"],
        cases: &[
            "trailers of a request arrive",
            "trailers of a response arrive where they are wanted",
        ],
        does: "drops them",
        clause: "RFC 9112 7.1.2 allows it",
    },
    Difference {
        proxies: &["haproxy", "nginx", "envoy"],
        cases: &["HTTP/1.0 gets only the final response"],
        does: "passes on every response",
        clause: "RFC 9110 15.2: an HTTP/1.0 client must not get a 1xx response",
    },
    Difference {
        proxies: &["nginx"],
        cases: &[
            "a body is sent when the instance asks for it",
            "a body that the instance refuses is not asked for",
        ],
        does: "asks for the body itself, and does not tell the instance that the client waits",
        clause: "RFC 9110 10.1.1: a proxy must forward the expectation, unless it sends a final \
                 response",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &["a body that the instance refuses is not asked for"],
        does: "does not say whether the connection can still be used",
        clause: "RFC 9110 10.1.1 recommends to say it",
    },
    Difference {
        proxies: &["haproxy"],
        cases: &["a response without a date gets one"],
        does: "adds none",
        clause: "RFC 9110 6.6.1: a proxy that forwards such a response and has a clock must add \
                 one",
    },
    Difference {
        proxies: &["nginx"],
        cases: &["the date of the instance is kept"],
        does: "replaces it; with `proxy_pass_header Date` it keeps it, but then adds none where \
               it is missing",
        clause: "RFC 9110 6.6.1: the header says when the instance made the response",
    },
];
