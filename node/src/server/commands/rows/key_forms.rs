//! Keeps the order of the operations on a row that clients name both by `17` and by `"17"`.
//!
//! Before a node accepts an operation, it records the form of its key in the queue ([`FormRequest`]). Usually there is no other
//! form, and the node gets a lease, during which it checks nothing. Otherwise it waits until all leases of the other forms have
//! ended, and then accepts an operation only if its row has no pending ones in those forms. So an operation follows each one that
//! was acknowledged before it was sent. Increments need no order, so a busy counter may be named in both forms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use scatterhoard_pending::{
    Answer, BucketName, BucketNumber, FormRequest, KeyForm, OperationV2, OtherForms, Query,
    Request, RequestV2, Row, SingleWrite,
};
use scatterhoard_resp::{Encoder, Value};
use scatterhoard_ring::{Database, Feature};
use scatterhoard_store::Write;
use tokio::time::{Instant, sleep, timeout};

use super::{BucketReader, PAUSE_MIN};
use crate::outcome::ErrorKind;
use crate::server::errors::{ErrorReply, put_error_reply};

/// The first operation in a second form waits for so long, which is within the timeout of the libraries.
const LEASE: Duration = Duration::from_millis(500);
/// For clocks with different rates.
const LEASE_MARGIN: Duration = Duration::from_millis(50);
/// `HOARD.WRITE` waits for several periods of a worker.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The time for a leader to get the cluster map of this node. A command waits as long for a leader.
const MAP_WAIT_MAX: Duration = Duration::from_secs(1);
/// A form is forgotten after this time without a use. No operation takes so long from its check to its bucket.
const UNUSED_DURATION: Duration = Duration::from_secs(60);
/// Time after its end for which a lease still covers the commands that arrived during it. Far below [`UNUSED_DURATION`].
const LEASE_DELAY_MAX: Duration = Duration::from_secs(3);
/// Beyond this number, a node starts afresh, which costs one request for each form.
const FORMS_COUNT_MAX: usize = 16_384;
/// Concurrent reads for one command.
const READS_COUNT_MAX: usize = 64;

const REMEDY: &str = "a row has pending operations under another form of its key, such as 17 and \"17\". \
    Name it always in one form, or repeat the write when they are written; is a worker running?";

/// The forms that the clients of this node use.
#[derive(Default)]
pub(crate) struct KnownForms(Mutex<BTreeMap<FormId, KnownForm>>);

/// The queue is a hash of its name.
type FormId = (Database, u64, KeyForm);

#[derive(Default)]
struct KnownForm {
    leased_until: Option<Instant>,
    /// The last [`OtherForms::leased_version`] whose end this node has waited for.
    ended_version: u64,
    /// Until then, a task tries to remove the other forms.
    forgets_until: Option<Instant>,
}

impl KnownForm {
    /// Takes the answer to a use that was sent at this time. Returns the time after which no other form has a lease.
    fn record_use(&mut self, others: &OtherForms, sent_at: Instant) -> Duration {
        if others.forms.is_empty() {
            self.leased_until = Some(sent_at + LEASE);
            return Duration::ZERO;
        }
        let has_ended = [0, self.ended_version].contains(&others.leased_version);
        if has_ended { Duration::ZERO } else { LEASE + LEASE_MARGIN }
    }

    /// Returns true if the caller must start the task that removes the other forms.
    fn begins_to_forget(&mut self, now: Instant) -> bool {
        let is_free = self.forgets_until.is_none_or(|until| until <= now);
        if is_free {
            self.forgets_until = Some(now + 2 * UNUSED_DURATION);
        }
        is_free
    }
}

/// The rows of a command whose forms have no lease.
pub(crate) struct UncheckedRows<'a> {
    database: Database,
    bucket: BucketName<'a>,
    rows: Vec<(KeyForm, Row<'a>, OperationV2<'a>)>,
    /// False for a producer and for a sender, which repeat their requests. Other calls, or the worker, share their connections.
    may_wait: bool,
}

/// The number of forms in which clients name the rows of a command.
pub(crate) enum Forms {
    One,
    Several,
}

/// The reason why a command has no effect.
pub(crate) enum Unordered {
    /// Another form of a row has pending operations.
    Pending { has_waited: bool },
    /// A bucket gave no answer.
    Unavailable,
}

impl KnownForms {
    /// Returns `None` if the write may be executed. `arrived_at` must be after its arrival.
    #[inline(never)]
    pub(crate) fn unchecked_rows<'a>(
        &self,
        database: Database,
        write: &'a Write<'_>,
        arrived_at: Instant,
    ) -> Option<UncheckedRows<'a>> {
        let bucket = BucketName::parse(write.bucket()?).ok()?;
        let unleased_form = |row: &Row<'_>| {
            let form = row.key_form()?;
            let known = self.0.lock();
            let until = known.get(&id(database, bucket, form)).and_then(|it| it.leased_until);
            until
                .is_none_or(|it| it <= arrived_at || it.elapsed() > LEASE_DELAY_MAX)
                .then_some(form)
        };
        let (rows, may_wait): (Vec<_>, _) = match write {
            Write::Enqueue { write, .. } => {
                let form = unleased_form(&SingleWrite::row_of(write).ok()?)?;
                let SingleWrite { id, row, operation } = SingleWrite::decode(write).ok()?;
                (vec![(form, row, operation)], id.is_none())
            }
            Write::UpdatePending { request, .. } => {
                let all = operations_of(request).into_iter();
                let unleased = all.filter_map(|(row, it)| Some((unleased_form(&row)?, row, it)));
                (unleased.collect(), false)
            }
            _ => return None,
        };
        (!rows.is_empty()).then_some(UncheckedRows { database, bucket, rows, may_wait })
    }

    fn update<T>(&self, id: FormId, change: impl FnOnce(&mut KnownForm) -> T) -> T {
        let mut known = self.0.lock();
        if known.len() >= FORMS_COUNT_MAX {
            known.clear();
        }
        change(known.entry(id).or_default())
    }
}

impl BucketReader {
    /// Returns when no other form of these rows has pending operations.
    pub(crate) async fn check_order(
        &self,
        unchecked: &UncheckedRows<'_>,
    ) -> Result<Forms, Unordered> {
        let UncheckedRows { database, bucket, ref rows, may_wait } = *unchecked;
        let deadline = Instant::now() + if may_wait { WAIT_MAX } else { Duration::ZERO };
        let mut forms = Forms::One;
        let mut earlier = Vec::new();
        for form in BTreeSet::from_iter(rows.iter().map(|it| it.0)) {
            for other in self.use_form(database, bucket, form).await? {
                forms = Forms::Several;
                for (_, own, operation) in rows.iter().filter(|it| it.0 == form) {
                    let row = own.in_form(other);
                    let buckets = buckets_of_other_form(own, bucket.number(), &row);
                    let name = |it| bucket.with_number(it).to_string();
                    earlier
                        .extend(buckets.into_iter().map(|it| (name(it), row.clone(), operation)));
                }
            }
        }
        while self.has_pending(&earlier).await? {
            if Instant::now() >= deadline {
                return Err(Unordered::Pending { has_waited: may_wait });
            }
            sleep(PAUSE_MIN).await;
        }
        Ok(forms)
    }

    pub(crate) fn put_unordered(&self, reason: &Unordered, reply: &mut Encoder<'_>) {
        // The command itself was not sent, so its outcome is known even if that of the check is not.
        let error = self.last_error.lock().take().filter(|it| it.kind != ErrorKind::InDoubt);
        match (reason, error.as_ref().and_then(|it| it.text.split_once(' '))) {
            (Unordered::Pending { has_waited: true }, _) => reply.error("KEYFORM", REMEDY),
            (Unordered::Pending { has_waited: false }, _) => reply.error("TRYAGAIN", REMEDY),
            (Unordered::Unavailable, None) => put_error_reply(reply, &ErrorReply::ClusterDown),
            (Unordered::Unavailable, Some((code, text))) => reply.error(code, text),
        }
    }

    /// Returns the other forms of the key, once no node has a lease for them.
    async fn use_form(
        &self,
        database: Database,
        bucket: BucketName<'_>,
        form: KeyForm,
    ) -> Result<Vec<KeyForm>, Unordered> {
        let known = &self.core.key_forms;
        let id = id(database, bucket, form);
        let record = bucket.with_number(form.bucket());
        let deadline = Instant::now() + MAP_WAIT_MAX;
        let (others, sent_at) = loop {
            let sent_at = Instant::now();
            if let Some(others) = self.request(record, FormRequest::Use(form)).await {
                break (others, sent_at);
            }
            // A bucket accepts every use. So an error without a kind is temporary: usually the leader has not yet learned of the
            // cluster version that has forms. If it lasts, the client gets it.
            if self.last_error.lock().as_ref().is_none_or(|it| it.kind != ErrorKind::Other) {
                return Err(Unordered::Unavailable);
            }
            // A command that arrives before the first map gets here in any version.
            let map = self.core.shared.cluster_map.newest();
            let lacks_forms = map.is_some_and(|it| !it.versions.allows(Feature::KeyForms));
            if !lacks_forms && Instant::now() >= deadline {
                return Err(Unordered::Unavailable);
            }
            *self.last_error.lock() = None;
            if lacks_forms {
                return Ok(Vec::new());
            }
            sleep(PAUSE_MIN).await;
        };
        let wait = known.update(id, |it| it.record_use(&others, sent_at));
        if !wait.is_zero() {
            sleep(wait).await;
            known.update(id, |it| it.ended_version = others.leased_version);
        }
        if !others.forms.is_empty() && known.update(id, |it| it.begins_to_forget(sent_at)) {
            self.forget_later(record, FormRequest::Forget { kept: form, version: others.version });
        }
        Ok(others.forms)
    }

    /// Otherwise one mistaken key would slow down all later writes to its table.
    fn forget_later(&self, record: BucketName<'_>, request: FormRequest) {
        let reader = Self::new(&self.core, self.context.clone());
        let queue = record.queue().to_owned();
        let number = record.number();
        self.core.shared.spawn(async move {
            sleep(UNUSED_DURATION).await;
            if timeout(UNUSED_DURATION, reader.wait(&queue)).await.is_ok() {
                let record = BucketName::new(&queue, number).expect("the queue of a bucket");
                // After a failure, a later write starts the next attempt.
                reader.request(record, request).await;
            }
        });
    }

    /// `rows`: each with the name of a bucket, and the operation that must follow its pending ones.
    async fn has_pending(
        &self,
        rows: &[(String, Row<'static>, &OperationV2<'_>)],
    ) -> Result<bool, Unordered> {
        let is_pending = |at: usize| async move {
            let (bucket, row, operation) = &rows[at];
            match self.query(bucket, Query::Row(row.borrowed())).await {
                Some(Answer::Row(it)) => Ok(![it.frozen_changes, it.newer_changes]
                    .iter()
                    .all(|it| it.commute_with(operation))),
                _ => Err(Unordered::Unavailable),
            }
        };
        let answers = stream::iter(0..rows.len()).map(is_pending).buffered(READS_COUNT_MAX);
        answers.try_any(std::future::ready).await
    }

    async fn request(&self, bucket: BucketName<'_>, request: FormRequest) -> Option<OtherForms> {
        let mut encoded = Vec::new();
        request.encode(&mut encoded);
        match self.call(b"HOARD.PENDING", &bucket.to_string(), &encoded).await? {
            Value::Bulk(reply) => OtherForms::decode(&reply).ok(),
            _ => None,
        }
    }
}

fn id(database: Database, bucket: BucketName<'_>, form: KeyForm) -> FormId {
    (database, xxhash_rust::xxh3::xxh3_64(bucket.queue().as_bytes()), form)
}

/// The buckets that may have operations on `other`, which is the row `own` of this bucket in another form.
fn buckets_of_other_form(
    own: &Row<'_>,
    bucket: BucketNumber,
    other: &Row<'_>,
) -> BTreeSet<BucketNumber> {
    // A UUID without letters is the same in both cases, and its bucket keeps its order.
    if own == other {
        return BTreeSet::new();
    }
    // A request has only the bucket of its group. That is the same for both forms, unless the group is a value of the key.
    let of_group = |(_, value)| own.borrowed().with_group(value).bucket();
    let groups = own.key().map(of_group).zip(other.key().map(of_group));
    let respelled = groups.filter(|it| it.0 == bucket).map(|it| it.1);
    respelled.chain([other.bucket(), bucket]).collect()
}

fn operations_of(request: &[u8]) -> Vec<(Row<'_>, OperationV2<'_>)> {
    match RequestV2::decode(request) {
        Ok(RequestV2::V1(Request::Write { operations, .. })) => {
            operations.into_iter().map(|(row, it)| (row, it.into())).collect()
        }
        Ok(RequestV2::Write { operations, .. }) => operations,
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_form_gets_a_lease_and_each_lease_of_another_is_awaited_once() {
        let other = Row::new("posts", [("id", 17_i64)]).unwrap().key_form().unwrap();
        let now = Instant::now();
        for (forms, leased_version, wait, leased_until) in [
            (vec![], 0, Duration::ZERO, Some(now + LEASE)),
            (vec![other], 0, Duration::ZERO, None),
            (vec![other], 5, Duration::ZERO, None),
            (vec![other], 6, LEASE + LEASE_MARGIN, None),
        ] {
            let mut known = KnownForm { ended_version: 5, ..KnownForm::default() };
            let others = OtherForms { forms, leased_version, version: 6 };
            assert_eq!(known.record_use(&others, now), wait, "{others:?}");
            assert_eq!(known.leased_until, leased_until, "{others:?}");
        }
    }

    #[test]
    fn one_task_at_a_time_forgets_the_other_forms() {
        let (mut known, start) = (KnownForm::default(), Instant::now());
        let begun = [0, 1, 2, 3].map(|it| known.begins_to_forget(start + it * UNUSED_DURATION));
        assert_eq!(begun, [true, false, true, false]);
    }
}
