//! Starts the monitor: opens its port and its history, and then runs its loops and its web server.

use std::net::SocketAddr;
use std::sync::Arc;

use celeriac_broker::StandardFeature;
use celeriac_worker::wall::now;
use tokio::net::{TcpListener, lookup_host};

use crate::app::Client;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::history::{History, Limits, timeline};
use crate::monitor::Monitor;
use crate::options::Options;
use crate::{collect, token, web};

/// A monitor that has its port and its history.
pub struct Server {
    monitor: Arc<Monitor>,
    listener: TcpListener,
    address: SocketAddr,
    token: Option<String>,
}

impl Server {
    /// Checks the options, listens and opens the history. It does not need the broker yet.
    ///
    /// # Errors
    /// [`Error::Usage`], [`Error::Listen`] or [`Error::Open`].
    pub async fn open(client: Client, options: Options) -> Result<Self, Error> {
        options.check()?;
        let broker = client.producer().control_publisher().transport();
        if !broker.supports(StandardFeature::Broadcast) {
            let name = broker.name();
            return Err(Error::Usage(format!(
                "the {name} transport does not support events; set celeriac_control_url to the same URL \
                 as on the workers"
            )));
        }
        // As in Flower, an empty address means all.
        let host = Some(options.address.trim_matches(['[', ']']))
            .filter(|host| !host.is_empty())
            .unwrap_or("0.0.0.0");
        let failed =
            |error| Error::Listen { address: format!("{}:{}", options.address, options.port), error };
        let addresses: Vec<_> = lookup_host((host, options.port)).await.map_err(failed)?.collect();
        if !options.has_login() && !addresses.iter().all(|address| address.ip().is_loopback()) {
            return Err(Error::Usage(format!(
                "anyone who can reach {host} could read and control the cluster; add --basic-auth or \
                 --auth-header"
            )));
        }
        let listener = TcpListener::bind(&*addresses).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (tasks, seconds) = (options.max_tasks.into(), options.max_age.as_secs_f64());
        let history = History::open(
            &options.db,
            Limits { tasks, seconds, bytes: i64::from(options.max_db_size) << 20 },
        )?;
        let needs_token = !options.has_login() && !options.unauthenticated_api;
        let token = needs_token.then(|| token::of_history(&options.db)).transpose()?;
        let (changes, paused) =
            history.read(|db| Ok((timeline::last_changes(db)?, timeline::paused(db)?))).await?;
        let monitor = Monitor::new(client, options, history, Cluster::restored(changes, now()), paused);
        Ok(Server { monitor: Arc::new(monitor), listener, address, token })
    }

    /// The link to its first page. It has the token, if that is the login.
    pub fn url(&self) -> String {
        let query = self.token.as_ref().map(|token| format!("?token={token}")).unwrap_or_default();
        format!("http://{}{}/{query}", self.address, self.monitor.options.base())
    }

    /// Serves until `stop`, through any outage of the broker.
    pub async fn run_until(self, stop: impl Future<Output = ()>) {
        let _loops = collect::start(&self.monitor);
        tokio::select! {
            () = stop => {}
            never = web::serve(self.monitor.clone(), self.listener, self.token) => never,
        }
    }
}
