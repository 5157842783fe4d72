//! Probe: the standard gRPC health service (`grpc.health.v1.Health/Check`). Passing if it responds
//! with SERVING.
//!
//! Its two messages have one field each, so they are encoded and decoded here (protobuf encoding:
//! <https://protobuf.dev/programming-guides/encoding/>; framing and trailers:
//! <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>).

use bytes::{BufMut, Bytes, BytesMut};
use callboard_proto::CheckStatus;
use callboard_proto::definition::Tls;
use h2::client::SendRequest;
use http::{HeaderMap, Request, Uri};
use tokio::time::Instant;

use super::dial::{Io, Network, open};
use super::error::{ProbeError, describe};
use super::http2::{drive, handshake};
use super::response::{ProbeResponse, USER_AGENT};
use super::tls::Alpn;

/// A valid response has a few bytes; a longer one is not of this protocol.
const RESPONSE_MAX: usize = 4096;

/// A gRPC frame begins with a compression flag (1 byte) and the length of its message (4 bytes).
const FRAME_HEADER_LEN: usize = 5;
const UNCOMPRESSED: u8 = 0;

// Protobuf's wire types: the lowest three bits of a field's key. The other bits are its number.
const WIRE_VARINT: u64 = 0;
const WIRE_FIXED64: u64 = 1;
const WIRE_LENGTH_DELIMITED: u64 = 2;
const WIRE_FIXED32: u64 = 5;
/// The key of `HealthCheckRequest.service`: field 1, length-delimited.
const SERVICE_KEY: u8 = 0x0A;
/// The number of the field `HealthCheckResponse.status`.
const STATUS_FIELD: u64 = 1;

/// Asks a server for the health of `service`; an empty name stands for the whole server.
pub(crate) async fn run(
    network: &Network,
    address: &str,
    service: &str,
    tls: Option<&Tls>,
    deadline: Instant,
) -> Result<ProbeResponse, ProbeError> {
    let target = target(address, service);
    let with_target = |error: ProbeError| error.during(format_args!("gRPC check {target}"));

    let stream = open(network, address, tls, Alpn::H2, deadline)
        .await
        .map_err(with_target)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let status = check_health(stream, scheme, address, service)
        .await
        .map_err(with_target)?;

    Ok(match status {
        Health::Serving => ProbeResponse::new(
            CheckStatus::Passing,
            format!("gRPC check {target}: success"),
        ),
        other => ProbeResponse::new(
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

/// Calls `Health/Check` on an open connection.
async fn check_health(
    stream: Box<dyn Io>,
    scheme: &str,
    authority: &str,
    service: &str,
) -> Result<Health, ProbeError> {
    let (sender, connection) = handshake(stream).await.map_err(h2_failure)?;

    let uri = Uri::builder()
        .scheme(scheme)
        .authority(authority)
        .path_and_query("/grpc.health.v1.Health/Check");
    let request = Request::post(
        uri.build()
            .map_err(|error| ProbeError::new(error.to_string()))?,
    )
    .header("content-type", "application/grpc")
    .header("te", "trailers")
    .header("user-agent", USER_AGENT)
    .body(())
    .map_err(|error| ProbeError::new(error.to_string()))?;

    drive(connection, exchange(sender, request, service)).await
}

/// Sends the request with its one message, and reads the response to its end.
async fn exchange(
    sender: SendRequest<Bytes>,
    request: Request<()>,
    service: &str,
) -> Result<Health, ProbeError> {
    let mut sender = sender.ready().await.map_err(h2_failure)?;
    let (response, mut upload) = sender.send_request(request, false).map_err(h2_failure)?;
    upload
        .send_data(encode(service), true)
        .map_err(h2_failure)?;

    let response = response.await.map_err(h2_failure)?;
    if !response.status().is_success() {
        return Err(ProbeError::new(format!(
            "HTTP status {}",
            response.status()
        )));
    }

    // No flow-control capacity is released, because the initial window exceeds the accepted size.
    let (head, mut body) = response.into_parts();
    let mut message = BytesMut::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk.map_err(h2_failure)?;
        if message.len() + chunk.len() > RESPONSE_MAX {
            return Err(ProbeError::new(format!(
                "the response is longer than {RESPONSE_MAX} bytes"
            )));
        }
        message.extend_from_slice(&chunk);
    }

    // A response without a message has its status among the headers.
    let trailers = body.trailers().await.map_err(h2_failure)?;
    check_grpc_status(trailers.as_ref().unwrap_or(&head.headers))?;
    decode(&message).ok_or_else(|| ProbeError::new("the response is not a HealthCheckResponse"))
}

fn h2_failure(error: h2::Error) -> ProbeError {
    ProbeError::new(describe(&error))
}

/// Fails unless `grpc-status` is OK. The error includes `grpc-message`.
fn check_grpc_status(headers: &HeaderMap) -> Result<(), ProbeError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        None => Err(ProbeError::new("the response has no grpc-status")),
        Some(code) => match text("grpc-message").unwrap_or_default() {
            "" => Err(ProbeError::new(format!("grpc-status {code}"))),
            encoded => {
                let message = percent_encoding::percent_decode_str(encoded).decode_utf8_lossy();
                Err(ProbeError::new(format!("grpc-status {code}: {message}")))
            }
        },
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
        message.put_u8(SERVICE_KEY);
        // The length is a varint: seven bits a byte, and the high bit says that more follow.
        let mut length = service.len();
        while length >= 0x80 {
            message.put_u8((length & 0x7F) as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(service.as_bytes());
    }

    let mut frame = BytesMut::with_capacity(FRAME_HEADER_LEN + message.len());
    frame.put_u8(UNCOMPRESSED);
    // A service name is part of one line of a definition, far shorter than four gigabytes.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.extend_from_slice(&message);
    frame.freeze()
}

/// Reads the serving status from the response to a gRPC health check. Returns `None` if the
/// response is compressed or malformed.
///
/// `frame` is one gRPC message: a compression flag, a length of four bytes, and the protobuf
/// `HealthCheckResponse`. Its field 1 is the status; other fields are skipped.
fn decode(frame: &[u8]) -> Option<Health> {
    let (header, mut message) = frame.split_at_checked(FRAME_HEADER_LEN)?;
    let length = u32::from_be_bytes(header[1..].try_into().ok()?);
    if header[0] != UNCOMPRESSED || length as usize != message.len() {
        return None;
    }

    // Protobuf omits a field that has its default value, here UNKNOWN.
    let mut status = 0;
    while !message.is_empty() {
        let key = varint(&mut message)?;
        let field_number = key >> 3;
        let wire_type = key & 0b111;
        let bytes_to_skip = match wire_type {
            WIRE_VARINT => {
                let value = varint(&mut message)?;
                if field_number == STATUS_FIELD {
                    status = value;
                }
                0
            }
            WIRE_FIXED64 => 8,
            WIRE_LENGTH_DELIMITED => usize::try_from(varint(&mut message)?).ok()?,
            WIRE_FIXED32 => 4,
            _ => return None,
        };
        message = message.get(bytes_to_skip..)?;
    }

    Some(match status {
        1 => Health::Serving,
        2 => Health::NotServing,
        3 => Health::ServiceUnknown,
        _ => Health::Unknown,
    })
}

/// Takes a protobuf varint from the front of `bytes`; none if it is incomplete or too long.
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
