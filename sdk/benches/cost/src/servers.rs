//! The servers, each as an application would write it. They end with their runtime.

use std::io;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::Request;
use axum::routing::{get, post};
use axum::serve::{Listener, ListenerExt as _};
use bytes::Bytes;
use callboard::axum::Serve;
use callboard::{Cause, Service};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic_prost::ProstCodec;

use crate::measure::{SERVICE, Setting};

pub const HTTP_PATH: &str = "/hello";
/// Not a method of gRPC's health service, whose calls the SDK's servers do not report.
pub const GRPC_PATH: &str = "/cost.Greeter/Hello";

#[derive(Clone, Copy)]
pub enum Server {
    Axum,
    AxumTls,
    Tonic,
    /// Sends back what a connection receives.
    Echo,
    SdkAxum,
    SdkMesh,
    SdkTonic,
}

impl Server {
    /// Starts and registers an instance.
    pub async fn start(self, setting: Setting) -> Result<SocketAddr, Cause> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let router = http_router(setting.response.clone());
        let routes = grpc_routes(setting.response.clone());

        match self {
            Self::SdkAxum => {
                return register(callboard::axum::serve(listener, router), &setting).await;
            }
            Self::SdkMesh => {
                return register(callboard::axum::serve(listener, router).mesh(), &setting).await;
            }
            Self::SdkTonic => {
                return register(callboard::tonic::serve(listener, routes), &setting).await;
            }
            Self::Axum => {
                tokio::spawn(axum::serve(listener.tap_io(set_nodelay), router).into_future());
            }
            Self::AxumTls => {
                let acceptor = setting.tls.server.into();
                let listener = TlsListener { listener, acceptor };
                tokio::spawn(axum::serve(listener, router).into_future());
            }
            Self::Tonic => {
                let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
                let server = tonic::transport::Server::builder();
                tokio::spawn(server.serve_with_incoming(routes, incoming));
            }
            Self::Echo => {
                tokio::spawn(echo(listener));
            }
        }

        let id = format!("{SERVICE}-{}", address.port());
        setting.registry.add(SERVICE, &id, address.port());
        Ok(address)
    }
}

async fn register(serve: Serve, setting: &Setting) -> Result<SocketAddr, Cause> {
    let client = setting.client().build()?;
    let serving = serve
        .register(&client, Service::new(SERVICE))
        .start()
        .await?;
    let address = serving.address();

    tokio::spawn(async move {
        let _serving = serving;
        std::future::pending::<()>().await;
    });
    Ok(address)
}

fn http_router(response: Bytes) -> Router {
    Router::new().route(HTTP_PATH, get(|| async { response }))
}

fn grpc_routes(response: Bytes) -> Routes {
    let handler = post(|request| unary(request, response));
    Routes::from(Router::new().route(GRPC_PATH, handler)).prepare()
}

/// Does what the generated code of a method does.
async fn unary(request: Request, response: Bytes) -> http::Response<tonic::body::Body> {
    let method = tower::service_fn(|_: tonic::Request<()>| {
        std::future::ready(Ok(tonic::Response::new(response.clone())))
    });
    let mut grpc = tonic::server::Grpc::new(ProstCodec::default());
    grpc.unary(method, request).await
}

async fn echo(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let (mut reader, mut writer) = stream.split();
            tokio::io::copy(&mut reader, &mut writer).await
        });
    }
}

/// The SDK's servers set this option too.
fn set_nodelay(stream: &mut TcpStream) {
    stream.set_nodelay(true).expect("the socket is open");
}

struct TlsListener {
    listener: TcpListener,
    acceptor: TlsAcceptor,
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (mut stream, address) = Listener::accept(&mut self.listener).await;
            set_nodelay(&mut stream);

            // hyper abandons a handshake when another connection becomes free first.
            if let Ok(stream) = self.acceptor.accept(stream).await {
                return (stream, address);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
