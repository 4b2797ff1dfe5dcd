//! The page: a few numbers that the messenger (the *parent*) and one child share, so that no messages are needed for
//! them. A *job* is a task as the child gets it, and a *token* is the job's number.
//!
//! Each has 8 bytes, little-endian. The child writes the first three: the token of the running job or 0, when that began or
//! 2⁶³ while it waits for the result store, and the number of jobs that it has begun.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, ftruncate, memfd_create};
use rustix::io::{pread, pwrite};
use rustix::time::{ClockId, clock_gettime};

const SIZE: u64 = 4096;

/// How often the child's fields are read again until two reads agree. The child changes them only once for each job,
/// and a job takes longer than this many reads.
const MAX_READS: usize = 8;

/// The child collects the outcomes of short jobs to send them together, and keeps a copy of this *held* packet on the
/// page. These are the offsets of its length and of its first byte.
const HELD_LENGTH: u64 = 40;
const HELD_START: u64 = 80;

/// The numbers that the parent writes, with their offsets.
pub(super) enum Field {
    /// The job that the next signal is for.
    Signalled = 24,
    /// The first of the jobs that the child should give back.
    Recalled = 32,
    /// The number of the signal that the job is meant to get.
    Signal = 48,
    /// Whether the child may report a success before the result store has confirmed the result.
    MayDefer = 56,
    /// Whether the child measures the growth of its memory.
    Measures = 64,
    /// The early task whose code must not start until the parent has sent its acknowledgement.
    Unacknowledged = 72,
}

/// The job that a child runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Running {
    pub token: u64,
    /// When it began, in nanoseconds of the monotonic clock, which `std::time::Instant` uses, too.
    pub since: u64,
}

impl Running {
    /// How long it has run. That is zero while it waits for the result store.
    pub(crate) fn elapsed(self) -> Duration {
        Duration::from_nanos(monotonic_ns().saturating_sub(self.since))
    }
}

/// The page, by its descriptor. The child maps it. The parent does not, so that nothing that the child does can crash it.
#[derive(Debug)]
pub(super) struct Page(OwnedFd);

impl Page {
    pub(super) fn new() -> io::Result<Self> {
        let fd = memfd_create("celeriac-page", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        ftruncate(&fd, SIZE)?;
        fcntl_add_seals(&fd, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        Ok(Page(fd))
    }

    /// The job that runs, and how many the child has begun since its start.
    pub(super) fn progress(&self) -> io::Result<(Option<Running>, u64)> {
        let [token, since, begun] = self.fields()?;
        Ok(((token != 0).then_some(Running { token, since }), begun))
    }

    /// The packet of answers that the child held back last. The child writes it between jobs, so it can only be read
    /// while a job runs.
    pub(super) fn held_packet(&self) -> io::Result<Option<Vec<u8>>> {
        let [running, ..] = self.read()?;
        let mut length = [0; 8];
        pread(&self.0, &mut length, HELD_LENGTH)?;
        let mut packet = vec![0; u64::from_le_bytes(length).min(SIZE - HELD_START) as usize];
        pread(&self.0, &mut packet[..], HELD_START)?;
        Ok((running != 0 && self.read()?[0] == running).then_some(packet))
    }

    /// The next signal is for this job, and has this meaning.
    pub(super) fn signal_is_for(&self, token: u64, signal: i32) -> io::Result<()> {
        self.set(Field::Signal, signal.unsigned_abs().into())?;
        self.set(Field::Signalled, token)
    }

    pub(super) fn set(&self, field: Field, number: u64) -> io::Result<()> {
        pwrite(&self.0, &number.to_le_bytes(), field as u64)?;
        Ok(())
    }

    /// The fields that the child writes. They are read until two reads agree, so that they belong together.
    fn fields(&self) -> io::Result<[u64; 3]> {
        let mut fields = self.read()?;
        for _ in 0..MAX_READS {
            let before = std::mem::replace(&mut fields, self.read()?);
            if fields == before {
                break;
            }
        }
        Ok(fields)
    }

    fn read(&self) -> io::Result<[u64; 3]> {
        let mut bytes = [0; 24];
        pread(&self.0, &mut bytes, 0)?;
        let (fields, _) = bytes.as_chunks::<8>();
        Ok(std::array::from_fn(|field| u64::from_le_bytes(fields[field])))
    }
}

impl AsFd for Page {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Python's `time.monotonic_ns`.
pub(super) fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}
