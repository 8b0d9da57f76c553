//! Notices that this process was suspended and resumed, as with Ctrl-Z and `fg`. Meanwhile, timeouts may have passed here
//! and at the nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::SigId;
use signal_hook::consts::SIGCONT;

pub(crate) struct Suspensions {
    has_resumed: Arc<AtomicBool>,
    /// `None` if the system has refused the handler. No suspension is noticed then.
    handler: Option<SigId>,
}

impl Suspensions {
    pub(crate) fn watch() -> Self {
        let has_resumed = Arc::default();
        Self {
            handler: signal_hook::flag::register(SIGCONT, Arc::clone(&has_resumed)).ok(),
            has_resumed,
        }
    }

    /// Returns true if there was one since the last call.
    pub(crate) fn take(&self) -> bool {
        self.has_resumed.swap(false, Ordering::Relaxed)
    }
}

impl Drop for Suspensions {
    fn drop(&mut self) {
        self.handler.map(signal_hook::low_level::unregister);
    }
}

/// Repeats work that has failed after a suspension.
pub(crate) fn repeat_if_suspended<T, E>(mut work: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let suspensions = Suspensions::watch();
    loop {
        match work() {
            Err(_) if suspensions.take() => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_after_a_suspension_is_repeated() {
        let mut count = 0;
        let result: Result<(), u32> = repeat_if_suspended(|| {
            count += 1;
            if count < 3 {
                signal_hook::low_level::raise(SIGCONT).unwrap();
            }
            Err(count)
        });
        assert_eq!(result, Err(3));
    }
}
