//! Random numbers per run. The generator is `lrand48` of POSIX, so `math.randomseed` gives the numbers of Redis.

use super::{Functions, base};
use crate::arguments::{Fault, Result, Return, one};
use crate::vm::Stack;

pub(super) const FUNCTIONS: Functions = &[
    ("max", base::rehearse_conversions),
    ("min", base::rehearse_conversions),
    ("random", random),
    ("randomseed", random_seed),
];

/// Mixes all bits of a seed into the 48 bits of the state (Fibonacci hashing).
pub(super) fn initial_state(seed: u64) -> u64 {
    seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16
}

fn random_seed(stack: &mut Stack<'_>) -> Result<Return> {
    stack.session().random.set(u64::from(stack.integer_argument(1)? as u32) << 16 | 0x330e);
    Ok(Return::Values(0))
}

fn random(stack: &mut Stack<'_>) -> Result<Return> {
    let state = &stack.session().random;
    state.set(state.get().wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48));
    let fraction = f64::from((state.get() >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let bound = |index| stack.integer_argument(index).map(|bound| f64::from(bound as i32));
    let (low, high) = match stack.top() {
        0 => return one(stack.push_number(fraction)),
        1 => (1.0, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return Err(Fault::text("wrong number of arguments")),
    };
    if low > high {
        return Err(stack.bad_argument(stack.top(), "interval is empty"));
    }
    one(stack.push_number((fraction * (high - low + 1.0)).floor() + low))
}
