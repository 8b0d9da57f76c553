//! Buckets in this process, with the errors of a network.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending, ready};
use parking_lot::Mutex;
use scatterhoard_client::Error;
use scatterhoard_pending::{
    Answer, Bucket, BucketNumber, Context, Query, Refusal, Reply, Request, RequestV2, Statistics,
};
use scatterhoard_writes::Transport;
use tokio::time::Instant;

/// A cluster, as one process sees it.
#[derive(Clone)]
pub(crate) struct Cluster {
    buckets: Arc<Mutex<Buckets>>,
    fault: Arc<Mutex<Fault>>,
    pub(crate) may_query: bool,
    is_in_outage: Arc<AtomicBool>,
}

struct Buckets {
    buckets: HashMap<String, Bucket>,
    version: u64,
    bytes_max: usize,
    start: Instant,
    /// Applied requests that add operations.
    writes_count: u64,
    /// Error code for requests that need cluster version 5.
    version_5_error: Option<&'static str>,
}

type Fault = Box<dyn FnMut(&RequestV2<'_>) -> Delivery + Send>;

/// The effect of the network on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Done,
    /// Not applied, and the client knows it.
    NotSent,
    /// Not applied.
    RequestLost,
    /// Applied.
    ReplyLost,
    /// Not applied, and no reply: the process was killed.
    Never,
    /// Not applied: there is no memory for another bucket.
    Refused,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let buckets = Buckets {
            buckets: HashMap::new(),
            version: 0,
            bytes_max: 256 << 10,
            start: Instant::now(),
            writes_count: 0,
            version_5_error: None,
        };
        Self {
            buckets: Arc::new(Mutex::new(buckets)),
            fault: no_fault(),
            may_query: true,
            is_in_outage: Arc::default(),
        }
    }

    /// The same cluster for another process, without faults.
    pub(crate) fn for_process(&self) -> Self {
        Self { buckets: Arc::clone(&self.buckets), ..Self::new() }
    }

    pub(crate) fn set_fault(&self, fault: impl FnMut(&RequestV2<'_>) -> Delivery + Send + 'static) {
        *self.fault.lock() = Box::new(fault);
    }

    /// No request or query is sent, and the client knows that retries are in vain.
    pub(crate) fn set_outage(&self, is_in_outage: bool) {
        self.is_in_outage.store(is_in_outage, Ordering::Relaxed);
    }

    pub(crate) fn set_bytes_max(&self, bytes_max: usize) {
        self.buckets.lock().bytes_max = bytes_max;
    }

    pub(crate) fn refuse_version_5(&self, code: &'static str) {
        self.buckets.lock().version_5_error = Some(code);
    }

    pub(crate) fn upgrade(&self) {
        self.buckets.lock().version_5_error = None;
    }

    /// Loses all replicas.
    pub(crate) fn lose_buckets(&self) {
        self.buckets.lock().buckets.clear();
    }

    pub(crate) fn snapshot(&self) -> HashMap<String, Vec<u8>> {
        let mut snapshot = HashMap::new();
        for (name, bucket) in &self.buckets.lock().buckets {
            bucket.encode(snapshot.entry(name.clone()).or_default());
        }
        snapshot
    }

    pub(crate) fn restore(&self, snapshot: &HashMap<String, Vec<u8>>) {
        let buckets = snapshot
            .iter()
            .map(|(name, bytes)| (name.clone(), Bucket::decode(bytes).expect("valid")));
        self.buckets.lock().buckets = buckets.collect();
    }

    /// The last errors of all buckets.
    pub(crate) fn errors(&self) -> String {
        self.statistics().into_iter().filter_map(|it| Some(it.last_error?.0 + "\n")).collect()
    }

    pub(crate) fn writes_count(&self) -> u64 {
        self.buckets.lock().writes_count
    }

    /// Statistics of all buckets of the default queue that have pending rows, dead letters or errors.
    pub(crate) fn statistics(&self) -> Vec<Statistics> {
        let mut buckets = self.buckets.lock();
        let statistics = BucketNumber::all().map(|number| {
            let name = format!("default:{}", number.number());
            match buckets.buckets.entry(name).or_default().read(&Query::Statistics) {
                Answer::Statistics(statistics) => statistics,
                other => panic!("{other:?}"),
            }
        });
        statistics.filter(|statistics| *statistics != Statistics::default()).collect()
    }

    pub(crate) fn pending_rows(&self) -> u64 {
        self.statistics().iter().map(|statistics| statistics.rows_count).sum()
    }

    pub(crate) fn dead_letters(&self) -> u64 {
        self.statistics().iter().map(|statistics| statistics.dead_letters_count).sum()
    }

    pub(crate) fn apply<'a>(&self, bucket: &str, request: impl Into<RequestV2<'a>>) -> Reply {
        let request = request.into();
        let buckets = &mut *self.buckets.lock();
        buckets.version = (buckets.version + 1).max(buckets.now_ms() << 11);
        buckets.writes_count += u64::from(matches!(request, RequestV2::V1(Request::Write { .. })));
        let context = Context {
            now_ms: buckets.now_ms(),
            version: buckets.version,
            bytes_max: buckets.bytes_max,
        };
        buckets.buckets.entry(bucket.to_owned()).or_default().apply(request, &context)
    }
}

impl Buckets {
    fn now_ms(&self) -> u64 {
        1_000_000 + u64::try_from(self.start.elapsed().as_millis()).expect("short")
    }
}

impl Transport for Cluster {
    fn request<'a>(
        &'a self,
        bucket: &'a str,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        if let Some(code) = self.buckets.lock().version_5_error
            && RequestV2::needs_version_5(request)
        {
            let error = Error::Refused { code: code.to_owned(), text: "not yet".to_owned() };
            return ready(Err(error)).boxed();
        }
        let request = RequestV2::decode(request).expect("encoded by the library");
        let delivery =
            if self.is_in_outage() { Delivery::NotSent } else { (self.fault.lock())(&request) };
        let lost = || Err(Error::InDoubt("connection lost".to_owned()));
        let reply = match delivery {
            Delivery::NotSent => Err(Error::NotDone("not connected".to_owned())),
            Delivery::RequestLost => lost(),
            Delivery::Never => return pending().boxed(),
            Delivery::Refused => {
                let mut encoded = Vec::new();
                Reply::Refused(Refusal::TooManyProducers).encode(&mut encoded);
                Ok(encoded.into())
            }
            Delivery::Done | Delivery::ReplyLost => {
                let mut encoded = Vec::new();
                self.apply(bucket, request).encode(&mut encoded);
                if delivery == Delivery::Done { Ok(encoded.into()) } else { lost() }
            }
        };
        ready(reply).boxed()
    }

    fn query<'a>(
        &'a self,
        bucket: &'a str,
        query: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        if self.is_in_outage() {
            return ready(Err(Error::NotDone("not connected".to_owned()))).boxed();
        }
        if !self.may_query {
            let error = Error::Refused { code: "NOPERM".to_owned(), text: String::new() };
            return ready(Err(error)).boxed();
        }
        let query = Query::decode(query).expect("encoded by the library");
        let mut encoded = Vec::new();
        let mut buckets = self.buckets.lock();
        buckets.buckets.entry(bucket.to_owned()).or_default().read(&query).encode(&mut encoded);
        ready(Ok(encoded.into())).boxed()
    }

    fn time_ms<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<u64>> {
        ready(Some(self.buckets.lock().now_ms())).boxed()
    }

    fn is_in_outage(&self) -> bool {
        self.is_in_outage.load(Ordering::Relaxed)
    }
}

fn no_fault() -> Arc<Mutex<Fault>> {
    Arc::new(Mutex::new(Box::new(|_| Delivery::Done)))
}
