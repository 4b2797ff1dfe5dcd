use std::time::Duration;

use celeriac::{App, AppBuilder, TaskCall};
use celeriac_testkit::{Postgres, postgres};
use tokio::net::TcpStream;
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::{Client, Config, Connection, NoTls};

pub const DEADLINE: Duration = Duration::from_secs(90);

#[celeriac::task(name = "add")]
pub async fn add(x: i64, y: i64) -> i64 {
    x + y
}

#[celeriac::task(name = "total")]
pub async fn total(numbers: Vec<i64>) -> i64 {
    numbers.iter().sum()
}

/// A call that the broker's table shows by this id.
pub fn call(id: &str) -> TaskCall<i64> {
    add::new(1, 2).task_id(id)
}

/// An empty database.
pub struct Database<'a> {
    pub server: &'a Postgres,
    pub name: String,
}

impl Database<'static> {
    pub fn new() -> Self {
        Database::on(postgres())
    }
}

impl<'a> Database<'a> {
    pub fn on(server: &'a Postgres) -> Self {
        Database { server, name: server.fresh_database() }
    }

    pub fn url(&self) -> String {
        self.server.url(&self.name)
    }

    pub fn builder(&self) -> AppBuilder {
        let results = format!("memory://{}", self.name);
        App::builder("shop").broker(self.url()).result_backend(results).task(add).task(total)
    }

    pub fn app(&self) -> App {
        self.builder().build().unwrap()
    }

    pub async fn client(&self) -> Client {
        client(&self.url()).await
    }

    pub fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.name, statements)
    }

    /// An expression for each committed message, in their order.
    pub fn messages(&self, expression: &str) -> String {
        self.sql(&format!("SELECT string_agg({expression}, ' ' ORDER BY id) FROM celeriac.message"))
    }
}

pub async fn connect(url: &str) -> (Client, Connection<TcpStream, NoTlsStream>) {
    let config: Config = url.parse().unwrap();
    let stream = TcpStream::connect(("127.0.0.1", config.get_ports()[0])).await.unwrap();
    stream.set_nodelay(true).unwrap();
    config.connect_raw(stream, NoTls).await.unwrap()
}

pub async fn client(url: &str) -> Client {
    let (client, connection) = connect(url).await;
    tokio::spawn(connection);
    client
}

pub async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("it hangs")
}
