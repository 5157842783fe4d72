//! Sends a small message in one piece.
//!
//! hyper writes the head and the body of a message as separate slices. On a socket that is
//! `writev`, which passes the layer of the file system and costs more than a small copy and `send`.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::AsyncWrite;

/// The maximum number of bytes that are copied.
const JOINED_MAX: usize = 2048;

/// As [`AsyncWrite::poll_write_vectored`], but one slice, or several short ones, become one plain
/// write.
#[inline]
pub fn poll_write_joined<W: AsyncWrite + ?Sized>(
    to: Pin<&mut W>,
    cx: &mut Context<'_>,
    slices: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    if let [only] = slices {
        return to.poll_write(cx, only);
    }
    if slices.iter().map(|slice| slice.len()).sum::<usize>() > JOINED_MAX {
        return to.poll_write_vectored(cx, slices);
    }

    let mut joined = [0; JOINED_MAX];
    let mut length = 0;
    for slice in slices {
        joined[length..][..slice.len()].copy_from_slice(slice);
        length += slice.len();
    }
    to.poll_write(cx, &joined[..length])
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn the_bytes_arrive_in_order_on_both_sides_of_the_limit() {
        for lengths in [
            &[][..],
            &[5000],
            &[3, 0, 4],
            &[JOINED_MAX - 1, 1],
            &[JOINED_MAX, 1],
        ] {
            let parts: Vec<Vec<u8>> = (1..)
                .zip(lengths)
                .map(|(byte, length)| vec![byte; *length])
                .collect();
            let slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
            let mut written = Vec::new();
            let result = poll_write_joined(
                Pin::new(&mut written),
                &mut Context::from_waker(Waker::noop()),
                &slices,
            );
            assert!(
                matches!(result, Poll::Ready(Ok(length)) if length == written.len()),
                "{lengths:?}"
            );
            assert_eq!(written, parts.concat());
        }
    }
}
