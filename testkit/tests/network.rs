//! The faults of the network are what they claim to be.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use celeriac_testkit::{DeadAddress, Proxy, Resolver};
use socket2::SockRef;

const SHORT: Duration = Duration::from_millis(300);

fn is_silent(ip: [u8; 4], port: u16) -> bool {
    TcpStream::connect_timeout(&(ip, port).into(), SHORT)
        .is_err_and(|error| error.kind() == ErrorKind::TimedOut)
}

#[test]
fn a_dead_address_neither_accepts_nor_refuses() {
    let dead = DeadAddress::bind("127.0.0.2", 0);
    assert!(is_silent([127, 0, 0, 2], dead.port()));
}

#[test]
fn a_proxy_without_power_acknowledges_nothing_and_comes_back() {
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = Proxy::start(server.local_addr().unwrap().port());
    let connect = || {
        let mut near = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port())).unwrap();
        let (mut far, _) = server.accept().unwrap();
        for socket in [&near, &far] {
            socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        }
        near.write_all(b"a").unwrap();
        far.read_exact(&mut [0]).unwrap();
        (near, far)
    };
    let ((mut busy, mut far), (mut idle, _far)) = (connect(), connect());

    proxy.lose_power();
    assert_eq!(far.read(&mut [0]).unwrap(), 0);
    SockRef::from(&busy).set_tcp_user_timeout(Some(SHORT)).unwrap();
    busy.write_all(b"b").unwrap();
    assert_eq!(busy.read(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);
    assert!(is_silent([127, 0, 0, 1], proxy.port()));

    proxy.regain_power();
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    connect();
}

#[test]
fn a_name_resolves_late_to_its_addresses_in_order() {
    let resolver = Resolver::build();
    resolver.set("broker.test", SHORT, &["127.0.0.3", "127.0.0.1"]);
    let start = Instant::now();
    let output =
        Command::new("getent").args(["ahosts", "broker.test"]).envs(resolver.env()).output().unwrap();
    assert!(start.elapsed() >= SHORT);
    let text = String::from_utf8(output.stdout).unwrap();
    let streams = text.lines().filter(|line| line.contains("STREAM"));
    let addresses: Vec<_> = streams.filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(addresses, ["127.0.0.3", "127.0.0.1"]);
}
