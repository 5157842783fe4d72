//! Moves bodies that are too large for memory between a connection and a thread, or another
//! connection.

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::stream;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::request::body::RequestBody;
use crate::response::body::ResponseBody;
use crate::response::reply::Failure;

/// How long the other side may send or accept nothing.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(60);
/// The size of a written piece, in bytes.
const PIECE: usize = 64 << 10;
/// The maximum number of pieces that wait.
const PIECES_MAX: usize = 4;

/// Passes a request body to a consumer, whose pieces end early if the body breaks off. What the
/// consumer does not take stays in the body.
pub(crate) async fn upload<T, F>(
    body: Option<&mut RequestBody>,
    consume: impl FnOnce(mpsc::Receiver<Bytes>) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let feed = async move {
        let Some(body) = body else {
            return io::Result::Ok(());
        };
        while let Some(piece) = next_piece(body.ask()).await?
            && sender.send(piece).await.is_ok()
        {}
        Ok(())
    };
    tokio::select! {
        Err(error) = feed => Err(Failure::Incomplete(error.to_string())),
        consumed = consume(pieces) => consumed,
    }
}

/// The body of another node's response, as that of this node's.
pub(crate) fn forwarded(body: Incoming) -> ResponseBody {
    ResponseBody::download(stream::try_unfold(body, |mut body| async move {
        Ok(next_piece(&mut body).await?.map(|piece| (piece, body)))
    }))
}

/// A body that a thread writes as fast as the client reads it.
pub(crate) fn written_by(
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> ResponseBody {
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let thread = tokio::task::spawn_blocking(move || {
        let mut to = BufWriter::with_capacity(PIECE, PieceWriter(Some(sender)));
        write(&mut to)?;
        to.flush()
    });
    ResponseBody::download(stream::try_unfold(
        (pieces, thread),
        |(mut pieces, thread)| async move {
            match pieces.recv().await {
                Some(piece) => Ok(Some((piece, (pieces, thread)))),
                None => thread.await?.map(|()| None),
            }
        },
    ))
}

async fn next_piece(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    let silent = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no data for {IDLE_MAX:?}"));
    while let Some(frame) = tokio::time::timeout(IDLE_MAX, body.frame())
        .await
        .map_err(silent)?
    {
        if let Ok(piece) = frame.map_err(io::Error::other)?.into_data() {
            return Ok(Some(piece));
        }
    }
    Ok(None)
}

/// Has no sender after the first failure, so that later writes do not wait again.
struct PieceWriter(Option<mpsc::Sender<Bytes>>);

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sender = self.0.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let sent = Handle::current()
            .block_on(sender.send_timeout(Bytes::copy_from_slice(bytes), IDLE_MAX));
        sent.map_err(io::Error::other)?;
        self.0 = Some(sender);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the pieces of [`upload`] on a thread.
pub(crate) struct PieceReader {
    current: Bytes,
    rest: mpsc::Receiver<Bytes>,
}

impl PieceReader {
    pub(crate) fn new(pieces: mpsc::Receiver<Bytes>) -> PieceReader {
        PieceReader {
            current: Bytes::new(),
            rest: pieces,
        }
    }
}

impl Read for PieceReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty()
            && let Some(next) = self.rest.blocking_recv()
        {
            self.current = next;
        }
        (&mut self.current).reader().read(to)
    }
}
