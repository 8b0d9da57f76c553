//! Tests of the lifetimes of provisional values and of "not found".

use scatterhoard_client::LoadOptions;
use scatterhoard_client::cache::{DataSource, SourceEntry};
use tokio::time::sleep;

use super::source::{OutOfOrder, Row, Table, Version};
use super::world::{MS, SECOND, World, load};

struct Provisional(Table);

impl DataSource<u64, Version> for Provisional {
    type Error = OutOfOrder;

    async fn load(&self, key: &u64) -> Result<Option<Version>, OutOfOrder> {
        self.0.load(key).await
    }

    async fn load_entry(&self, key: &u64) -> Result<SourceEntry<Version>, OutOfOrder> {
        Ok(self.0.load_entry(key).await?.provisional(SECOND))
    }

    async fn store(&self, key: &u64, value: &Version) -> Result<(), OutOfOrder> {
        self.0.store(key, value).await
    }

    async fn remove(&self, key: &u64) -> Result<(), OutOfOrder> {
        self.0.remove(key).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_provisional_result_expires_in_all_levels() {
    // Key 2 is not found.
    for key in [1, 2] {
        let world = World::new();
        let alone = world.alone_with(|cache| cache.forever().soft_ttl(500 * MS));
        let shared = world.process_with(|cache| cache.soft_ttl(500 * MS)).cache;
        for (first, second) in [(shared, world.process_near().cache), (alone.clone(), alone)] {
            let first = first.cache().with_source(Provisional(first.source().clone()));
            let old = first.load(&key).await.unwrap().as_deref().copied();
            let new = world.source.write(key, Row::Stored);
            assert_eq!(load(&second, key).await.unwrap(), old);
            sleep(SECOND).await;
            assert_eq!(load(&second, key).await.unwrap(), Some(new));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn not_found_lasts_at_most_the_time_to_live_unless_it_is_configured() {
    let world = World::new();
    let cases = [
        (world.process_with(|cache| cache.ttl(SECOND)), LoadOptions::new(), Some(1)),
        (world.process_near(), LoadOptions::new().ttl(SECOND), Some(1)),
        (
            world.process_with(|cache| cache.not_found_ttl(60 * SECOND).ttl(SECOND)),
            LoadOptions::new(),
            None,
        ),
    ];
    for (key, (process, options, expected)) in (2..).zip(cases) {
        assert_eq!(process.cache.load_with(&key, options).await.unwrap(), None);
        world.source.write(key, Row::Stored);
        sleep(SECOND).await;
        assert_eq!(load(&process.cache, key).await.unwrap(), expected, "key {key}");
    }
}
