//! Tests of values whose type has changed, or that their codec does not restore.

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use scatterhoard_client::Cache;
use scatterhoard_client::cache::DataSource;
use scatterhoard_client::codec::{Json, ValueFormat};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::log::Log;
use super::near::Map;
use super::world::{MS, World};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    #[serde(alias = "balance")]
    credit: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    children: Vec<Account>,
    #[serde(skip_serializing_if = "HashMap::is_empty")]
    limits: HashMap<String, HashSet<u8>>,
    #[serde(flatten)]
    login: One<Option<IpAddr>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct One<T> {
    v: T,
}

/// Each account has a credit of 900.
struct Accounts;

impl DataSource<u64, Account> for Accounts {
    type Error = String;

    async fn load(&self, _: &u64) -> Result<Option<Account>, String> {
        Ok(Some(Account { credit: 900, ..Account::default() }))
    }

    async fn store(&self, _: &u64, _: &Account) -> Result<(), String> {
        Ok(())
    }

    async fn remove(&self, _: &u64) -> Result<(), String> {
        Ok(())
    }
}

fn cache<V: Send + Sync + 'static>(world: &World, format: ValueFormat<V>) -> Cache<u64, V> {
    let builder = Cache::builder("account").near(Map::new());
    builder.cluster_with(world.store.link(), format).build().expect("a level")
}

#[tokio::test(start_paused = true)]
async fn an_entry_without_a_field_is_a_miss_only_with_a_source() {
    let limits = json!({"a": [1, 2, 3, 4], "b": [], "c": [5]});
    let cases = [
        (json!({"v": null}), 1),
        (json!({"credit": 1}), 1),
        (json!({"balance": 1, "v": null}), 1),
        (json!({"credit": 1, "v": null, "children": [{"credit": 1, "v": null}, {"v": null}]}), 1),
        (json!({"credit": 1, "v": null}), 0),
        (json!({"credit": 1, "v": "192.0.2.1", "limits": limits}), 0),
        (json!({"credit": 1, "v": null, "token": null, "newer": {"a": 1.5}}), 0),
    ];
    for (stored, loads) in cases {
        let json = (ValueFormat::new(Json), ValueFormat::new(Json));
        for (old, new) in [(ValueFormat::default(), ValueFormat::default()), json] {
            let world = World::new();
            let old = cache::<Value>(&world, old);
            let new = cache::<Account>(&world, new);
            old.set(&1, stored.clone()).await.unwrap();
            sleep(50 * MS).await;
            assert!(new.exists(&1).await.unwrap(), "{stored}");
            let accounts = new.with_source(Accounts);
            let updated = new.update(&1, |account| account.cloned()).await.unwrap();
            assert_eq!(updated.is_none(), loads == 1, "{stored}");
            for _ in 0..3 {
                let credit = accounts.load(&1).await.unwrap().unwrap().credit;
                assert_eq!(credit == 900, loads == 1, "{stored}");
            }
            assert_eq!(new.stats().counts().loads, loads, "{stored}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_removes_the_entry_of_another_release_only_once() {
    let world = World::new();
    let old = cache::<Value>(&world, ValueFormat::default());
    let link = world.store.link();
    link.set_delay(100 * MS);
    let new = Cache::builder("account").cluster(link).build().unwrap().with_source(Accounts);
    tokio::spawn(async move {
        while old.set(&1, json!({"balance": 1})).await.is_ok() {
            sleep(MS).await;
        }
    });
    assert_eq!(new.load(&1).await.unwrap().unwrap().credit, 900);
    assert_eq!(world.store.lookups_count.load(Ordering::Relaxed), 2);
}

#[test]
fn values_that_serde_buffers_are_restored() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        rest: Option<One<IpAddr>>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Login { from: IpAddr },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Address(IpAddr),
        Other(Value),
    }
    fn check<V: Debug + PartialEq + Serialize + DeserializeOwned + 'static>(value: V) {
        let stored = ValueFormat::default().encode(&value).expect("an encoding");
        assert_eq!(stored[0], 0x80);
        assert_eq!(rmp_serde::from_slice(&stored[1..]).ok(), Some(value));
    }
    let log = Log::default();
    let _guard = log.listen();
    let address = IpAddr::from([192, 0, 2, 1]);
    check(Flat { rest: Some(One { v: address }) });
    check(Tagged::Login { from: address });
    check(Untagged::Address(address));
    check(address);
    check((0..20).map(|key| (key, (0..key).collect())).collect::<HashMap<u8, HashSet<u8>>>());
    assert_eq!(log.warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_not_restored_is_not_cached() {
    async fn check<V: Clone + Debug + Send + Sync + 'static>(format: ValueFormat<V>, value: V) {
        let log = Log::default();
        let _guard = log.listen();
        let cache = cache(&World::new(), format);
        for _ in 0..3 {
            let source = value.clone();
            let loaded = cache.get_or_load(&1, async || Ok::<_, String>(Some(source))).await;
            assert_eq!(format!("{:?}", loaded.expect("loaded")), format!("{:?}", Some(&value)));
        }
        assert_eq!(log.warnings(), ["loaded value not stored"]);
        let error = cache.set(&1, value).await.expect_err("not restored").to_string();
        assert!(error.contains("back changed"), "{error}");
    }
    check(ValueFormat::default(), Some(None::<u8>)).await;
    check(ValueFormat::default(), One { v: Some(Value::Null) }).await;
    check(ValueFormat::new(Json), Some(None::<u8>)).await;
    check(ValueFormat::new(Json), Some(f64::INFINITY)).await;
    check(ValueFormat::new(Json), f64::NAN).await;
}
