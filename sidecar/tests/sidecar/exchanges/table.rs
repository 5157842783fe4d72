//! The cases, in lower case where they are compared.

/// One exchange through the proxy.
pub(crate) struct Case {
    /// What is forwarded, and how.
    pub(crate) name: &'static str,
    /// Where this is required.
    pub(crate) rule: &'static str,
    /// What the client writes, and what it waits for after that.
    pub(crate) client: &'static [(&'static str, &'static str)],
    /// What the instance waits for, and what it writes then. Empty when it must not be called.
    pub(crate) instance: &'static [(&'static str, &'static str)],
    pub(crate) instance_sees: &'static [&'static str],
    pub(crate) instance_does_not_see: &'static [&'static str],
    pub(crate) client_sees: &'static [&'static str],
    pub(crate) client_does_not_see: &'static [&'static str],
    /// What the sidecar says when it refuses or fails the request. Other proxies use other words.
    pub(crate) says: &'static [&'static str],
    /// Whether the instance keeps its connection open after the response.
    pub(crate) stays_open: bool,
    /// Whether the client reads until the proxy closes.
    pub(crate) client_reads_to_end: bool,
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
const GET: &str = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
const HEAD_END: &str = "\r\n\r\n";
/// The end of `OK`.
const OK_END: &str = "\r\n\r\nok";

const DEFAULT: Case = Case {
    name: "",
    rule: "",
    client: &[(GET, OK_END)],
    instance: &[(HEAD_END, OK)],
    instance_sees: &[],
    instance_does_not_see: &[],
    client_sees: &["http/1.1 200 ok\r\n"],
    client_does_not_see: &[],
    says: &[],
    stays_open: true,
    client_reads_to_end: false,
};

/// All cases.
pub(crate) const CASES: &[Case] = &[
    // Targets and hosts
    Case {
        name: "an absolute target becomes a path, and its authority the host",
        rule: "RFC 9112 3.2.2",
        client: &[("GET http://b:1/x?y HTTP/1.1\r\nhost: a\r\n\r\n", OK_END)],
        instance_sees: &["get /x?y http/1.1\r\n", "host: b:1\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a request without a host is refused",
        rule: "RFC 9112 3.2",
        client: &[("GET / HTTP/1.1\r\n\r\n", HEAD_END)],
        instance: &[],
        client_sees: &["http/1.1 400 "],
        ..DEFAULT
    },
    Case {
        name: "two hosts are refused",
        rule: "RFC 9112 3.2",
        client: &[("GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n", HEAD_END)],
        instance: &[],
        client_sees: &["http/1.1 400 "],
        ..DEFAULT
    },
    Case {
        name: "a host that is none is refused",
        rule: "RFC 9112 3.2",
        client: &[("GET / HTTP/1.1\r\nhost: a/b\r\n\r\n", HEAD_END)],
        instance: &[],
        client_sees: &["http/1.1 400 "],
        ..DEFAULT
    },
    Case {
        name: "HTTP/1.0 needs no host, and gets no chunks",
        rule: "RFC 9112 6.1",
        client: &[("GET / HTTP/1.0\r\n\r\n", OK_END)],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        )],
        instance_sees: &["host: "],
        client_sees: &[" 200 ok\r\n", "\r\n\r\nok"],
        client_does_not_see: &["chunked"],
        client_reads_to_end: true,
        ..DEFAULT
    },
    Case {
        name: "an unknown method is forwarded",
        rule: "RFC 9110 9.1",
        client: &[("BREW /pot HTTP/1.1\r\nhost: a\r\n\r\n", OK_END)],
        instance_sees: &["brew /pot http/1.1\r\n"],
        ..DEFAULT
    },
    Case {
        name: "Max-Forwards is counted down",
        rule: "RFC 9110 7.6.2",
        client: &[(
            "OPTIONS / HTTP/1.1\r\nhost: a\r\nmax-forwards: 3\r\n\r\n",
            OK_END,
        )],
        instance_sees: &["max-forwards: 2\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a request that may not be forwarded further ends here",
        rule: "RFC 9110 7.6.2",
        client: &[(
            "OPTIONS / HTTP/1.1\r\nhost: a\r\nmax-forwards: 0\r\n\r\n",
            HEAD_END,
        )],
        instance: &[],
        ..DEFAULT
    },
    // Headers of one hop
    Case {
        name: "headers of one hop are removed",
        rule: "RFC 9110 7.6.1",
        client: &[(
            "GET / HTTP/1.1\r\nhost: a\r\nconnection: x-hop, keep-alive\r\nx-hop: \
             1\r\nkeep-alive: 5\r\nx-end: 2\r\n\r\n",
            OK_END,
        )],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\nconnection: x-back\r\nx-back: 1\r\nkeep-alive: 5\r\nx-end: \
             3\r\ncontent-length: 2\r\n\r\nok",
        )],
        instance_sees: &["x-end: 2"],
        instance_does_not_see: &["x-hop", "keep-alive: 5"],
        client_sees: &["x-end: 3"],
        client_does_not_see: &["x-back", "keep-alive: 5"],
        ..DEFAULT
    },
    Case {
        name: "an instance that closes its connection does not close the client's",
        rule: "RFC 9110 7.6.1",
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok",
        )],
        client_does_not_see: &["connection: close"],
        stays_open: false,
        ..DEFAULT
    },
    Case {
        name: "TE says that it concerns one hop",
        rule: "RFC 9110 10.1.4",
        client: &[(
            "GET / HTTP/1.1\r\nhost: a\r\nte: trailers, gzip\r\nconnection: te\r\n\r\n",
            OK_END,
        )],
        instance_sees: &["te: trailers\r\n", "connection: te\r\n"],
        instance_does_not_see: &["gzip"],
        ..DEFAULT
    },
    Case {
        name: "an upgrade of the HTTP version is not forwarded",
        rule: "RFC 9110 7.8",
        client: &[(
            "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade, http2-settings\r\nupgrade: \
             h2c\r\nhttp2-settings: AAMAAABk\r\n\r\n",
            OK_END,
        )],
        instance_does_not_see: &["upgrade", "http2-settings"],
        ..DEFAULT
    },
    Case {
        name: "an upgrade to another protocol joins the connections",
        rule: "RFC 9110 7.8",
        client: &[
            (
                "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\nfirst",
                "echoed",
            ),
            ("second", "again"),
        ],
        instance: &[
            (
                HEAD_END,
                "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n",
            ),
            ("first", "echoed"),
            ("second", "again"),
        ],
        instance_sees: &["connection: upgrade\r\n", "upgrade: echo\r\n"],
        client_sees: &["http/1.1 101 ", "upgrade: echo\r\n"],
        ..DEFAULT
    },
    // Bodies and their framing
    Case {
        name: "a length of zero is kept",
        rule: "RFC 9110 8.6",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n",
            OK_END,
        )],
        instance_sees: &["content-length: 0\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a length beside chunks is removed, and the connection ends",
        rule: "RFC 9112 6.1",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3\r\ntransfer-encoding: \
             chunked\r\n\r\n2;ext=1\r\nab\r\n0\r\n\r\n",
            OK_END,
        )],
        instance: &[("0\r\n\r\n", OK)],
        instance_sees: &["transfer-encoding: chunked\r\n", "ab\r\n0\r\n\r\n"],
        instance_does_not_see: &["content-length", "ext=1"],
        client_sees: &["http/1.1 200 ok\r\n", "connection: close\r\n"],
        client_reads_to_end: true,
        ..DEFAULT
    },
    Case {
        name: "two different lengths are refused",
        rule: "RFC 9112 6.3",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab",
            HEAD_END,
        )],
        instance: &[],
        client_sees: &["http/1.1 400 "],
        ..DEFAULT
    },
    Case {
        name: "a transfer coding that is not decoded is refused",
        rule: "RFC 9112 6.1",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip, \
             chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
            HEAD_END,
        )],
        instance: &[],
        client_sees: &["http/1.1 501 "],
        says: &[
            "x-callboard-error: unsupported\r\n",
            "calling web: ",
            "gzip, chunked",
        ],
        ..DEFAULT
    },
    Case {
        name: "a transfer coding that was not asked for is refused",
        rule: "RFC 9112 7.4",
        client: &[(GET, HEAD_END)],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        )],
        client_sees: &["http/1.1 502 "],
        says: &[
            "x-callboard-error: bad-answer\r\n",
            "calling web: ",
            "gzip, chunked",
        ],
        ..DEFAULT
    },
    Case {
        name: "a content coding is left as it is",
        rule: "RFC 9110 8.4",
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ncontent-encoding: br\r\netag: \"1\"\r\ncontent-length: 2\r\n\r\nok",
        )],
        client_sees: &["content-encoding: br\r\n", "etag: \"1\"\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a malformed chunk is the client's fault",
        rule: "RFC 9112 7.1",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\nzz\r\n",
            HEAD_END,
        )],
        instance: &[("never", "")],
        client_sees: &["http/1.1 400 "],
        says: &["calling web: "],
        ..DEFAULT
    },
    Case {
        name: "a response that ends with its connection arrives whole",
        rule: "RFC 9112 6.3",
        instance: &[(HEAD_END, "HTTP/1.1 200 OK\r\n\r\nto the end")],
        client: &[(GET, "to the end\r\n0\r\n\r\n")],
        client_sees: &["transfer-encoding: chunked\r\n"],
        stays_open: false,
        ..DEFAULT
    },
    Case {
        name: "a response that is cut off arrives cut off",
        rule: "RFC 9112 8",
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\nhalf",
        )],
        client: &[(GET, "half")],
        client_does_not_see: &["0\r\n\r\n"],
        stays_open: false,
        client_reads_to_end: true,
        ..DEFAULT
    },
    Case {
        name: "the response to HEAD has the length of the body that it does not have",
        rule: "RFC 9110 9.3.2",
        client: &[("HEAD / HTTP/1.1\r\nhost: a\r\n\r\n", HEAD_END)],
        instance: &[(HEAD_END, "HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n")],
        client_sees: &["content-length: 99\r\n"],
        ..DEFAULT
    },
    Case {
        name: "304 has the length of the body that it does not have",
        rule: "RFC 9110 8.6",
        client: &[(GET, HEAD_END)],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 304 Not Modified\r\netag: \"1\"\r\ncontent-length: 99\r\n\r\n",
        )],
        client_sees: &["http/1.1 304 ", "etag: \"1\"\r\n"],
        ..DEFAULT
    },
    // Trailers
    Case {
        name: "trailers of a request arrive",
        rule: "RFC 9110 6.5",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\ntrailer: \
             x-sum\r\n\r\n2\r\nab\r\n0\r\nx-sum: 7\r\n\r\n",
            OK_END,
        )],
        instance: &[("x-sum: 7\r\n\r\n", OK)],
        ..DEFAULT
    },
    Case {
        name: "trailers of a response arrive where they are wanted",
        rule: "RFC 9110 6.5.1",
        client: &[(
            "GET / HTTP/1.1\r\nhost: a\r\nte: trailers\r\nconnection: te\r\n\r\n",
            "x-sum: 7\r\n\r\n",
        )],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: \
             x-sum\r\n\r\n2\r\nok\r\n0\r\nx-sum: 7\r\n\r\n",
        )],
        ..DEFAULT
    },
    // Answers before the final one
    Case {
        name: "early hints arrive before the response",
        rule: "RFC 9110 15.2",
        client: &[(GET, "link: </a.css>\r\n\r\n"), ("", OK_END)],
        instance: &[
            (
                HEAD_END,
                "HTTP/1.1 103 Early Hints\r\nlink: </a.css>\r\n\r\n",
            ),
            ("", OK),
        ],
        client_sees: &["http/1.1 103 ", "link: </a.css>\r\n\r\nhttp/1.1 200 ok\r\n"],
        ..DEFAULT
    },
    Case {
        name: "HTTP/1.0 gets only the final response",
        rule: "RFC 9110 15.2",
        client: &[("GET / HTTP/1.0\r\nhost: a\r\n\r\n", OK_END)],
        instance: &[(HEAD_END, "HTTP/1.1 102 Processing\r\n\r\n"), ("", OK)],
        client_sees: &[" 200 ok\r\n"],
        client_does_not_see: &[" 102 "],
        ..DEFAULT
    },
    Case {
        name: "a body is sent when the instance asks for it",
        rule: "RFC 9110 10.1.1",
        client: &[
            (
                "PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\nexpect: 100-continue\r\n\r\n",
                "100 continue\r\n\r\n",
            ),
            ("body", OK_END),
        ],
        instance: &[
            ("expect: 100-continue\r\n", "HTTP/1.1 100 Continue\r\n\r\n"),
            ("\r\n\r\nbody", OK),
        ],
        client_sees: &["http/1.1 100 continue\r\n\r\nhttp/1.1 200 ok\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a body that the instance refuses is not asked for",
        rule: "RFC 9110 10.1.1",
        client: &[(
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\nexpect: 100-continue\r\n\r\n",
            "no",
        )],
        instance: &[(
            HEAD_END,
            "HTTP/1.1 413 Content Too Large\r\ncontent-length: 2\r\n\r\nno",
        )],
        client_sees: &["http/1.1 413 ", "connection: close\r\n"],
        client_does_not_see: &["100 continue"],
        client_reads_to_end: true,
        ..DEFAULT
    },
    // Fields that a proxy may not change
    Case {
        name: "equal headers stay separate and in order",
        rule: "RFC 9110 5.3",
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\nset-cookie: a=1\r\nset-cookie: b=2\r\ncontent-length: 2\r\n\r\nok",
        )],
        client_sees: &["set-cookie: a=1\r\nset-cookie: b=2\r\n"],
        ..DEFAULT
    },
    Case {
        name: "a response without a date gets one",
        rule: "RFC 9110 6.6.1",
        client_sees: &["\r\ndate: "],
        ..DEFAULT
    },
    Case {
        name: "the date of the instance is kept",
        rule: "RFC 9110 6.6.1",
        instance: &[(
            HEAD_END,
            "HTTP/1.1 200 OK\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\ncontent-length: 2\r\n\r\nok",
        )],
        client_sees: &["date: sun, 06 nov 1994 08:49:37 gmt\r\n"],
        ..DEFAULT
    },
];
