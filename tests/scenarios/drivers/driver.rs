//! The driver of the Rust library. `../README.md` has the protocol.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_client::cache::{LoadError, PutOptions, Reason, Refresh, WriteError};
use scatterhoard_client::codec::ValueFormat;
use scatterhoard_client::ids::{IdError, IdGenerator, IdsConfig, WorkerId};
use scatterhoard_client::{Cache, Cluster, Config, Error, HoardLevel, LevelConfig, LoadOptions};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

/// The value "uncacheable" is padded beyond this limit.
const VALUE_BYTES_MAX: u32 = 200_000;

#[derive(Default)]
struct State {
    caches: HashMap<Value, (Cache<String, Value>, Cluster)>,
    generators: HashMap<Value, IdGenerator>,
    /// A call is cancelled when its sender is dropped.
    calls: HashMap<Value, oneshot::Sender<()>>,
    inboxes: HashMap<Value, mpsc::Sender<Value>>,
}

fn state() -> MutexGuard<'static, State> {
    static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);
    STATE.lock().expect("no panic under the lock")
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn time(millis: &Value) -> Option<Duration> {
    millis.as_u64().map(Duration::from_millis)
}

fn plain(value: Option<impl AsRef<Value>>) -> Value {
    let value = value.map_or(Value::Null, |it| it.as_ref().clone());
    value.as_str().map(|text| text.trim_end().into()).unwrap_or(value)
}

/// `LoadOptions` and `PutOptions` have these methods, but no trait.
macro_rules! lifetime {
    ($type:ty, $options:expr) => {{
        let lifetime = <$type>::new().tags(texts(&$options["tags"]));
        let lifetime = time(&$options["ttl_ms"]).into_iter().fold(lifetime, <$type>::ttl);
        time(&$options["soft_ttl_ms"]).into_iter().fold(lifetime, <$type>::soft_ttl)
    }};
}

async fn load(id: Value, keys: Option<Vec<String>>) -> Result<Option<Value>, Reason> {
    let (sender, mut inbox) = mpsc::channel(16);
    let number = state().inboxes.len();
    state().inboxes.insert(number.into(), sender);
    println!("{}", json!({ "id": id, "loader": number, "keys": keys }));
    loop {
        let command = inbox.recv().await.expect("the sender stays");
        match (command["op"].as_str(), &command["args"][0]) {
            (Some("return"), value) if value == "uncacheable" => {
                let padding = " ".repeat(VALUE_BYTES_MAX as usize);
                return Ok(Some(format!("uncacheable{padding}").into()));
            }
            (Some("return"), value) => return Ok((!value.is_null()).then(|| value.clone())),
            (Some("fail"), _) => return Err("no such table".into()),
            (Some("time_out"), _) => {
                return Err("canceling statement due to statement timeout".into());
            }
            _ => answer(command).await,
        }
    }
}

async fn load_many(
    id: Value,
    keys: Vec<String>,
) -> Result<HashMap<String, Result<Value, Reason>>, Reason> {
    let Some(Value::Object(rows)) = load(id, Some(keys)).await? else { panic!("expected a map") };
    Ok(rows.into_iter().map(|(key, value)| (key, Ok(value))).collect())
}

async fn open(command: &Value) -> Result<Value, Reason> {
    let args = texts(&command["args"]);
    let mut config = LevelConfig::from(Config::new([&args[0]]));
    let mut cache = Cache::builder(&args[1]);
    for (name, value) in command["options"].as_object().into_iter().flatten() {
        let number = value.as_f64().unwrap_or_default();
        let time = time(value).unwrap_or_default();
        cache = match name.as_str() {
            "timeout_ms" => {
                // Long enough to connect on a busy machine.
                let patience = time.max(Duration::from_secs(2));
                config.connections.request_timeout = patience;
                config.connections.read_timeout = patience;
                config.connections.connect_timeout = patience;
                cache.lookup_timeout(time)
            }
            "max_staleness_ms" => {
                config.max_staleness = time;
                cache
            }
            "lease_ms" => cache.lease(time).timeout_hard(time),
            "background_reload" => {
                cache.timeout_soft(Duration::from_hours((value == false).into()))
            }
            "degraded_loads_max" => cache.degraded_loads_max(number as usize),
            "jitter" => cache.jitter(number),
            "near_bytes" => cache.near_bytes(number as u64),
            "not_found_ttl_ms" => cache.not_found_ttl(time),
            "pending_invalidations_max" => cache.pending_invalidations_max(number as usize),
            "ttl_ms" => cache.ttl(time),
            "verify" => cache.verify(number),
            "verify_concurrency" => cache.verify_concurrency(number as usize),
            "verify_delay_ms" => cache.verify_delay(time),
            _ => return Err(format!("unknown option {name}").into()),
        };
    }
    // The other libraries connect later, so a short timeout must not fail this step.
    let level = loop {
        match HoardLevel::connect(config.clone()).await {
            Err(Error::NotDone(_)) => tokio::time::sleep(Duration::from_millis(50)).await,
            level => break level?,
        }
    };
    let cluster = level.cluster().clone();
    let cache = cache.cluster_with(level, ValueFormat::default().bytes_max(VALUE_BYTES_MAX));
    state().caches.insert(command["cache"].clone(), (cache.build()?, cluster));
    Ok(Value::Null)
}

async fn create_ids(command: &Value, name: &str, cluster: Cluster) -> Result<Value, Reason> {
    let generator = state().generators.remove(&command["cache"]);
    let generator = match generator {
        Some(generator) => generator,
        None => {
            let mut config = IdsConfig::new(name);
            config.lease = Duration::from_secs(1);
            config.preferred = WorkerId::new(0);
            IdGenerator::lease(cluster, config).await?
        }
    };
    let mut ids = Vec::new();
    while command["args"][0] != ids.len() {
        match generator.next().await {
            Err(IdError::NoNumber) => tokio::time::sleep(Duration::from_millis(50)).await,
            id => ids.push(id?.bits().to_string()),
        }
    }
    state().generators.insert(command["cache"].clone(), generator);
    Ok(ids.into())
}

fn stats(cache: &Cache<String, Value>) -> Value {
    let counts = cache.stats().counts();
    json!({
        "near_hits": counts.near.hits,
        "cluster_hits": counts.cluster.hits,
        "misses": counts.misses,
        "loads": counts.loads,
        "load_failures": counts.load_failures,
        "degraded_loads": counts.degraded_loads,
        "pending_invalidations": cache.pending_invalidations(),
        "verifications": cache.stats().verify_counts().verifications,
        "mismatches": cache.stats().verify_counts().mismatches,
    })
}

async fn execute(command: &Value) -> Result<Value, Reason> {
    if command["op"] == "open" {
        return open(command).boxed().await;
    }
    let (cache, cluster) = state().caches.get(&command["cache"]).ok_or("not open")?.clone();
    let keys = texts(&command["args"]);
    let options = &command["options"];
    let lifetime = lifetime!(LoadOptions, options);
    let id = command["id"].clone();
    match command["op"].as_str().unwrap_or_default() {
        "load" => {
            return Ok(plain(cache.get_or_load_with(&keys[0], lifetime, || load(id, None)).await?));
        }
        "load_many" => {
            let loader = move |keys| load_many(id.clone(), keys);
            let results = cache.get_or_load_many_with(&keys, lifetime, loader).await;
            return results.into_iter().map(|it| Ok(plain(it?))).collect();
        }
        "load_refreshed" => {
            let refresh = Refresh::every(time(&options["every_ms"]).ok_or("no every_ms")?);
            let refresh = refresh.idle(time(&options["idle_ms"]).ok_or("no idle_ms")?);
            let loader = move || load(id.clone(), None);
            let call = cache.get_or_load_refreshed_with(&keys[0], refresh, lifetime, loader);
            return Ok(plain(call.await?));
        }
        "get" => return Ok(plain(cache.get(&keys[0]).await?)),
        "get_many" => {
            return cache.get_many(&keys).await.into_iter().map(|it| Ok(plain(it?))).collect();
        }
        "exists" => return Ok(cache.exists(&keys[0]).await?.into()),
        "delete" => return Ok(cache.remove(&keys[0]).await?.into()),
        "stats" => return Ok(stats(&cache)),
        "ids" => return create_ids(command, cache.name(), cluster).boxed().await,
        "set" => {
            let value = command["args"][1].clone();
            cache.set_with(&keys[0], value, lifetime!(PutOptions, options)).await?;
        }
        "invalidate" => cache.invalidate_tags(texts(&options["tags"])).await?,
        "clear" => cache.clear().await?,
        "stop_refreshing" => cache.stop_refreshing(&keys[0]),
        "cancel" => drop(state().calls.remove(&command["args"][0])),
        "close" => drop(state().caches.remove(&command["cache"])),
        "close_ids" => {
            let generator = state().generators.remove(&command["cache"]);
            generator.ok_or("no generator")?.close().await;
        }
        op => return Err(format!("unknown call {op}").into()),
    }
    Ok(Value::Null)
}

fn name_of(error: &Reason) -> String {
    let of_cluster = match error.downcast_ref() {
        Some(WriteError::Cluster(error)) => Some(error),
        _ => error.downcast_ref(),
    };
    match (error.downcast_ref(), of_cluster) {
        (Some(LoadError::Source(_)), _) => "source".to_owned(),
        (_, Some(Error::NotDone(_) | Error::InDoubt(_))) => "unavailable".to_owned(),
        _ => error.to_string(),
    }
}

fn answer(command: Value) -> BoxFuture<'static, ()> {
    let (sender, cancelled) = oneshot::channel();
    state().calls.insert(command["id"].clone(), sender);
    Box::pin(async move {
        let result = tokio::select! {
            biased;
            result = execute(&command).boxed() => result,
            _ = cancelled => Err("cancelled".into()),
        };
        match result {
            Ok(result) => println!("{}", json!({ "id": command["id"], "result": result })),
            Err(error) => println!("{}", json!({ "id": command["id"], "error": name_of(&error) })),
        }
    })
}

fn main() -> Result<(), Reason> {
    // With one thread, calls begin in the order of their commands.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    for line in std::io::stdin().lines() {
        let command: Value = serde_json::from_str(&line?)?;
        let inbox = state().inboxes.get(&command["within"]).cloned();
        match inbox {
            // Fails only if the loader was aborted.
            Some(inbox) => drop(inbox.blocking_send(command)),
            None => drop(runtime.spawn(answer(command))),
        }
    }
    Ok(())
}
