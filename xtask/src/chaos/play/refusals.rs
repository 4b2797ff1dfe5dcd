//! Has a server refuse the app for a while, by the server's own means.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use super::servers::{PASSWORD, Servers};
use crate::broker::Broker;
use crate::chaos::plan::{Deployment, Fault, Kind, Target};

/// A length that no queue reaches.
const ROOM: usize = 1_000_000;

/// Sets up what a later refusal changes.
pub fn prepare(servers: &Servers, deployment: &Deployment) {
    for target in [Target::Broker, Target::Store] {
        servers.user(target).inspect(|user| set_password(servers, target, user, PASSWORD));
    }
    if deployment.has_fault(Kind::FullQueues) {
        // A queue that gets its length and its overflow at once drops what it has.
        reject_beyond(servers, ROOM);
    }
}

/// Returns when the server accepts all again.
pub fn refuse(
    servers: &Servers,
    Fault { kind, target, .. }: Fault,
    meanwhile: impl Fn() -> Result<()>,
) -> Result<()> {
    match (kind, servers.user(target)) {
        (Kind::RefuseLogins | Kind::LockOut, Some(user)) => {
            set_password(servers, target, user, "rotated");
            meanwhile()?;
            set_password(servers, target, user, PASSWORD);
        }
        (Kind::LimitConnections, Some(user)) => limit_connections(servers, target, user, meanwhile)?,
        (Kind::FullQueues, _) => {
            reject_beyond(servers, 0);
            meanwhile()?;
            reject_beyond(servers, ROOM);
        }
        (Kind::Full, _) => {
            let server = servers.server(target);
            let server = server.as_ref().context("there is no such server")?;
            server.set_full(true);
            meanwhile()?;
            server.set_full(false);
        }
        _ => bail!("{kind:?} is no refusal"),
    }
    Ok(())
}

fn reject_beyond(servers: &Servers, length: usize) {
    let definition = json!({"max-length": length, "overflow": "reject-publish"});
    let policy = json!({"pattern": "^(celery|q[0-9]+)$", "apply-to": "queues", "definition": definition});
    if let Some((vhost, server)) = &servers.vhost {
        server.put(&format!("policies/{}/full", vhost.name()), &policy);
    }
}

/// Creates the user if it is new. Its open connections stay.
fn set_password(servers: &Servers, target: Target, user: &str, password: &str) {
    match (&*servers.server(target), &servers.vhost) {
        (Some(Broker::Redis(server)), _) => {
            server.cli(&[
                "ACL",
                "SETUSER",
                user,
                "reset",
                "on",
                &format!(">{password}"),
                "~*",
                "&*",
                "+@all",
            ]);
        }
        (Some(Broker::Postgres(server)), _) => {
            if server.sql("postgres", &format!("SELECT to_regrole('{user}')")).is_empty() {
                server.sql(
                    "postgres",
                    &format!("CREATE USER {user}; GRANT CREATE ON DATABASE postgres TO {user}"),
                );
            }
            server.sql("postgres", &format!("ALTER USER {user} PASSWORD '{password}'"));
        }
        (None, Some((vhost, server))) => {
            server.put(&format!("users/{user}"), &json!({"password": password, "tags": ""}));
            let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
            server.put(&format!("permissions/{}/{user}", vhost.name()), &all);
        }
        _ => unreachable!("no plan has a user on this server"),
    }
}

fn limit_connections(
    servers: &Servers,
    target: Target,
    user: &str,
    meanwhile: impl Fn() -> Result<()>,
) -> Result<()> {
    match (&*servers.server(target), &servers.vhost) {
        (Some(Broker::Redis(server)), _) => {
            // Only a connection that is open can lift the limit again.
            let operator = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port()))?;
            set_maxclients(&operator, 1)?;
            meanwhile()?;
            set_maxclients(&operator, 900)?;
        }
        (Some(Broker::Postgres(server)), _) => {
            server.sql("postgres", &format!("ALTER USER {user} CONNECTION LIMIT 0"));
            meanwhile()?;
            server.sql("postgres", &format!("ALTER USER {user} CONNECTION LIMIT -1"));
        }
        (None, Some((vhost, server))) => {
            let path = format!("vhost-limits/{}/max-connections", vhost.name());
            server.put(&path, &json!({"value": 0}));
            meanwhile()?;
            server.delete(&path);
        }
        _ => bail!("this server has no limit of connections"),
    }
    Ok(())
}

fn set_maxclients(mut redis: &TcpStream, clients: usize) -> Result<()> {
    let mut answer = String::new();
    redis.write_all(format!("CONFIG SET maxclients {clients}\r\n").as_bytes())?;
    BufReader::new(redis).read_line(&mut answer)?;
    ensure!(answer == "+OK\r\n", "Redis answers {answer}");
    Ok(())
}
