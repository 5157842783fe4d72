//! The routes of an application, over HTTP/1.1 and gRPC.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{self, Receiver, Sender, error::SendError};
use tokio::time::sleep;

use super::Application;
use crate::plain_proxy::world::{Habit, Protocol, Route};
use crate::plain_proxy::{Error, wire};

/// The size of a message of a download.
const PIECE_BYTES: usize = 64 * 1024;
/// A flood comes in parts, so that other calls do not wait for the CPU of a debug build.
const MESSAGES_AT_ONCE: usize = 400;
const PAUSE_AFTER_MESSAGES: Duration = Duration::from_millis(100);
/// Far longer than its clients wait. Without an end, HAProxy's calls would use up the open files.
const HUNG_MS: u64 = 30_000;
/// Longer than any world.
const NEVER_MS: u64 = 3_600_000;

pub(super) async fn serve(listener: TcpListener, application: &Application) -> Result<(), Error> {
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(serve_connection(stream, application.clone()));
    }
}

/// An error ends only this connection, and its client reports it.
async fn serve_connection(stream: TcpStream, application: Application) -> Result<(), Error> {
    let age_max_ms = match application.service.habit {
        Habit::Retires { after_ms } => after_ms,
        _ => NEVER_MS,
    };
    let stopping = application.stopping.clone();

    let builder = Builder::new(TokioExecutor::new());
    let routes = service_fn(move |request| respond(request, application.clone()));
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), routes));
    tokio::select! {
        result = connection.as_mut() => return result,
        () = sleep(Duration::from_millis(age_max_ms)) => {}
        () = stopping.cancelled() => {}
    }

    connection.as_mut().graceful_shutdown();
    connection.await
}

async fn respond(
    request: Request<Incoming>,
    application: Application,
) -> Result<Response<Frames>, Error> {
    let service = application.service;
    let is_grpc = service.protocol == Protocol::Grpc;

    // Checks and other services use the quick route, also where no client does.
    let name = request.uri().path().strip_prefix(wire::PATH);
    let route = (service.clients.iter().map(|client| client.route))
        .find(|route| Some(route.name()) == name)
        .unwrap_or(Route::Quick);

    // HAProxy does not pass on that a client has left, so a stop would wait for hung calls.
    let _in_flight = (route != Route::Hung).then(|| application.in_flight.token());

    let mut upload = request.into_body();
    while upload.frame().await.transpose()?.is_some() {}
    let work_ms = match route {
        Route::Hung => HUNG_MS,
        _ => route.work_ms(),
    };
    sleep(Duration::from_millis(work_ms)).await;

    if let (Route::Nested { .. }, Some(dependency)) = (route, &application.dependency)
        && let Err(error) = dependency.call(Route::Quick, None).await
    {
        return Ok(failure(is_grpc, &format!("its own call failed: {error}"))?);
    }

    let mut response = if route == Route::Failing {
        failure(is_grpc, "this route always fails")?
    } else {
        success(route, &application)?
    };
    let name = HeaderValue::from_static(service.name);
    response.headers_mut().insert(wire::SERVED_BY, name);
    Ok(response)
}

fn failure(is_grpc: bool, text: &str) -> http::Result<Response<Frames>> {
    let (sender, receiver) = mpsc::channel(1);
    let response = if is_grpc {
        Response::builder()
            .header("content-type", "application/grpc")
            .header("grpc-status", "13")
            .header("grpc-message", text.replace(char::is_control, " "))
    } else {
        let frame = Frame::data(Bytes::from(text.to_owned()));
        sender.try_send(frame).expect("the channel is empty");
        Response::builder()
            .status(500)
            .header("content-length", text.len())
    };
    drop(sender);
    response.body(Frames(receiver))
}

fn success(route: Route, application: &Application) -> http::Result<Response<Frames>> {
    let is_grpc = application.service.protocol == Protocol::Grpc;
    let length = match route {
        Route::Sampled { .. } | Route::Unread { .. } | Route::Subscription { .. } => None,
        Route::Download { megabytes } => Some(megabytes << 20),
        _ => Some(wire::SMALL_MESSAGE.len()),
    };

    let (sender, receiver) = mpsc::channel(16);
    let writing = write_body(route, is_grpc, sender);
    if length.is_some() {
        application.in_flight.spawn(writing);
    } else {
        tokio::spawn(writing);
    }

    let response = match length {
        _ if is_grpc => Response::builder().header("content-type", "application/grpc"),
        Some(length) => Response::builder().header("content-length", length),
        None => Response::builder().header("content-type", "text/event-stream"),
    };
    response.body(Frames(receiver))
}

/// Fails when the client has left.
async fn write_body(
    route: Route,
    is_grpc: bool,
    sender: Sender<Frame<Bytes>>,
) -> Result<(), SendError<Frame<Bytes>>> {
    match route {
        Route::Download { megabytes } => {
            let piece = wire::message(PIECE_BYTES);
            for _ in 0..(megabytes << 20) / PIECE_BYTES {
                sender.send(Frame::data(piece.clone())).await?;
            }
        }
        Route::Sampled { messages } | Route::Unread { messages } => {
            // Each message is a frame of its own, as with grpc-go.
            for number in 1..=messages {
                sender.send(Frame::data(wire::SMALL_MESSAGE)).await?;
                if number % MESSAGES_AT_ONCE == 0 {
                    sleep(PAUSE_AFTER_MESSAGES).await;
                }
            }
            sender.closed().await;
        }
        Route::Subscription { every_ms } => loop {
            sender.send(Frame::data(wire::SMALL_MESSAGE)).await?;
            sleep(Duration::from_millis(every_ms)).await;
        },
        _ => sender.send(Frame::data(wire::SMALL_MESSAGE)).await?,
    }

    if is_grpc {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        sender.send(Frame::trailers(trailers)).await?;
    }
    Ok(())
}

/// A body that another task writes.
struct Frames(Receiver<Frame<Bytes>>);

impl Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|frame| frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_closed() && self.0.is_empty()
    }
}
