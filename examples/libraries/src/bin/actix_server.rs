//! An actix-web server that registers as `shop`, passes requests on to the primary of `stock`, and
//! drains before it stops.
//!
//! Each of actix-web's workers has its own runtime. They share one client.

use actix_web::error::ErrorBadGateway;
use actix_web::{App, HttpResponse, HttpServer, web};
use callboard::{Client, Drain, Service, ServiceClient};

async fn stock(stock: web::Data<ServiceClient>) -> actix_web::Result<HttpResponse> {
    let response = stock
        .get("/")
        .send()
        .await
        .and_then(|response| response.error_for_status());
    Ok(HttpResponse::Ok().streaming(response.map_err(ErrorBadGateway)?.bytes_stream()))
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let shutdown = callboard::signal::shutdown();
    let client = Client::from_env()?;
    let primary = web::Data::new(client.service("primary.stock.service.consul")?);

    let server = HttpServer::new(move || {
        App::new()
            .app_data(primary.clone())
            .route("/", web::get().to(stock))
    });
    // The server must outlast the signal until callers have left.
    let server = server.disable_signals().bind("127.0.0.1:0")?;
    let address = server.addrs()[0];
    let server = server.run();
    let handle = server.handle();
    let serving = actix_web::rt::spawn(server);

    let service = Service::new("shop")
        .address("127.0.0.1")
        .port(address.port());
    let me = client.register(service).await?;
    println!("{address}");

    shutdown.await;
    me.drain_with(Drain::default(), async { handle.stop(true).await })
        .await;
    Ok(serving.await??)
}
