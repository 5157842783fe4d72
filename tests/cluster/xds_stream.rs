//! A minimal xDS client that follows the endpoints of the service `web`.

use bytes::Bytes;
use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

const URL: &str =
    "http://node/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

pub(crate) struct XdsStream {
    requests: h2::SendStream<Bytes>,
    responses: h2::RecvStream,
    received: u32,
    runtime: Runtime,
}

impl XdsStream {
    /// Opens a stream at the gRPC port of a node; `None` if the node closes the connection.
    pub(crate) fn open(node: Http, token: &str) -> Option<XdsStream> {
        let address = format!(
            "127.0.0.1:{}",
            node.get("/v1/agent/self").ok().json()["xDS"]["Port"]
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let (requests, responses) = runtime.block_on(async {
            let socket = TcpStream::connect(address).await.expect("the port is open");
            let (mut client, connection) = h2::client::handshake(socket).await.ok()?;
            tokio::spawn(connection);
            let head = http::Request::post(URL)
                .header("content-type", "application/grpc")
                .header("x-consul-token", token);
            let (response, requests) = client
                .send_request(head.body(()).expect("a valid request"), false)
                .ok()?;
            Some((requests, response.await.ok()?.into_body()))
        })?;
        Some(XdsStream {
            requests,
            responses,
            received: 0,
            runtime,
        })
    }

    /// Acknowledges the last response and returns the next one, in which addresses are readable;
    /// `None` at the end.
    pub(crate) fn response(&mut self) -> Option<String> {
        // Every length fits into one byte of the protobuf encoding.
        let field = |number: u8, text: &str| {
            [&[number << 3 | 2, text.len() as u8], text.as_bytes()].concat()
        };
        let fields = [
            field(3, "web/web.default.default.dc1"),
            field(4, ENDPOINTS),
            field(5, &self.received.to_string()),
        ]
        .concat();
        self.requests
            .send_data(
                [&[0, 0, 0, 0, fields.len() as u8], &fields[..]]
                    .concat()
                    .into(),
                false,
            )
            .ok()?;
        self.received += 1;
        let data = self
            .runtime
            .block_on(async { tokio::time::timeout(LONG, self.responses.data()).await });
        let data = data.expect("the stream responds or ends")?.ok()?;
        Some(String::from_utf8_lossy(&data).into_owned())
    }
}
