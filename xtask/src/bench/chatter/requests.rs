//! What a worker asks of RabbitMQ when it starts, and what each kind of request costs the broker.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Python, workspace_root};

use super::amqp::{GREETING, method, read_frame};
use super::meter::Meter;
use super::plan::{Fleet, Plan};
use super::report::{Report, Row};
use super::rest::AFTER_START;
use super::server::Server;
use super::settle::settle;
use super::storms;
use super::swarm::Swarm;
use crate::bench::table::print;

/// The proxy that counts takes CPU time, so the fleet is small.
const WORKERS: usize = 20;
/// The workers of a cluster that runs already.
const ELDERS: usize = 2;
/// The methods that count, with their names and how many names of queues and exchanges they begin with. Publishing,
/// acknowledging, closing and the opening of a connection do not count.
const KINDS: [((u8, u8), &str, usize); 9] = [
    ((20, 10), "channel.open", 0),
    ((40, 10), "exchange.declare", 1),
    ((50, 10), "queue.declare", 1),
    ((50, 20), "queue.bind", 2),
    ((50, 40), "queue.delete", 1),
    ((60, 10), "basic.qos", 0),
    ((60, 20), "basic.consume", 1),
    ((60, 30), "basic.cancel", 0),
    ((60, 70), "basic.get", 1),
];

/// Counts for workers that found a cluster, which greet each other, and for those that join one.
pub fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    print_counts(plan, report, "requests each", 0)?;
    print_counts(plan, report, "requests each to join", ELDERS)?;
    print_costs()
}

/// Counts from a joint start beside so many `elders` until some time after the fleet has settled.
fn print_counts(plan: &Plan, report: &mut Report, figure: &'static str, elders: usize) -> Result<()> {
    let mut counts: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (column, &contender) in plan.contenders.iter().enumerate() {
        let fleet = Fleet { contender, broker: "rabbitmq", size: elders + WORKERS, storms: Vec::new() };
        let (mut swarm, mut row) = (Swarm::new(plan, &fleet, "requests")?, Row::new(&fleet, "requests"));
        let mut meter = Meter::start(&swarm);
        if elders > 0 {
            swarm.add(elders)?;
            settle(&mut swarm, &mut meter)?;
            meter.resume();
        }
        let (sender, requests) = channel();
        swarm.url = swarm.server.url_by(proxy(swarm.server.port(), sender)?);
        storms::start(&mut swarm, &mut meter, &mut row)?;
        swarm.watch(AFTER_START.saturating_sub(plan.calm))?;
        let requests: Vec<String> = requests.try_iter().collect();
        row.put(figure, requests.len() as f64 / WORKERS as f64);
        report.rows.push(row);
        for request in requests {
            let kind = request.split(' ').next().unwrap_or_default();
            for name in
                ["all".to_owned(), format!("{kind}, all"), format!("{kind}: {}", &request[kind.len()..])]
            {
                counts.entry(name).or_insert_with(|| vec![0; plan.contenders.len()])[column] += 1;
            }
        }
    }
    let rows = counts.into_iter().filter(|(name, _)| !name.ends_with(": ")).map(|(name, counts)| {
        let name = name.split_once(": ").map_or(name.replace(", all", ""), |(_, names)| format!("  {names}"));
        let each = counts.into_iter().map(|count| format!("{:.2}", count as f64 / WORKERS as f64));
        [name].into_iter().chain(each).collect()
    });
    let mut head = vec![figure];
    head.extend(plan.contenders.iter().map(|contender| contender.name()));
    print(&head, &rows.collect::<Vec<_>>());
    println!();
    Ok(())
}

/// Runs `benches/chatter/costs.py` on a new broker.
fn print_costs() -> Result<()> {
    let (server, mut python) = (Server::start("rabbitmq", 0, 0), Python::find().command());
    python.arg(workspace_root().join("benches/chatter/costs.py"));
    let script = Process::start(python.arg(server.port().to_string()).arg(server.id().to_string()));
    ensure!(script.wait(Duration::from_secs(300)).success(), "{}", script.log());
    let rows: Vec<_> =
        script.stdout().lines().map(|line| line.split('\t').map(str::to_owned).collect()).collect();
    print(&["one request", "ms of RabbitMQ's CPU time"], &rows);
    println!();
    Ok(())
}

/// Listens in front of a port, and reports each request. Returns its own port.
fn proxy(target: u16, requests: Sender<String>) -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let requests = requests.clone();
            thread::spawn(move || {
                pass(&client, &TcpStream::connect((Ipv4Addr::LOCALHOST, target))?, &requests)
            });
        }
    });
    Ok(port)
}

fn pass(mut client: &TcpStream, mut broker: &TcpStream, requests: &Sender<String>) -> io::Result<()> {
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    client.read_exact(&mut [0; GREETING.len()])?;
    broker.write_all(GREETING)?;
    thread::scope(|scope| {
        scope.spawn(move || (io::copy(&mut broker, &mut client), client.shutdown(Shutdown::Both)));
        while let Ok(frame) = read_frame(&mut client)
            && broker.write_all(&frame).is_ok()
        {
            let _ = describe(&frame).map(|request| requests.send(request));
        }
        broker.shutdown(Shutdown::Both)
    })
}

/// The kind of a request and the names in it, if it counts.
fn describe(frame: &[u8]) -> Option<String> {
    let (numbers, arguments) = method(frame)?;
    let &(_, kind, names) = KINDS.iter().find(|(known, ..)| *known == numbers)?;
    let (mut words, mut rest) = (vec![kind.to_owned()], arguments.get(2..).unwrap_or_default());
    for _ in 0..names {
        let (length, text) = rest.split_first()?;
        let (name, after) = text.split_at_checked(usize::from(*length))?;
        // The parts with digits differ from worker to worker.
        let common =
            |part: &str| if part.contains(char::is_numeric) { "*".to_owned() } else { part.to_owned() };
        words.push(String::from_utf8_lossy(name).split('.').map(common).collect::<Vec<_>>().join("."));
        rest = after;
    }
    Some(words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::describe;
    use crate::bench::chatter::amqp::frame;

    #[test]
    fn a_request_is_named_without_what_differs_between_workers() {
        let bind = frame(1, (50, 20), b"\0\0\x0fw1@bench.pidbox\x06celery\x03key\0\0\0\0\0");
        assert_eq!(describe(&bind).unwrap(), "queue.bind *.pidbox celery");
        assert_eq!(describe(&frame(1, (20, 10), b"\0")).unwrap(), "channel.open");
        assert_eq!(describe(&frame(1, (60, 80), &[0; 9])), None);
    }
}
