//! Connections of the mesh at a tonic server.

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::from_fn;
use tonic::service::Routes;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tower::util::MapRequestLayer;

use crate::axum::mesh::enforce;
use crate::mesh::{Caller, MeshStream};

impl Connected for MeshStream {
    type ConnectInfo = (Caller, TcpConnectInfo);

    fn connect_info(&self) -> Self::ConnectInfo {
        (self.peer().clone(), self.tcp().connect_info())
    }
}

/// Puts the intentions in front of the routes.
pub(super) fn enforced(routes: Routes) -> Routes {
    let router = Router::new().fallback_service(routes.into_axum_router());
    Routes::from(router.layer(from_fn(enforce)).layer(MapRequestLayer::new(split_connect_info))).prepare()
}

fn split_connect_info(mut request: Request) -> Request {
    if let Some((caller, tcp)) = request.extensions_mut().remove::<(Caller, TcpConnectInfo)>() {
        request.extensions_mut().insert(ConnectInfo(caller));
        request.extensions_mut().insert(tcp);
    }
    request
}
