//! Connects to each address of the brokers, once, and looks at the queues and the user's rights. It opens no consuming
//! session, which would take tasks and register this process as a worker.
//!
//! An app has up to three brokers: one to read tasks from, one to write them to, and one for events and remote control.

use std::path::Path;
use std::sync::Arc;

use celeriac::cli::parts;
use celeriac_broker::description::Check;
use celeriac_broker::{BrokerUrl, Connection, Error, StandardFeature, Transport};
use celeriac_python::report::{Broker, Identity};
use celeriac_worker::TaskQueue;
use futures_util::future::join_all;
use rustix::fs::{Access, access};
use rustix::process::geteuid;
use tokio::time::timeout;

use super::app::Worker;
use super::findings::{About, Area, Findings, Status};
use super::process::AppProcess;
use super::requests::{reason, within};
use super::tls::Tls;
use super::uses::{self, Use};
use super::{postgres, rights};
use crate::python::failover;

/// One broker, and what the worker would do there.
struct Role {
    area: Area,
    /// Each URL with its transport, in the order of the failover.
    addresses: Vec<(String, Arc<dyn Transport>)>,
    queues: Vec<TaskQueue>,
    /// The activities that need rights on this broker, such as consuming a queue or sending events.
    uses: Vec<Use>,
}

impl Role {
    /// `None` without an address. `app::examine` has accepted the URLs.
    fn new<'a>(area: Area, urls: impl IntoIterator<Item = &'a str>, process: &AppProcess) -> Option<Self> {
        let address = |url: &str| {
            let alone = Broker { url: url.to_owned(), alternatives: Vec::new(), unsupported: Vec::new() };
            Some((url.to_owned(), failover::transport(&alone, &process.credentials()).ok()?))
        };
        let addresses: Vec<_> = urls.into_iter().filter_map(address).collect();
        (!addresses.is_empty()).then_some(Role { area, addresses, queues: Vec::new(), uses: Vec::new() })
    }

    fn transport(&self) -> Arc<dyn Transport> {
        self.addresses[0].1.clone()
    }
}

/// An address that the worker could use.
enum Opened {
    /// A file or memory (`Check::Unreachable`), so there is no server to connect to.
    Local,
    Connected(Arc<dyn Connection>),
    Postgres(Box<postgres::Server>),
}

pub async fn examine(worker: &Worker, process: &AppProcess, findings: &mut Findings) {
    for role in roles(worker, process, findings) {
        let opened =
            join_all(role.addresses.iter().map(|(url, transport)| open(url, &**transport, &role, process)))
                .await;
        // The worker would use the first address that answers, so only that one is examined in depth.
        let used = opened.iter().position(Result::is_ok);
        for (index, ((url, transport), opened)) in role.addresses.iter().zip(opened).enumerate() {
            let mut about = findings.about(role.area, Some(&transport.display_url()));
            match opened {
                Err(reason) if used.is_some() => {
                    about.warning("connection", reason).advise("The worker uses another address of the list.")
                }
                Err(reason) => about
                    .error("connection", reason)
                    .advise("Check the address, the credentials and the TLS options."),
                Ok(Opened::Local) => {
                    examine_local(url, &**transport, &worker.report.worker.identity, &mut about)
                }
                Ok(Opened::Postgres(server)) => {
                    server.describe(&mut about);
                    if used == Some(index) {
                        let is_ready = server.examine(worker, &role.queues, process, &mut about).await;
                        if role.uses.iter().any(|usage| usage.subject == uses::SENDING) {
                            postgres::examine_sending(process, &mut about).await;
                        }
                        findings.lacks_schema |= !is_ready; // later checks then do not connect
                    }
                }
                Ok(Opened::Connected(connection)) => {
                    describe(url, &**transport, &mut about);
                    if used == Some(index) {
                        examine_use(&role, url, &**transport, &*connection, process, &mut about).await;
                    }
                    let _ = timeout(process.timeout, connection.close()).await;
                }
            }
        }
    }
    if worker.facts.has_beat {
        findings.about(Area::App, None).not_checked("beat", "the schedule was not loaded");
    }
}

/// Divides the uses among the brokers, and warns of those that no broker supports.
fn roles(worker: &Worker, process: &AppProcess, findings: &mut Findings) -> Vec<Role> {
    let report = &worker.report;
    let Some(mut read) = Role::new(Area::Broker, report.read.urls(), process) else { return Vec::new() };
    let writes_elsewhere = !report.read.urls().eq(report.write.urls());
    let mut write = Role::new(Area::WriteBroker, report.write.urls().filter(|_| writes_elsewhere), process);
    let mut control = Role::new(Area::ControlBroker, worker.control_url.as_deref(), process);
    let transport = read.transport();
    let mut about = findings.about(Area::Broker, Some(&transport.display_url()));
    (read.queues, read.uses) = (uses::queues(worker), uses::consuming(worker, &*transport));
    write.as_mut().unwrap_or(&mut read).uses.extend(uses::sending(worker));

    // Failed tasks are kept on the control broker if the tasks' broker has no ledgers, and else where tasks are sent.
    let keeper = control.as_mut().filter(|_| !transport.capabilities().ledgers).or(write.as_mut());
    keeper.unwrap_or(&mut read).uses.extend(uses::keeping(worker));

    // The recovery log is on the first broker that can have it.
    if let Some(recovering) = uses::recovering(worker, &*transport) {
        read.uses.push(recovering);
    } else if let Some(control) = &mut control
        && let Some(recovering) = uses::recovering(worker, &*control.transport())
    {
        control.uses.push(recovering);
    } else if transport.capabilities().durable && report.policy().is_ok_and(|policy| policy.recovers) {
        about
            .warning(uses::DEAD_WORKERS, "on this broker, the tasks of a worker that dies stay unfinished")
            .advise(
                "Set celeriac_control_url to a second broker, as the manual's page on brokers describes.",
            );
    }

    let broadcasts = uses::broadcasts(worker, &*control.as_ref().unwrap_or(&read).transport());
    match (&mut control, &mut write) {
        (Some(control), _) => control.uses.extend(broadcasts),
        _ if broadcasts.is_empty() => {}
        _ if !transport.supports(StandardFeature::Broadcast) => about
            .warning("broadcasts", "this broker has none: events, remote control, mingle and gossip are off")
            .advise("Set celeriac_control_url to a second broker to turn them on."),
        (None, Some(write)) => {
            let (listening, sending): (Vec<_>, Vec<_>) = broadcasts.into_iter().map(Use::split).unzip();
            read.uses.extend(listening.into_iter().filter(|usage| !usage.consumes.is_empty()));
            write.uses.extend(sending.into_iter().filter(|usage| !usage.sends.is_empty()));
        }
        (None, None) => read.uses.extend(broadcasts),
    }
    [Some(read), write, control].into_iter().flatten().collect()
}

fn check_of(transport: &dyn Transport) -> Check {
    transport.description().map_or(Check::Queues, |broker| broker.check)
}

async fn open(
    url: &str,
    transport: &dyn Transport,
    role: &Role,
    process: &AppProcess,
) -> Result<Opened, String> {
    match check_of(transport) {
        Check::File | Check::Unreachable => return Ok(Opened::Local),
        Check::Postgres => {
            return Ok(Opened::Postgres(Box::new(postgres::Server::open(url, process.timeout).await?)));
        }
        _ => {}
    }
    let connection = within(process.timeout, transport.connect()).await.map_err(reason)?;
    // A replica of Redis accepts connections, but none of the transport's scripts.
    let queue = role.queues.first().map_or("celery", TaskQueue::name);
    if check_of(transport) == Check::RedisAcl
        && let Err(error @ Error::Lost(_)) = within(process.timeout, connection.queue_len(queue)).await
    {
        return Err(reason(error));
    }
    Ok(Opened::Connected(connection))
}

fn describe(url: &str, transport: &dyn Transport, about: &mut About<'_>) {
    match (url.split(';').next().map(BrokerUrl::parse), check_of(transport)) {
        (Some(Ok(url)), Check::AmqpRights) => Tls::of(&url).report(&Tls::OF_RABBITMQ, about),
        (Some(Ok(url)), Check::RedisAcl) => Tls::of(&url).report(&Tls::OF_REDIS, about),
        _ => about.ok("connection", "connected"),
    }
}

async fn examine_use(
    role: &Role,
    url: &str,
    transport: &dyn Transport,
    connection: &dyn Connection,
    process: &AppProcess,
    about: &mut About<'_>,
) {
    for queue in &role.queues {
        let subject = uses::subject(queue);
        match within(process.timeout, connection.queue_len(queue.name())).await {
            Ok(0) => about.ok(&subject, "no messages waiting"),
            Ok(count) => about.ok(&subject, format!("{count} {} waiting", parts::plural(count, "message"))),
            Err(Error::Unsupported { .. }) => about.ok(&subject, "found"),
            // Redis has no empty lists, and consumes any name.
            Err(Error::NotFound(_)) if check_of(transport) == Check::RedisAcl => {
                about.ok(&subject, "no messages waiting")
            }
            // The worker creates no queue on SQS if the app has `predefined_queues`.
            Err(Error::NotFound(reason)) if queue.no_declare || reason.contains("predefined_queues") => {
                about
                    .error(&subject, reason)
                    .advise("The worker does not create this queue. Create it, or leave it out with -X.");
            }
            Err(Error::NotFound(_)) => about.ok(&subject, "not found; the worker creates missing queues"),
            // This is no error here, because `rights::on_rabbitmq` reports the missing rights below.
            Err(error @ Error::AccessRefused { .. }) if check_of(transport) == Check::AmqpRights => {
                about.not_checked(&subject, reason(error))
            }
            Err(error) => {
                let is_lost = matches!(error, Error::Lost(_));
                about.error(&subject, reason(error));
                if is_lost {
                    return about.not_checked("rights", "the broker does not answer");
                }
            }
        }
    }
    let name = match role.area {
        Area::WriteBroker => "write",
        Area::ControlBroker => "control",
        _ => "read",
    };
    match check_of(transport) {
        Check::AmqpRights => rights::on_rabbitmq(connection, &role.uses, process, about).await,
        Check::RedisAcl => rights::on_redis(name, url, &role.uses, &role.queues, process, about).await,
        _ => about
            .add(
                Status::NotChecked,
                "rights",
                "this service shows the permissions to create, receive, delete and send only by doing so",
            )
            .advise("Compare the policy with the manual's page on security."),
    }
}

fn examine_local(url: &str, transport: &dyn Transport, user: &Identity, about: &mut About<'_>) {
    let Some(url) = BrokerUrl::parse(url).ok().filter(|_| check_of(transport) == Check::File) else {
        let message = "a broker in memory belongs to one process, so no client can send tasks to the worker";
        return about.warning("connection", message).advise("Name another broker in broker_url.");
    };
    if user.uid != geteuid().as_raw() {
        return about.not_checked("rights", "the worker changes its user; run the check as that user");
    }
    // SQLite keeps its journal beside the file.
    let file = Path::new(".").join(&url.path);
    let folder = file.parent().unwrap_or(&file);
    let of_file = || if file.exists() { access(&file, Access::READ_OK | Access::WRITE_OK) } else { Ok(()) };
    match access(folder, Access::WRITE_OK | Access::EXEC_OK).and_then(|()| of_file()) {
        Ok(()) => {
            about.ok("rights", "the file and its folder can be written");
            about.not_checked("connection", "opening the file would change it");
        }
        Err(error) => {
            let error = std::io::Error::from(error);
            about
                .error("rights", format!("cannot write to {} or its folder: {error}", url.path))
                .advise("Create the folder, and let the worker's user write to both.");
        }
    }
}
