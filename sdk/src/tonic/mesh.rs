//! Connections of the mesh at a tonic server.

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use tokio_util::either::Either;
use tonic::service::Routes;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tower::service_fn;

use crate::axum::mesh::{Accepted, Peer, enforce};
use crate::mesh::{Caller, MeshStream};

impl Connected for MeshStream {
    type ConnectInfo = (Caller, TcpConnectInfo);

    fn connect_info(&self) -> Self::ConnectInfo {
        (self.peer().clone(), self.tcp().connect_info())
    }
}

impl Connected for Accepted {
    type ConnectInfo = (Peer, TcpConnectInfo);

    fn connect_info(&self) -> Self::ConnectInfo {
        let tcp = match &self.stream {
            Either::Left(stream) => stream.tcp(),
            Either::Right(stream) => stream,
        };
        (self.peer.clone(), tcp.connect_info())
    }
}

/// Puts the intentions in front of the routes.
pub(super) fn enforced(routes: Routes) -> Routes {
    let router = routes.into_axum_router();
    let service = service_fn(move |request| enforce(split_connect_info(request), router.clone()));
    Routes::from(Router::new().fallback_service(service)).prepare()
}

fn split_connect_info(mut request: Request) -> Request {
    if let Some((peer, tcp)) = request.extensions_mut().remove::<(Peer, TcpConnectInfo)>() {
        request.extensions_mut().insert(ConnectInfo(peer));
        request.extensions_mut().insert(tcp);
    }
    request
}
