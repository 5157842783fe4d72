//! The callers, each as an application would write it. A peer without a balancer calls the instances
//! in turn.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use callboard::Cause;
use callboard::balance::{Endpoint, Policy};
use callboard::tower::BalanceLayer;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body::Body;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::client::GrpcService;
use tonic_prost::ProstCodec;
use tower::{Layer as _, ServiceExt as _, service_fn};

use crate::measure::{SERVICE, Setting};
use crate::servers::{GRPC_PATH, HTTP_PATH};

/// Makes a number of calls, one after the other.
pub type Calls = Arc<dyn Fn(usize) -> BoxFuture<'static, Result<(), Cause>> + Send + Sync>;

type HyperClient<C> = hyper_util::client::legacy::Client<C, Empty<Bytes>>;

#[derive(Clone, Copy)]
pub enum Caller {
    Reqwest,
    ReqwestBlocking,
    Hyper,
    HyperTls,
    Tonic,
    Connect,
    SdkService,
    SdkBlocking,
    SdkReqwest,
    SdkHyper,
    SdkTower,
    SdkTonic,
    SdkConnect,
}

impl Caller {
    pub async fn prepare(
        self,
        setting: Setting,
        addresses: Vec<SocketAddr>,
    ) -> Result<Calls, Cause> {
        let length = setting.response.len();
        let urls = |scheme| addresses.iter().map(move |it| url(scheme, it));
        let client = || setting.client().build();

        Ok(match self {
            Self::Reqwest => plain_reqwest(urls("http").collect(), length)?,
            Self::ReqwestBlocking => blocking_reqwest(urls("http").collect(), length).await?,
            Self::Hyper => hyper(tcp(), urls("http"), length)?,
            Self::HyperTls => {
                let tls = hyper_rustls::HttpsConnector::from((tcp(), setting.tls.client));
                hyper(tls, urls("https"), length)?
            }
            Self::Tonic => {
                let endpoints = urls("http").map(tonic::transport::Endpoint::from_shared);
                let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
                let channel = tonic::transport::Channel::balance_list(endpoints.into_iter());
                grpc(channel, length)
            }
            Self::Connect => connect(addresses),
            Self::SdkService => sdk_service(&client()?, length)?,
            Self::SdkBlocking => sdk_blocking(setting.client(), length)?,
            Self::SdkReqwest => sdk_reqwest(&client()?, length)?,
            Self::SdkHyper => {
                let connector = callboard::hyper::Connector::new(&client()?);
                hyper(connector, [url("http", SERVICE)], length)?
            }
            Self::SdkTower => sdk_tower(&client()?, length)?,
            Self::SdkTonic => {
                let channel = callboard::tonic::Channel::of(&client()?, SERVICE, Policy::default());
                grpc(channel?, length)
            }
            Self::SdkConnect => sdk_connect(client()?),
        })
    }
}

fn plain_reqwest(urls: Vec<String>, length: usize) -> Result<Calls, Cause> {
    let client = reqwest::Client::builder().no_proxy().build()?;
    Ok(repeat(length, move |turn| {
        let response = client.get(&urls[turn % urls.len()]).send();
        async { Ok(response.await?.bytes().await?.len()) }
    }))
}

fn sdk_reqwest(client: &callboard::Client, length: usize) -> Result<Calls, Cause> {
    let plain = reqwest::Client::builder().no_proxy().build()?;
    let client = reqwest_middleware::ClientBuilder::new(plain)
        .with(callboard::reqwest::Balance::new(client))
        .build();
    let url = url("http", SERVICE);
    Ok(repeat(length, move |_| {
        let response = client.get(&url).send();
        async { Ok(response.await?.bytes().await?.len()) }
    }))
}

fn sdk_service(client: &callboard::Client, length: usize) -> Result<Calls, Cause> {
    let service = client.service(SERVICE)?;
    Ok(repeat(length, move |_| {
        let request = service.get(HTTP_PATH);
        async { Ok(request.send().await?.bytes().await?.len()) }
    }))
}

async fn blocking_reqwest(urls: Vec<String>, length: usize) -> Result<Calls, Cause> {
    let build = || reqwest::blocking::Client::builder().no_proxy().build();
    let client = tokio::task::spawn_blocking(build).await??;
    Ok(repeat_on_thread(length, move |turn| {
        Ok(client.get(&urls[turn % urls.len()]).send()?.bytes()?.len())
    }))
}

fn sdk_blocking(settings: callboard::ClientBuilder, length: usize) -> Result<Calls, Cause> {
    let service = callboard::blocking::Client::new(settings)?.service(SERVICE)?;
    Ok(repeat_on_thread(length, move |_| {
        Ok(service.get(HTTP_PATH).send()?.bytes()?.len())
    }))
}

fn hyper(
    connector: impl Connect + Clone + Send + Sync + 'static,
    urls: impl IntoIterator<Item = String>,
    length: usize,
) -> Result<Calls, Cause> {
    let client = hyper_client(connector);
    let uris = urls.into_iter().map(Uri::try_from);
    let uris = uris.collect::<Result<Vec<_>, _>>()?;
    Ok(repeat(length, move |turn| {
        let response = client.get(uris[turn % uris.len()].clone());
        async { body_length(response.await?).await }
    }))
}

/// Balances over hyper's client.
fn sdk_tower(client: &callboard::Client, length: usize) -> Result<Calls, Cause> {
    let hyper = hyper_client(tcp());
    let maker = service_fn(move |endpoint: Arc<Endpoint>| {
        let uri = Uri::try_from(url("http", endpoint.authority())).expect("it is an IP address");
        let service = hyper.clone().map_request(move |mut request: Request<_>| {
            *request.uri_mut() = uri.clone();
            request
        });
        std::future::ready(Ok::<_, Infallible>(service))
    });

    let service = BalanceLayer::http(client.balancer(SERVICE, Policy::default())?).layer(maker);
    Ok(repeat(length, move |_| {
        let response = service.clone().oneshot(Request::new(Empty::new()));
        async { body_length(response.await?).await }
    }))
}

/// Does what the generated code of a method does.
fn grpc<C>(channel: C, length: usize) -> Calls
where
    C: GrpcService<tonic::body::Body, Future: Send> + Clone + Send + Sync + 'static,
    C::ResponseBody: Body<Data = Bytes, Error: Into<Cause>> + Send + 'static,
{
    repeat(length, move |_| {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        async move {
            grpc.ready().await.map_err(Into::into)?;
            let path = PathAndQuery::from_static(GRPC_PATH);
            let codec = ProstCodec::<(), Bytes>::default();
            let response = grpc.unary(tonic::Request::new(()), path, codec).await?;
            Ok(response.into_inner().len())
        }
    })
}

fn connect(addresses: Vec<SocketAddr>) -> Calls {
    repeat(1, move |turn| {
        let address = addresses[turn % addresses.len()];
        async move { exchange_byte(TcpStream::connect(address).await?).await }
    })
}

fn sdk_connect(client: callboard::Client) -> Calls {
    repeat(1, move |_| {
        let client = client.clone();
        async move { exchange_byte(client.connect(SERVICE).await?).await }
    })
}

/// Repeats a call, which gets its number and returns the length of its response.
fn repeat<F>(length: usize, call: impl Fn(usize) -> F + Send + Sync + 'static) -> Calls
where
    F: Future<Output = Result<usize, Cause>> + Send,
{
    let call = Arc::new(call);
    Arc::new(move |count| {
        let call = Arc::clone(&call);
        Box::pin(async move {
            for turn in 0..count {
                assert_eq!(call(turn).await?, length);
            }
            Ok(())
        })
    })
}

/// As [`repeat`], for a call that blocks.
fn repeat_on_thread(
    length: usize,
    call: impl Fn(usize) -> Result<usize, Cause> + Send + Sync + 'static,
) -> Calls {
    let call = Arc::new(call);
    Arc::new(move |count| {
        let call = Arc::clone(&call);
        let thread = tokio::task::spawn_blocking(move || {
            for turn in 0..count {
                assert_eq!(call(turn)?, length);
            }
            Ok(())
        });
        thread.map(|joined| joined?).boxed()
    })
}

async fn exchange_byte(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<usize, Cause> {
    stream.write_u8(0).await?;
    Ok(stream.read(&mut [0]).await?)
}

async fn body_length(response: Response<impl Body<Error: Into<Cause>>>) -> Result<usize, Cause> {
    let body = response.collect().await.map_err(Into::into)?;
    Ok(body.to_bytes().len())
}

fn hyper_client<C: Connect + Clone>(connector: C) -> HyperClient<C> {
    hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(connector)
}

fn tcp() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.enforce_http(false);
    connector
}

fn url(scheme: &str, authority: impl std::fmt::Display) -> String {
    format!("{scheme}://{authority}{HTTP_PATH}")
}
