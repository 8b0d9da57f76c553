//! The client library with real processes: nodes are killed and paused while many tasks share one client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::history::{Action, Answer, Outcome, Recorder, lost_writes};
use scatterhoard_check::linear;
use scatterhoard_client::{Cluster as Client, Error};
use scatterhoard_tests::process::{Cluster, runtime, sleep_for};
use tokio::time::Instant;

const TASKS_COUNT: u32 = 32;

const KEYS_COUNT: u32 = 40;

#[test]
fn concurrent_tasks_with_one_client_are_linearizable_while_nodes_are_killed() {
    let seed = 20_261_121;
    let mut cluster = Cluster::new(3);
    let runtime = runtime();
    let seeds = cluster.addresses();
    // One initial address is sufficient, although that node will be killed, too.
    let client = runtime.block_on(Client::connect([&seeds[0]])).expect("the cluster is up");
    let recorder = Recorder::new();
    let stop = Arc::new(AtomicBool::new(false));
    let started = Instant::now();
    let tasks: Vec<_> = (0..TASKS_COUNT)
        .map(|number| {
            let (client, recorder, stop) = (client.clone(), recorder.clone(), Arc::clone(&stop));
            let mut rng = StdRng::seed_from_u64(seed + u64::from(number));
            runtime.spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    execute(&client, &recorder, number, started, action(&mut rng)).await;
                    tokio::time::sleep(Duration::from_millis(rng.random_range(0..20))).await;
                }
            })
        })
        .collect();
    let mut rng = StdRng::seed_from_u64(seed);
    for round in 0..6 {
        let node = rng.random_range(0..3);
        if round % 3 == 2 {
            cluster.pause(node);
            sleep_for(Duration::from_millis(rng.random_range(500..3000)));
            cluster.resume(node);
        } else {
            cluster.kill(node);
            sleep_for(Duration::from_millis(rng.random_range(100..2500)));
            cluster.start(node);
        }
        cluster.wait_ready();
    }
    stop.store(true, Ordering::Relaxed);
    for task in tasks {
        runtime.block_on(task).expect("no task panics");
    }
    for number in 0..KEYS_COUNT {
        runtime.block_on(execute(
            &client,
            &recorder,
            TASKS_COUNT,
            started,
            Action::get(key(number)),
        ));
    }
    let history = recorder.history();
    let of = |is: fn(&Outcome) -> bool| history.iter().filter(|it| is(&it.outcome)).count();
    let done = of(|it| matches!(it, Outcome::Done { .. }));
    let (refused, unknown) =
        (of(|it| matches!(it, Outcome::Refused { .. })), of(|it| matches!(it, Outcome::Unknown)));
    println!("{done} done, {refused} not done, {unknown} in doubt");
    assert!(done > 2000, "too little was done to judge");
    let lost = lost_writes(&history);
    assert!(lost.lost.is_empty(), "acknowledged writes are gone: {:?}", lost.lost);
    let verdict = linear::check(&history);
    assert!(verdict.is_linearizable(), "{verdict}");
}

#[test]
fn a_multi_key_read_returns_values_in_the_order_of_the_keys() {
    let mut cluster = Cluster::new(3);
    let runtime = runtime();
    let seeds = cluster.addresses();
    let client = runtime.block_on(Client::connect(seeds)).expect("the cluster is up");
    let pairs: Vec<_> = (0..200).map(|number| (key(number), number.to_string())).collect();
    let keys: Vec<_> = pairs.iter().map(|(key, _)| key).collect();
    assert!(runtime.block_on(client.set_many(&pairs)).iter().all(Result::is_ok));
    let read = || {
        let values = runtime.block_on(client.get_many(&keys)).expect("all can be read");
        let text = |value: Option<bytes::Bytes>| {
            value.map(|value| String::from_utf8_lossy(&value).into_owned())
        };
        values.into_iter().map(text).collect::<Vec<_>>()
    };
    let written: Vec<_> = pairs.iter().map(|(_, value)| Some(value.clone())).collect();
    assert_eq!(read(), written);
    cluster.kill(1);
    assert_eq!(read(), written, "with a node less, and an old map");
}

fn key(number: u32) -> String {
    format!("key-{number}")
}

fn action(rng: &mut StdRng) -> Action {
    let key = key(rng.random_range(0..KEYS_COUNT));
    let value = rng.random::<u32>().to_string();
    match rng.random_range(0..10) {
        0..4 => Action::get(key),
        4..7 => Action::set(key, value),
        7 => Action::append(key, value),
        8 => Action::delete(key),
        _ => Action::incr(format!("{key}-count"), 1),
    }
}

/// Sends a request, and records it with its result.
async fn execute(
    client: &Client,
    recorder: &Recorder,
    number: u32,
    started: Instant,
    action: Action,
) {
    let now = || u64::try_from(started.elapsed().as_nanos()).expect("it takes some seconds");
    let pending = recorder.begin(number, action.clone(), now());
    let answer = match &action {
        Action::Get { key } => client.get(key).await.map(Answer::Value),
        Action::Set { key, value, .. } => client.set(key, value).await.map(|()| Answer::Done),
        Action::Append { key, value } => client.append(key, value).await.map(Answer::Number),
        Action::Delete { key } => client.delete(key).await.map(Answer::Bool),
        Action::Incr { key, by } => client.incr_by(key, *by).await.map(Answer::Number),
        other => panic!("{other:?} is not asked for"),
    };
    match answer {
        Ok(answer) => pending.done(answer, now()),
        Err(Error::NotDone(_) | Error::Refused { .. }) => pending.refused(now()),
        Err(Error::InDoubt(_)) => pending.unknown(),
        Err(other) => panic!("{action:?}: {other}"),
    }
}

#[test]
fn a_url_provides_the_address_and_the_password() {
    let cluster = Cluster::with_flags(1, &["--requirepass", "p@ss"]);
    let address = &cluster.addresses()[0];
    runtime().block_on(async {
        let connect = |credentials: &str, path: &str| {
            Client::connect([format!("redis://{credentials}{address}{path}")])
        };
        let client = connect(":p%40ss@", "/0").await.expect("the password is right");
        client.set("key", "value").await.expect("the node is up");
        assert!(connect(":wrong@", "").await.is_err());
        let other = connect(":p%40ss@", "/1").await.expect("the database exists");
        assert_eq!(other.get("key").await.expect("the node is up"), None);
        assert!(matches!(connect(":p%40ss@", "/99").await, Err(Error::Refused { .. })));
    });
}
