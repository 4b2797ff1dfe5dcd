//! Takes chance out of a process, so that the worker needs no code for the simulation.
//!
//! Three functions of the C library are replaced in the whole test program. Until [`run`], they only call the kernel.

#![expect(unsafe_code, reason = "std, uuid and tokio have no other way to a seed or a virtual wall clock")]

use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Condvar, Mutex, OnceLock};
use std::time::Duration;

use libc::{c_int, c_uint, c_void, clockid_t, sockaddr, socklen_t, timespec};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// What the clocks show at the start.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

static SEED: OnceLock<u64> = OnceLock::new();
static DRAWS: AtomicU64 = AtomicU64::new(0);
static MILLISECONDS: AtomicU64 = AtomicU64::new(0);
static STEPS: AtomicU64 = AtomicU64::new(0);
static IS_ONE_MACHINE: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_RUNTIME: Cell<bool> = const { Cell::new(false) };
}

/// Runs a future under a paused clock. A process can do that once.
pub fn run(seed: u64, is_one_machine: bool, main: impl AsyncFnOnce() + Send) {
    SEED.set(seed).unwrap();
    IS_ONE_MACHINE.store(is_one_machine, SeqCst);
    // This thread may have drawn the keys of its hash maps already.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            IS_RUNTIME.set(true);
            let runtime = runtime();
            runtime.block_on(main());
            runtime.shutdown_background();
        });
    });
}

/// The milliseconds since the start.
pub fn now() -> u64 {
    MILLISECONDS.load(SeqCst)
}

/// How often a timer has advanced the clock.
pub fn steps() -> u64 {
    STEPS.load(SeqCst)
}

fn advance(to: u64) {
    // At multiples of 64 ms, tokio also wakes to sort its timers.
    let is_step = MILLISECONDS.swap(to, SeqCst) != to && !to.is_multiple_of(64);
    STEPS.fetch_add(is_step.into(), SeqCst);
}

/// The thread for blocking work, such as SQLite's, runs only while all tasks wait.
fn runtime() -> tokio::runtime::Runtime {
    let start = Instant::now();
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_thread_unpark(move || advance(start.elapsed().as_millis() as u64))
        .max_blocking_threads(1)
        .thread_keep_alive(Duration::ZERO)
        // No other callback tells the runtime's thread that it starts another.
        .thread_name_fn(|| {
            BlockingThread::Waiting.set();
            "blocking".to_owned()
        })
        .on_thread_start(|| BlockingThread::Running.wait())
        .on_thread_stop(|| BlockingThread::Absent.set())
        .on_thread_park(BlockingThread::finish)
        .build()
        .unwrap()
}

#[derive(Clone, Copy, PartialEq)]
enum BlockingThread {
    Absent,
    Waiting,
    Running,
}

static BLOCKING_THREAD: Mutex<BlockingThread> = Mutex::new(BlockingThread::Absent);
static CHANGED: Condvar = Condvar::new();

impl BlockingThread {
    fn set(self) {
        *BLOCKING_THREAD.lock().unwrap() = self;
        CHANGED.notify_all();
    }

    fn wait(self) {
        drop(CHANGED.wait_while(BLOCKING_THREAD.lock().unwrap(), |state| *state != self));
    }

    fn finish() {
        if *BLOCKING_THREAD.lock().unwrap() == Self::Waiting {
            Self::Running.set();
            Self::Absent.wait();
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // Other threads give the kernel deadlines by their monotonic clock.
    let is_virtual = if clock == libc::CLOCK_REALTIME { SEED.get().is_some() } else { IS_RUNTIME.get() };
    if !is_virtual {
        // SAFETY: the arguments are the caller's.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let now = EPOCH + Duration::from_millis(now());
    // SAFETY: the caller provides room for a time.
    unsafe { time.write(timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() }) };
    0
}

/// The source of UUIDs, of the order of hash maps, and of the choices of `select!`.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(seed) = SEED.get() else {
        // SAFETY: the arguments are the caller's.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    };
    for index in 0..length {
        let byte = xxh3_64_with_seed(&DRAWS.fetch_add(1, SeqCst).to_le_bytes(), *seed) as u8;
        // SAFETY: the caller provides room for so many bytes.
        unsafe { buffer.cast::<u8>().add(index).write(byte) };
    }
    length.cast_signed()
}

/// A worker shows its presence by a socket with a random name, for which two plays of one seed would compete.
#[unsafe(no_mangle)]
unsafe extern "C" fn bind(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
    // SAFETY: the caller provides an address of this length.
    let mut address = unsafe { std::slice::from_raw_parts(address.cast::<u8>(), length as usize) }.to_vec();
    if SEED.get().is_some() {
        if !IS_ONE_MACHINE.load(SeqCst) {
            return -1;
        }
        address.extend(std::process::id().to_le_bytes());
    }
    // SAFETY: the kernel reads only these bytes.
    unsafe { libc::syscall(libc::SYS_bind, socket, address.as_ptr(), address.len()) as c_int }
}
