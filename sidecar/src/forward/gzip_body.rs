//! Compresses a body while it passes. Whenever its source pauses, all that has arrived is sent, so
//! a streamed page is not held back. `edge::compression` decides which responses get this.

use std::io::Write as _;
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body::{Body, Frame};

use crate::clients::request_body::BodyError;

/// Higher levels take much more time from the worker's other requests, and save little.
const LEVEL: Compression = Compression::new(4);
/// From a source that does not pause, this many compressed bytes are collected for a frame.
const FRAME_BYTES: usize = 16 * 1024;
/// After compressing this many bytes, the body lets the worker's other requests run.
const TURN_BYTES: usize = 32 * 1024;

type FrameOrError = Result<Frame<Bytes>, BodyError>;

/// The bytes of `source` in the format gzip, followed by its trailers or its error.
pub(super) struct GzipBody<B> {
    pub(super) source: B,
    /// The compressed bytes that were returned so far.
    pub(super) sent_bytes: u64,
    /// None after the end of the source.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// Whether the encoder has input that the client cannot decode yet.
    needs_flush: bool,
    /// What the encoder has not got of the source's last frame.
    unread: Bytes,
    /// The bytes that may be compressed before the next pause.
    turn_left: usize,
    /// The trailers or the error of the source, which follow the last bytes.
    last: Option<FrameOrError>,
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> GzipBody<B> {
    pub(super) fn new(source: B) -> Self {
        GzipBody {
            source,
            sent_bytes: 0,
            encoder: Some(GzEncoder::new(Vec::new(), LEVEL)),
            needs_flush: false,
            unread: Bytes::new(),
            turn_left: TURN_BYTES,
            last: None,
        }
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.last.is_none()
    }

    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<FrameOrError>> {
        let Some(encoder) = &mut self.encoder else {
            return Poll::Ready(self.last.take());
        };

        let has_ended = loop {
            if self.turn_left == 0 {
                self.turn_left = TURN_BYTES;
                // Unlike a plain wake-up, this resumes only after the runtime has polled its sockets.
                if pin!(tokio::task::yield_now()).poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }

            let frame = if self.unread.is_empty() {
                Pin::new(&mut self.source).poll_frame(cx)
            } else {
                Poll::Ready(Some(Ok(Frame::data(mem::take(&mut self.unread)))))
            };
            match frame {
                Poll::Pending if !self.needs_flush => return Poll::Pending,
                Poll::Pending => {
                    encoder.flush()?;
                    self.needs_flush = false;
                    break false;
                }
                // Without the end of the format, so that the client sees that bytes are missing.
                Poll::Ready(Some(Err(error))) => {
                    encoder.flush()?;
                    self.last = Some(Err(error));
                    break true;
                }
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(mut data) => {
                        self.unread = data.split_off(data.len().min(self.turn_left));
                        self.turn_left -= data.len();
                        encoder.write_all(&data)?;
                        self.needs_flush = true;
                    }
                    Err(trailers) => self.last = Some(Ok(trailers)),
                },
                Poll::Ready(None) => {
                    encoder.try_finish()?;
                    break true;
                }
            }

            if self.last.is_some() || (self.unread.is_empty() && self.source.is_end_stream()) {
                encoder.try_finish()?;
                break true;
            }
            if encoder.get_ref().len() >= FRAME_BYTES {
                break false;
            }
        };

        let compressed = mem::take(encoder.get_mut());
        if has_ended {
            self.encoder = None;
        }
        self.sent_bytes += compressed.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(compressed.into()))))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::task::{Wake, Waker};

    use flate2::write::GzDecoder;
    use http::HeaderMap;
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    trait Source: Body<Data = Bytes, Error = BodyError> + Unpin {}
    impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Source for B {}

    fn channel() -> (UnboundedSender<FrameOrError>, GzipBody<impl Source>) {
        let (sender, mut receiver) = unbounded_channel();
        let frames = futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx));
        (sender, GzipBody::new(StreamBody::new(frames)))
    }

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    /// Decodes the bytes that are ready, and returns what follows them.
    fn drain(
        body: &mut GzipBody<impl Source>,
        decoder: &mut GzDecoder<Vec<u8>>,
    ) -> Poll<Option<FrameOrError>> {
        loop {
            let woken = Arc::new(Woken::default());
            match body.poll_frame(&mut Context::from_waker(&Waker::from(Arc::clone(&woken)))) {
                Poll::Pending if woken.0.load(Relaxed) => {}
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    decoder.write_all(frame.data_ref().unwrap()).unwrap();
                    decoder.flush().unwrap();
                }
                other => return other,
            }
        }
    }

    #[test]
    fn all_that_has_arrived_can_be_decoded_at_each_pause() {
        let mut random = fastrand::Rng::with_seed(1);
        let (sender, mut body) = channel();
        let mut decoder = GzDecoder::new(Vec::new());
        let mut sent = Vec::new();

        for _ in 0..30 {
            for _ in 0..random.usize(1..4) {
                let length = random.choice([0, 1, 300, 32_768, 70_000]).unwrap();
                let chunk: Vec<u8> = (0..length).map(|_| random.u8(..128)).collect();
                sent.extend_from_slice(&chunk);
                sender.send(Ok(Frame::data(chunk.into()))).unwrap();
            }
            assert!(drain(&mut body, &mut decoder).is_pending());
            assert_eq!(decoder.get_ref().len(), sent.len());
        }

        drop(sender);
        assert!(matches!(drain(&mut body, &mut decoder), Poll::Ready(None)));
        assert_eq!(decoder.finish().unwrap(), sent);
    }

    #[test]
    fn a_large_frame_is_compressed_in_turns() {
        let text = Bytes::from(vec![b'a'; 10 * TURN_BYTES]);
        let source = http_body_util::Full::new(text).map_err(|never| match never {});
        let mut body = GzipBody::new(source);

        let mut pauses = 0;
        while !body.is_end_stream() {
            let polled = body.poll_frame(&mut Context::from_waker(Waker::noop()));
            pauses += usize::from(polled.is_pending());
        }
        assert_eq!(pauses, 9);
    }

    #[test]
    fn trailers_follow_a_whole_body_and_an_error_an_unfinished_one() {
        for last in [Ok(Frame::trailers(HeaderMap::new())), Err("reset".into())] {
            let is_whole = last.is_ok();
            let (sender, mut body) = channel();
            sender.send(Ok(Frame::data("text".into()))).unwrap();
            sender.send(last).unwrap();

            let mut decoder = GzDecoder::new(Vec::new());
            let Poll::Ready(Some(last)) = drain(&mut body, &mut decoder) else {
                panic!("the last frame is lost");
            };
            assert_eq!(last.is_ok(), is_whole);
            assert_eq!(decoder.get_ref(), b"text");
            assert_eq!(decoder.finish().is_ok(), is_whole);
            assert!(body.is_end_stream());
        }
    }
}
