//! The least that a proxy on the sidecar's libraries needs: `callboard-floor http1|http2 LISTEN
//! INSTANCE`.
//!
//! It has one thread, and one connection to the instance for each client. It has no balancing,
//! retries, timeouts or metrics, and changes no header. `sidecar/benches/proxy.py` runs it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;

use anyhow::{Result, bail};
use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Socket = TokioIo<TcpStream>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (is_http2, listen, instance) = match arguments.as_slice() {
        [protocol, listen, instance] if protocol == "http1" => (false, listen, instance),
        [protocol, listen, instance] if protocol == "http2" => (true, listen, instance),
        _ => bail!("usage: callboard-floor http1|http2 LISTEN INSTANCE"),
    };

    let listener = TcpListener::bind(listen).await?;
    let accepting = accept(listener, instance.parse()?, is_http2);
    LocalSet::new().run_until(accepting).await
}

async fn accept(listener: TcpListener, instance: SocketAddr, is_http2: bool) -> Result<()> {
    loop {
        let (caller, _address) = listener.accept().await?;
        let instance = TcpStream::connect(instance).await?;
        caller.set_nodelay(true)?;
        instance.set_nodelay(true)?;

        // The load generator reports the requests that fail, so nothing reads a task's result.
        let caller = TokioIo::new(caller);
        let instance = TokioIo::new(instance);
        if is_http2 {
            spawn_local(forward_http2(caller, instance));
        } else {
            spawn_local(forward_http1(caller, instance));
        }
    }
}

async fn forward_http1(caller: Socket, instance: Socket) -> hyper::Result<()> {
    let (sender, connection) = client::conn::http1::handshake(instance).await?;
    spawn_local(connection);

    let sender = Rc::new(RefCell::new(sender));
    let forward = service_fn(|request| {
        let sender = Rc::clone(&sender);
        async move {
            poll_fn(|cx| sender.borrow_mut().poll_ready(cx)).await?;
            let response = sender.borrow_mut().send_request(request);
            response.await
        }
    });
    let server = server::conn::http1::Builder::new();
    server.serve_connection(caller, forward).await
}

async fn forward_http2(caller: Socket, instance: Socket) -> hyper::Result<()> {
    let (sender, connection) =
        client::conn::http2::handshake(TokioExecutor::new(), instance).await?;
    spawn_local(connection);

    let sender = RefCell::new(sender);
    let forward = service_fn(|request| sender.borrow_mut().send_request(request));
    let server = server::conn::http2::Builder::new(TokioExecutor::new());
    server.serve_connection(caller, forward).await
}
