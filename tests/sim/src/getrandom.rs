//! Seeded replacement for the system's random numbers.
//!
//! chitchat and the keys of std's hash maps use system randomness. Both call the C function `getrandom`,
//! which this file defines instead of libc: on a thread with a seed, it returns a seeded sequence; on any
//! other thread, it reads from the system.

use std::cell::Cell;
use std::io::Read;

thread_local! {
    /// Generator state of this thread, if it has a seed.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds the system randomness of this thread. Hash maps keep the keys that their thread has already drawn:
/// an exactly repeatable run needs a new thread, see [`run_seeded`].
pub fn seed_thread(seed: u64) {
    STATE.set(Some(seed));
}

/// Runs a function on a new thread with seeded system randomness.
///
/// # Panics
/// If `run` panics.
pub fn run_seeded<T: Send + 'static>(number: u64, run: impl FnOnce() -> T + Send + 'static) -> T {
    run_on_new_thread(move || {
        seed_thread(number);
        run()
    })
}

/// Runs a function on a new thread, so that it does not consume random numbers of this thread.
#[expect(
    clippy::disallowed_methods,
    reason = "a simulation owns its thread; nothing runs beside it"
)]
pub(super) fn run_on_new_thread<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    match std::thread::spawn(run).join() {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Returns the next state and number. SplitMix64: Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators".
fn splitmix64(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut mixed = state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    (state, mixed ^ (mixed >> 31))
}

fn fill(buffer: &mut [u8]) -> bool {
    match STATE.get() {
        Some(mut state) => {
            for chunk in buffer.chunks_mut(8) {
                let (after, number) = splitmix64(state);
                state = after;
                chunk.copy_from_slice(&number.to_le_bytes()[..chunk.len()]);
            }
            STATE.set(Some(state));
            true
        }
        None => std::fs::File::open("/dev/urandom")
            .and_then(|mut source| source.read_exact(buffer))
            .is_ok(),
    }
}

/// Replaces libc's `getrandom(2)` in this binary. Ignores the flags: it never blocks.
///
/// # Safety
/// As in C: `buffer` points to `length` writable bytes.
#[expect(
    unsafe_code,
    reason = "the only way to seed code that reads the system's random numbers directly"
)]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees it; it is the contract of the C function.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    buffer.fill(0);
    if fill(buffer) { isize::try_from(length).unwrap_or(isize::MAX) } else { -1 }
}
