//! DNS messages on a stream: each is preceded by its length (RFC 1035 section 4.2.2).

use std::io;

use tokio::io::AsyncReadExt as _;

use super::wire;

/// Appends a message with its length, so that both are sent in one segment.
pub(super) fn frame(message: &[u8], framed: &mut Vec<u8>) {
    // Responses are truncated to this length before.
    let length = u16::try_from(message.len()).unwrap_or(u16::MAX);
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(&message[..usize::from(length)]);
}

/// Reads one message; false at the end of the stream.
pub(super) async fn read_frame(
    stream: &mut (impl tokio::io::AsyncRead + Unpin),
    message: &mut Vec<u8>,
) -> io::Result<bool> {
    let mut length = [0; 2];
    match stream.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        Err(error) => return Err(error),
    }
    let length = usize::from(u16::from_be_bytes(length));
    if length < wire::HEADER_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "message is shorter than its header",
        ));
    }
    message.resize(length, 0);
    stream.read_exact(message).await?;
    Ok(true)
}
