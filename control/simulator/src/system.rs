//! Simulated clocks and random numbers for everything on one thread, libraries included.
//!
//! The order of hash maps, of `select!` and of woken tasks, election timeouts and identities all
//! come from `getrandom`, and every clock from `clock_gettime`. This binary defines those two
//! functions in place of the C library, so that the nodes need no code for it. Other threads get
//! the system calls.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The value of both clocks at the start.
const START: Duration = Duration::from_secs(1_800_000_000);

thread_local! {
    /// The state of the random numbers; `None` on threads that are not simulated.
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The offset of the time of day from the elapsed time.
    static WALL: Cell<Duration> = const { Cell::new(START) };
}

/// Takes over this thread, which must be a new one.
pub(crate) fn simulate(seed: u64) {
    fastrand::seed(seed);
    RANDOM.set(Some(fastrand::u64(..)));
    assert_eq!(
        SystemTime::now(),
        UNIX_EPOCH + START,
        "the simulation needs Linux with the GNU C library"
    );
}

/// The simulated time since the start.
pub(crate) fn elapsed() -> Duration {
    ELAPSED.get()
}

/// Sets the clocks.
pub(crate) fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// Sets the time of day to within an hour of the right one.
pub(crate) fn step_wall_clock() {
    set_wall_clock_ahead(fastrand::i64(-3600..3600));
}

/// Sets the time of day so many seconds ahead of the right one.
pub(crate) fn set_wall_clock_ahead(seconds: i64) {
    let wrong = START.as_secs().saturating_add_signed(seconds);
    WALL.set(Duration::from_secs(wrong));
}

/// A random number of milliseconds.
pub(crate) fn millis(range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(fastrand::u64(range))
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code, reason = "functions of the C library take pointers")]
mod replacements {
    use super::{ELAPSED, RANDOM, START, WALL};

    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(into: *mut u8, length: usize, flags: libc::c_uint) -> isize {
        let Some(state) = RANDOM.get() else {
            // SAFETY: the system call has the contract of this function.
            return unsafe { libc::syscall(libc::SYS_getrandom, into, length, flags) } as isize;
        };
        let mut random = fastrand::Rng::with_seed(state);
        for at in 0..length {
            // SAFETY: the caller passes `length` writable bytes.
            unsafe { into.add(at).write(random.u8(..)) };
        }
        RANDOM.set(Some(random.get_seed()));
        length as isize
    }

    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(
        clock: libc::clockid_t,
        into: *mut libc::timespec,
    ) -> libc::c_int {
        if RANDOM.get().is_none() {
            // SAFETY: the system call has the contract of this function.
            return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, into) } as libc::c_int;
        }
        let now = ELAPSED.get()
            + if clock == libc::CLOCK_REALTIME {
                WALL.get()
            } else {
                START
            };
        // SAFETY: the caller passes a writable `timespec`.
        unsafe {
            into.write(libc::timespec {
                tv_sec: now.as_secs() as _,
                tv_nsec: now.subsec_nanos() as _,
            })
        };
        0
    }
}
