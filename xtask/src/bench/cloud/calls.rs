//! A proxy that counts gRPC calls, since the emulator of Pub/Sub has no statistics.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// The length of the text that opens an HTTP/2 connection.
const PREFACE: u64 = 24;
/// The type of the frame that starts a call.
const HEADERS: u8 = 1;

/// Starts a proxy for a port of 127.0.0.1, and returns its own port and its counter.
pub fn count_calls(target: u16) -> io::Result<(u16, Arc<AtomicU64>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (port, calls) = (listener.local_addr()?.port(), Arc::<AtomicU64>::default());
    let counter = calls.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let calls = calls.clone();
            thread::spawn(move || serve(&client, target, &calls));
        }
    });
    Ok((port, counter))
}

fn serve(client: &TcpStream, target: u16, calls: &AtomicU64) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &*client));
        let _ = forward_frames(client, &server, calls);
        server.shutdown(Shutdown::Both)
    })
}

fn forward_frames(mut client: &TcpStream, mut server: &TcpStream, calls: &AtomicU64) -> io::Result<()> {
    let (mut length, mut header) = (PREFACE, [0; 9]);
    loop {
        io::copy(&mut client.take(length), &mut server)?;
        client.read_exact(&mut header)?;
        server.write_all(&header)?;
        length = u32::from_be_bytes([0, header[0], header[1], header[2]]).into();
        calls.fetch_add((header[3] == HEADERS).into(), Ordering::Relaxed);
    }
}
