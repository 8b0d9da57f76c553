//! Tests of a cache that outlives its first runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use scatterhoard_client::cache::Refresh;
use scatterhoard_client::stats::{StatsHandler, StatsReport};
use tokio::runtime::Builder;
use tokio::time::sleep;

use super::world::{SECOND, World, drop_after};

fn in_new_runtime<T>(future: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}

#[test]
fn invalidations_continue_in_the_next_runtime() {
    let world = World::new();
    let process = in_new_runtime(async {
        let process = world.process();
        let cache = process.cache.cache();
        cache.set_many(vec![(1, 1), (2, 1), (3, 1)]).await;
        drop_after(1, process.cache.remove(&1)).await;
        tokio::task::yield_now().await;
        drop_after(1, cache.set(&2, 2)).await;
        process.link.set_down(true);
        assert!(cache.remove(&3).await.is_err());
        process
    });
    process.link.set_down(false);
    in_new_runtime(async {
        process.cache.load(&3).await.unwrap();
        sleep(SECOND).await;
        let found = world.process().cache.cache().get_many(&[1, 2, 3]).await;
        assert_eq!(found, [Ok(None), Ok(None), Ok(None)]);
    });
}

struct Reports(Arc<AtomicUsize>);

impl StatsHandler for Reports {
    fn report(&self, _: &StatsReport<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn refreshes_and_reports_continue_in_the_next_runtime() {
    let reports = Arc::new(AtomicUsize::new(0));
    let handler = Reports(Arc::clone(&reports));
    let cache = in_new_runtime(async { World::new().alone_with(|cache| cache.report_to(handler)) });
    let refresh = Refresh::every(10 * SECOND).idle(1000 * SECOND);
    let read =
        || cache.cache().get_or_load_refreshed(&1, refresh, async || Ok::<_, String>(Some(1)));
    in_new_runtime(read()).unwrap();
    in_new_runtime(async {
        read().await.unwrap();
        sleep(600 * SECOND).await;
    });
    assert!(cache.cache().stats().counts().loads > 10);
    assert!(reports.load(Ordering::Relaxed) > 0);
}
