//! Tests of the spans of loaders and requests.

use std::collections::HashMap;
use std::fmt::{Debug, Write as _};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Instrument as _, info_span};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use super::near::Map;
use super::world::{MS, SECOND, World, load_by};

/// A line for each span: the names from its root on, and its fields.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<(Id, String)>>>);

impl Layer<Registry> for Lines {
    fn on_new_span(&self, span: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let path = context.span_scope(id).expect("a new span").from_root().map(|it| it.name());
        self.0.lock().push((id.clone(), Vec::from_iter(path).join("/")));
        self.on_record(id, &Record::new(span.values()), context);
    }

    fn on_record(&self, id: &Id, fields: &Record<'_>, _: Context<'_, Registry>) {
        let mut lines = self.0.lock();
        let (_, line) = lines.iter_mut().rfind(|(it, _)| it == id).expect("a known span");
        fields.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, " {field}={value:?}").expect("a string grows");
        });
    }
}

async fn spans_of<T>(call: BoxFuture<'_, T>) -> Vec<String> {
    let lines = Lines::default();
    let _guard = tracing::subscriber::set_default(Registry::default().with(lines.clone()));
    call.instrument(info_span!("caller")).await;
    tokio::time::sleep(100 * MS).await;
    lines.0.lock().iter().skip(1).map(|(_, line)| line.replace('"', "")).collect()
}

fn fields(count: u8) -> String {
    format!("scatterhoard.cache=version scatterhoard.keys_count={count}")
}

fn request(operation: &str, count: u8) -> String {
    let start = "caller/scatterhoard.request otel.kind=client db.system.name=redis";
    format!("{start} db.operation.name={operation} {}", fields(count))
}

#[tokio::test(start_paused = true)]
async fn loads_and_requests_have_spans_but_near_hits_have_none() {
    let world = World::new();
    let process = world.process_with(|cache| cache.near(Map::new()).spans());
    let cache = process.cache.cache();
    let query = || async { Ok::<_, String>(Some(7)) }.instrument(info_span!("query"));
    let read = || spans_of(cache.get_or_load(&1, query).boxed());
    let load = |count| format!("caller/scatterhoard.load {}", fields(count));
    let inner = "caller/scatterhoard.load/query".to_owned();
    let fill = || request("HOARD.FILL", 1);
    let lookup = |count, is_hit| format!("{} cache.hit={is_hit}", request("HOARD.GET", count));
    assert_eq!(read().await, [lookup(1, false), load(1), inner, fill()]);
    assert_eq!(read().await, [lookup(1, true)]);
    assert_eq!(read().await, [""; 0]);

    let batch =
        cache.get_or_load_many(&[1, 2, 3], async |_| Ok::<_, String>(HashMap::<_, u64>::new()));
    assert_eq!(spans_of(batch.boxed()).await, [lookup(2, false), load(2), fill(), fill()]);
    assert_eq!(spans_of(process.cache.remove(&1).boxed()).await, [request("DEL", 1)]);

    let plain = world.process().cache;
    assert_eq!(spans_of(plain.cache().get_or_load(&1, query).boxed()).await, ["caller/query"]);
}

#[tokio::test(start_paused = true)]
async fn a_span_has_the_type_of_its_error_and_on_request_its_key() {
    let process = World::new().process_with(|cache| cache.spans().span_keys());
    process.link.set_down(true);
    let end =
        |error| format!("scatterhoard.key=version:1 error.type={error} otel.status_code=ERROR");
    for (duration, error) in [(MS, "&str"), (20 * SECOND, "Aborted")] {
        let call = load_by(process.cache.cache(), duration, Err("secret"));
        let lookup = format!("{} {}", request("HOARD.GET", 1), end("NotDone"));
        let load = format!("caller/scatterhoard.load {} {}", fields(1), end(error));
        assert_eq!(spans_of(call.boxed()).await, [lookup, load]);
    }
}
