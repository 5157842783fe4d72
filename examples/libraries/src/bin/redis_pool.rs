//! A pool of redis-rs connections that follows the instance of `redis` with the tag `primary`.

use std::sync::LazyLock;
use std::time::Duration;

use callboard::Client;
use callboard::balance::{PickRequest, Policy};
use callboard::call::Connector;
use deadpool::managed::{Manager, Metrics, Pool, RecycleError, RecycleResult};
use redis::RedisConnectionInfo;
use redis::aio::MultiplexedConnection;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The database, the user and the password.
static SETTINGS: LazyLock<RedisConnectionInfo> = LazyLock::new(RedisConnectionInfo::default);

struct Primary(Connector);

impl Manager for Primary {
    type Type = MultiplexedConnection;
    type Error = Error;

    async fn create(&self) -> Result<MultiplexedConnection, Error> {
        let stream = self.0.connect(&PickRequest::any()).await?;
        let (connection, driver) = MultiplexedConnection::new(&SETTINGS, stream).await?;
        tokio::spawn(driver);
        Ok(connection)
    }

    /// Fails when the SDK has ended the connection, so that the pool opens another.
    async fn recycle(
        &self,
        connection: &mut MultiplexedConnection,
        _: &Metrics,
    ) -> RecycleResult<Error> {
        redis::cmd("PING")
            .exec_async(connection)
            .await
            .map_err(|error| RecycleError::Backend(error.into()))
    }
}

async fn visit(pool: &Pool<Primary>) -> Result<u64, Error> {
    let mut connection = pool.get().await.map_err(|error| error.to_string())?;
    Ok(redis::cmd("INCR")
        .arg("visits")
        .query_async(&mut *connection)
        .await?)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let primary =
        Client::from_env()?.balancer("primary.redis.service.consul", Policy::default())?;
    // Its connections end when another instance becomes the primary.
    let connector = Connector::new(primary);
    let pool = Pool::builder(Primary(connector)).build()?;

    loop {
        match visit(&pool).await {
            Ok(visits) => println!("visits: {visits}"),
            Err(error) => eprintln!("the write failed: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
