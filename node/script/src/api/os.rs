//! The module `os`. As in Redis 7.4, it has only `clock`.

use super::Functions;
use crate::arguments::{Result, Return, one};
use crate::vm::Stack;

pub(super) const FUNCTIONS: Functions = &[("clock", clock)];

fn clock(stack: &mut Stack<'_>) -> Result<Return> {
    let time = stack.budget().host.with(|host| host.clock()).unwrap_or_default();
    one(stack.push_number(time.as_secs_f64()))
}
