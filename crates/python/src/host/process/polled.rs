//! A process on a system without pidfds.
//!
//! An open file in `/proc/PID` belongs to one process: reading it fails once that process is reaped, even if another one
//! has got the id. A signal could reach the wrong process only if the id were reused between that read and `kill`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

/// The pauses between checks begin short, because most callers have just killed the process.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Polled {
    pid: Pid,
    /// `None` where `/proc` does not show the process (`hidepid`). Then only its id is known.
    stat: Option<File>,
}

impl Polled {
    pub(super) fn new(pid: Pid) -> io::Result<Self> {
        // The `/proc` of another PID namespace has other processes under these ids.
        let own = std::process::id().to_string();
        let has_our_ids = fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&own));
        let stat = File::open(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok().filter(|_| has_our_ids);
        match test_kill_process(pid) {
            Err(Errno::SRCH) => Err(Errno::SRCH.into()),
            _ => Ok(Polled { pid, stat }),
        }
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), Errno> {
        if self.has_ended() { Err(Errno::SRCH) } else { kill_process(self.pid, signal) }
    }

    /// Returns when the process has ended. It sleeps before the first check, because a `select!` loop creates and drops
    /// this future for every message, and should not read a file each time.
    pub(super) async fn ended(&self) {
        let mut pause = FIRST_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            if self.has_ended() {
                return;
            }
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    }

    fn has_ended(&self) -> bool {
        let mut line = [0; 128];
        match self.stat.as_ref().map(|stat| stat.read_at(&mut line, 0)) {
            Some(Ok(length)) if is_zombie(&line[..length]) => true,
            Some(Err(error)) if Errno::from_io_error(&error) == Some(Errno::SRCH) => true,
            _ => test_kill_process(self.pid) == Err(Errno::SRCH),
        }
    }
}

/// The line begins `PID (NAME) STATE`, and the name may contain parentheses.
fn is_zombie(stat: &[u8]) -> bool {
    matches!(stat.rsplit(|byte| *byte == b')').next(), Some([b' ', b'Z' | b'X', ..]))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::super::Owned;
    use super::*;

    #[tokio::test]
    async fn a_process_that_has_got_the_id_of_an_ended_one_is_not_signalled() {
        let [mut first, second] = [(); 2].map(|()| Owned(Command::new("sleep").arg("600").spawn().unwrap()));
        let polled = Polled::new(Pid::from_child(&first.0)).unwrap();
        assert!(!polled.has_ended());
        polled.signal(Signal::KILL).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(60), polled.ended()).await;
        assert!(ended.is_ok(), "a process has ended before it is reaped");
        first.reap();
        let reused = Polled { pid: Pid::from_child(&second.0), ..polled };
        assert_eq!(reused.signal(Signal::KILL), Err(Errno::SRCH));
    }
}
