//! Probe: the standard gRPC health service (`grpc.health.v1.Health/Check`). Passing if it responds
//! with SERVING.
//!
//! Its two messages have one field each, so they are encoded and decoded here (protobuf encoding:
//! <https://protobuf.dev/programming-guides/encoding/>; framing and trailers:
//! <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>).

use bytes::{BufMut, Bytes, BytesMut};
use callboard_proto::CheckStatus;
use callboard_proto::definition::Tls;
use http::{HeaderMap, Request, Uri};
use tokio::time::Instant;

use super::answer::{Answer, USER_AGENT};
use super::dial::{Io, Network, open};
use super::fault::{Fault, chain};
use super::http2::{drive, handshake};
use super::tls::Alpn;

/// A valid response has a few bytes; a longer one is not of this protocol.
const ANSWER_MAX: usize = 4096;

pub(crate) async fn run(
    network: &Network,
    address: &str,
    service: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<Answer, Fault> {
    let target = target(address, service);
    let named = |fault: Fault| Fault(format!("gRPC check {target}: {fault}"));
    let stream = open(network, address, tls, Alpn::H2, deadline)
        .await
        .map_err(named)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let status = check_health(stream, scheme, address, service)
        .await
        .map_err(named)?;
    Ok(match status {
        Health::Serving => Answer::new(
            CheckStatus::Passing,
            format!("gRPC check {target}: success"),
        ),
        other => Answer::new(
            CheckStatus::Critical,
            format!("gRPC check {target}: status {}", other.name()),
        ),
    })
}

/// Returns the target as the check defines it.
pub(crate) fn target(address: &str, service: &str) -> String {
    if service.is_empty() {
        address.to_owned()
    } else {
        format!("{address}/{service}")
    }
}

async fn check_health(
    stream: Box<dyn Io>,
    scheme: &str,
    authority: &str,
    service: &str,
) -> Result<Health, Fault> {
    let broken = |error: h2::Error| Fault(chain(&error));
    let (sender, connection) = handshake(stream).await.map_err(broken)?;
    let uri = Uri::builder()
        .scheme(scheme)
        .authority(authority)
        .path_and_query("/grpc.health.v1.Health/Check");
    let request = Request::post(uri.build().map_err(|error| Fault(error.to_string()))?)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", USER_AGENT)
        .body(())
        .map_err(|error| Fault(error.to_string()))?;
    let exchange = async {
        let mut sender = sender.ready().await.map_err(broken)?;
        let (response, mut body) = sender.send_request(request, false).map_err(broken)?;
        body.send_data(encode(service), true).map_err(broken)?;
        let response = response.await.map_err(broken)?;
        if !response.status().is_success() {
            return Err(Fault(format!("HTTP status {}", response.status())));
        }
        let (head, mut body) = response.into_parts();
        let mut message = BytesMut::new();
        while let Some(part) = body.data().await {
            let part = part.map_err(broken)?;
            if message.len() + part.len() > ANSWER_MAX {
                return Err(Fault(format!(
                    "the response is longer than {ANSWER_MAX} bytes"
                )));
            }
            // h2 does not enlarge the window automatically, and the initial one exceeds the
            // accepted size.
            message.extend_from_slice(&part);
        }
        let trailers = body.trailers().await.map_err(broken)?;
        // A response without a message has its status among the headers.
        outcome(trailers.as_ref().unwrap_or(&head.headers))?;
        decode(&message).ok_or_else(|| Fault::new("the response is not a HealthCheckResponse"))
    };
    drive(connection, exchange).await
}

/// Checks `grpc-status` and `grpc-message`.
fn outcome(headers: &HeaderMap) -> Result<(), Fault> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        None => Err(Fault::new("the response has no grpc-status")),
        Some(code) => {
            let message = text("grpc-message").unwrap_or_default();
            Err(Fault(format!(
                "grpc-status {code}{}{message}",
                if message.is_empty() { "" } else { ": " }
            )))
        }
    }
}

/// `HealthCheckResponse.ServingStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Unknown,
    Serving,
    NotServing,
    ServiceUnknown,
}

impl Health {
    fn name(self) -> &'static str {
        match self {
            Health::Unknown => "UNKNOWN",
            Health::Serving => "SERVING",
            Health::NotServing => "NOT_SERVING",
            Health::ServiceUnknown => "SERVICE_UNKNOWN",
        }
    }
}

/// Encodes a framed `HealthCheckRequest { service = 1 }`.
fn encode(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        message.put_u8(0x0A);
        let mut length = service.len();
        while length >= 0x80 {
            message.put_u8((length & 0x7F) as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(service.as_bytes());
    }
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    // A service name is part of one line of a definition, far shorter than four gigabytes.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.extend_from_slice(&message);
    frame.freeze()
}

/// Decodes a framed `HealthCheckResponse { status = 1 }`, ignoring unknown fields.
fn decode(frame: &[u8]) -> Option<Health> {
    let (head, mut message) = frame.split_at_checked(5)?;
    let length = u32::from_be_bytes(head[1..].try_into().ok()?);
    if head[0] != 0 || length as usize != message.len() {
        return None;
    }
    let mut status = 0;
    while !message.is_empty() {
        let key = varint(&mut message)?;
        let skip = match key & 7 {
            0 => {
                let value = varint(&mut message)?;
                if key >> 3 == 1 {
                    status = value;
                }
                0
            }
            1 => 8,
            2 => usize::try_from(varint(&mut message)?).ok()?,
            5 => 4,
            _ => return None,
        };
        message = message.get(skip..)?;
    }
    Some(match status {
        1 => Health::Serving,
        2 => Health::NotServing,
        3 => Health::ServiceUnknown,
        _ => Health::Unknown,
    })
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn requests_are_framed() {
        assert_eq!(&encode("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(&encode("web")[..], b"\0\0\0\0\x05\x0A\x03web");
        let long = encode(&"x".repeat(300));
        assert_eq!(long[..8], [0, 0, 0, 1, 47, 0x0A, 0xAC, 0x02]);
    }

    #[test]
    fn responses_are_decoded() {
        assert_eq!(decode(&[0, 0, 0, 0, 2, 0x08, 1]), Some(Health::Serving));
        assert_eq!(decode(&[0, 0, 0, 0, 2, 0x08, 2]), Some(Health::NotServing));
        assert_eq!(
            decode(&[0, 0, 0, 0, 0]),
            Some(Health::Unknown),
            "a zero is omitted from the message"
        );
        let extra = [0, 0, 0, 0, 7, 0x12, 1, b'x', 0x08, 1, 0x18, 9];
        assert_eq!(decode(&extra), Some(Health::Serving));
        assert_eq!(
            decode(&[1, 0, 0, 0, 2, 0x08, 1]),
            None,
            "compression was not requested"
        );
        assert_eq!(decode(&[0, 0, 0, 0, 3, 0x08, 1]), None);
    }

    proptest! {
        #[test]
        fn malformed_responses_do_not_panic(mut message in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = decode(&message);
            let mut frame = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
            frame.append(&mut message);
            let _ = decode(&frame);
        }
    }
}
