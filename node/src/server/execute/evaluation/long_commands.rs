//! Long commands inside scripts and transactions. They move their job to the background, and run without the lock of the
//! store.

use scatterhoard_command::{encode_reply, keys_of_read, keys_of_write};
use scatterhoard_resp::Encoder;
use scatterhoard_store::{Division, MeasuredReply, Read, Reply, SLICE_KEYS_COUNT, Sort};
use tokio::time::Instant;

use super::{Abort, Evaluator};
use crate::partition::admission::Admitted;
use crate::partition::draft::{Draft, NotLogged};
use crate::partition::job::Place;
use crate::server::buffer::BudgetShare;
use crate::server::execute::local_read::{admit, ineffective_touch};
use crate::server::execute::long_reads::reserve_expansion;
use crate::server::execute::reply_size::expanded_bytes_max;
use crate::stats::Lookups;

impl Evaluator<'_> {
    /// Executes a read whose attempt was too long.
    pub(super) fn read_long(
        &mut self,
        read: &Read<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Abort> {
        if read.has_many_keys() {
            return self.run_long(|evaluator| evaluator.read_in_slices(read, out));
        }
        let sort = read.sort_with_patterns();
        self.run_long(|evaluator| {
            let mut has_room = evaluator.room_for_patterns();
            let keys = evaluator.draft.detach(keys_of_read(read), sort, &mut has_room);
            let _share;
            let measured = match &keys {
                Ok(keys) => {
                    evaluator.check_size(keys.expanded_bytes())?;
                    _share =
                        reserve_expansion(evaluator.core, keys, read, evaluator.reply_bytes_max)
                            .ok_or(Abort::ReplyTooBig)?;
                    keys.read(read)
                }
                Err(error) => (Reply::Error(*error), 0),
            };
            let reply = admit(evaluator.core, read, measured, |bytes| evaluator.room_for(bytes));
            encode_reply(out, &reply.or(Err(Abort::ReplyTooBig))?);
            Ok(())
        })
    }

    /// Admits the size of the values that the patterns of a sort have expanded. They count as memory of clients until the result is dropped.
    fn room_for_patterns(&self) -> impl FnMut(usize) -> bool + use<> {
        let bytes_max = expanded_bytes_max(self.core);
        let mut share = BudgetShare::new(&self.core.clients.buffers);
        move |bytes| bytes <= bytes_max && share.resize(bytes).is_ok()
    }

    /// Executes a read of many keys. No entry is applied during a job, so all slices see the same state.
    fn read_in_slices(&mut self, read: &Read<'_>, out: &mut Encoder<'_>) -> Result<(), Abort> {
        let exists = ineffective_touch(self.core, read);
        let read = exists.as_ref().unwrap_or(read);
        let division = read.division().expect("a read of many keys can be divided");
        let (mut found_count, mut bytes) = (None, 0);
        let mut lookups = Lookups::NONE;
        if let Division::Listed(_, keys, _) = division {
            out.array(keys.len());
        }
        for slice in division.slices(SLICE_KEYS_COUNT) {
            let left_bytes = self.reply_bytes_max.saturating_sub(bytes);
            let mut put = |(reply, reply_bytes): MeasuredReply<'_>| {
                bytes += reply_bytes;
                lookups += Lookups::of(&slice, &reply, |_| false);
                let reply = admit(self.core, &slice, (reply, bytes), |bytes| self.room_for(bytes));
                match reply.or(Err(Abort::ReplyTooBig))? {
                    Reply::Array(values) => values.iter().for_each(|it| encode_reply(out, it)),
                    Reply::Int(count) => *found_count.get_or_insert(0) += count,
                    Reply::Error(_) => return Err(Abort::ReplyTooBig),
                    _ => unreachable!("these reads have no other replies"),
                }
                Ok(())
            };
            match self
                .draft
                .view_slice(|overlay, store| overlay.try_read(store, &slice).map(&mut put))
            {
                Some(result) => result?,
                // It has too many compressed values to expand them while the store is locked.
                None => {
                    let keys = self
                        .draft
                        .view_slice(|overlay, store| overlay.detach(store, keys_of_read(&slice)));
                    let _share = reserve_expansion(self.core, &keys, &slice, left_bytes)
                        .ok_or(Abort::ReplyTooBig)?;
                    put(keys.read(&slice))?;
                }
            }
        }
        self.lookups += lookups;
        found_count.into_iter().for_each(|count| out.integer(count));
        Ok(())
    }

    /// Adds a write of any length to the draft.
    pub(super) fn write_to_draft(
        &mut self,
        admitted: &Admitted<'_, '_>,
    ) -> Result<Reply<'static>, Abort> {
        let write = admitted.write();
        if let Some((sort, to)) = write.sort_with_patterns().zip(keys_of_write(write).next()) {
            return self.store_sorted(sort, to);
        }
        let add = |evaluator: &mut Self| {
            let bytes_max = evaluator.copied_bytes_max();
            evaluator.draft.write(admitted, bytes_max).map_err(|error| match error {
                NotLogged::TooLarge => Abort::TooManyWrites,
                NotLogged::DuringSnapshot => Abort::DuringSnapshot,
            })
        };
        if write.has_many_keys()
            || self.draft.copies_long_strings(write)
            || self.draft.is_long(write)
        {
            self.check_long_bytes()?;
            self.run_long(add)
        } else {
            add(self)
        }
    }

    /// Checks that the request may start another long write. Replicas keep the results of all until its entry is applied.
    fn check_long_bytes(&self) -> Result<(), Abort> {
        let store_bytes = self.draft.view(|_, store| store.expanded_bytes()) as usize;
        let bytes_max = (2 * store_bytes).max(self.copied_bytes_max());
        let is_allowed = self.draft.size().long_bytes - self.start.long_bytes <= bytes_max;
        is_allowed.then_some(()).ok_or(Abort::TooManyWrites)
    }

    /// A step sees only its own keys, so the result of a sort with patterns is logged.
    fn store_sorted(&mut self, sort: &Sort<'_>, to: &[u8]) -> Result<Reply<'static>, Abort> {
        let mut has_room = self.room_for_patterns();
        let mut evaluate = |draft: &Draft| {
            draft.detach([sort.key].into_iter(), Some(sort), &mut has_room)?.evaluate(sort)
        };
        let sorted = match self.draft.view(|overlay, store| overlay.evaluate(store, sort)) {
            Ok(Some(list)) => Ok(list),
            Ok(None) => self.run_long(|evaluator| Ok(evaluate(evaluator.draft)))?,
            Err(error) => Err(error),
        };
        match sorted {
            Ok(list) => {
                let (write, buffer) = (list.store_to(to), &mut Vec::new());
                let admitted = self.partition.admit_in_job(&write, buffer);
                self.write_to_draft(&admitted.expect("every version can store a list"))
            }
            Err(error) => Ok(Reply::Error(error)),
        }
    }

    pub(super) fn run_long<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        if self.place != Place::Background || self.may_end_job {
            return Err(Abort::Timeout);
        }
        let (start, _guard) = (Instant::now(), self.partition.long_writes().begin());
        let result = run(self);
        self.long_time += start.elapsed();
        result
    }
}
