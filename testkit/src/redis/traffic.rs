//! Counts what the clients of a server ask of it, with `MONITOR`.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};

use super::Redis;

/// Ends a recording. `MONITOR` shows it after all earlier commands.
const END: &str = "end-of-recording";

/// The commands that a server has run, as `MONITOR` prints them.
#[derive(Debug)]
pub struct RedisTraffic(Vec<String>);

impl Redis {
    /// Records the commands that the server runs during `work`.
    ///
    /// # Panics
    /// When the server refuses `MONITOR`, or ends.
    pub fn record(&self, work: impl FnOnce()) -> RedisTraffic {
        let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port())).expect("Redis listens");
        socket.write_all(b"MONITOR\r\n").expect("Redis reads");
        let mut lines = BufReader::new(socket).lines().map(|line| line.expect("a line of MONITOR"));
        assert_eq!(lines.next().as_deref(), Some("+OK"));
        work();
        self.cli(&["ECHO", END]);
        RedisTraffic(lines.take_while(|line| !line.contains(END)).collect())
    }
}

impl RedisTraffic {
    /// How many commands clients have sent to a database.
    pub fn requests(&self, database: u32) -> usize {
        self.commands(database) - self.count(&format!("[{database} lua]"))
    }

    /// The same with the commands inside scripts.
    pub fn commands(&self, database: u32) -> usize {
        self.count(&format!("[{database} "))
    }

    fn count(&self, source: &str) -> usize {
        let after_time = self.0.iter().filter_map(|line| line.split_once(' '));
        after_time.filter(|(_, rest)| rest.starts_with(source)).count()
    }
}
