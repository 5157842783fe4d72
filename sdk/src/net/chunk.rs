//! The data of request bodies: chunks of a buffer or of a stream, and the size of the rest.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};

/// A chunk of a body.
#[derive(Debug)]
pub enum Chunk<D> {
    /// From a buffered body.
    Kept(Bytes),
    /// From a streamed body.
    Own(D),
}

impl<D: Buf> Buf for Chunk<D> {
    fn remaining(&self) -> usize {
        match self {
            Self::Kept(bytes) => bytes.remaining(),
            Self::Own(data) => data.remaining(),
        }
    }

    fn chunk(&self) -> &[u8] {
        match self {
            Self::Kept(bytes) => bytes.chunk(),
            Self::Own(data) => data.chunk(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            Self::Kept(bytes) => bytes.advance(count),
            Self::Own(data) => data.advance(count),
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [std::io::IoSlice<'a>]) -> usize {
        match self {
            Self::Kept(bytes) => bytes.chunks_vectored(slices),
            Self::Own(data) => data.chunks_vectored(slices),
        }
    }
}

impl From<Chunk<Bytes>> for Bytes {
    fn from(chunk: Chunk<Bytes>) -> Self {
        let (Chunk::Kept(bytes) | Chunk::Own(bytes)) = chunk;
        bytes
    }
}

/// Converts the data of a frame to `Bytes`. Copies nothing when it is `Bytes` already.
#[inline]
pub(super) fn into_bytes<D: Buf>(frame: Frame<D>) -> Frame<Bytes> {
    frame.map_data(|mut data| data.copy_to_bytes(data.remaining()))
}

/// Returns the size of the frames that were read ahead together with the rest of the body.
pub(super) fn size_hint<B: Body>(ahead: &VecDeque<Frame<Bytes>>, body: &B) -> SizeHint {
    let rest = body.size_hint();
    if ahead.is_empty() {
        return rest;
    }

    let ahead_bytes = ahead
        .iter()
        .filter_map(Frame::data_ref)
        .map(|data| data.len() as u64)
        .sum::<u64>();

    let mut hint = SizeHint::new();
    hint.set_lower(rest.lower() + ahead_bytes);
    if let Some(upper) = rest.upper() {
        hint.set_upper(upper + ahead_bytes);
    }
    hint
}
