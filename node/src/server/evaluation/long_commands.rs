//! Long commands inside scripts and transactions. They move their job to the background, and run without the lock of the
//! store.

use scatterhoard_command::{encode_reply, keys_of_read, keys_of_write};
use scatterhoard_resp::Encoder;
use scatterhoard_store::{Read, Reply, Sort, Write};
use tokio::time::Instant;

use super::{Abort, Evaluator};
use crate::partition::draft::{Draft, NotLogged};
use crate::partition::job::Place;

impl Evaluator<'_> {
    /// Executes a read whose attempt was too long.
    pub(super) fn read_long(
        &mut self,
        read: &Read<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Abort> {
        let sort = read.sort_with_patterns();
        self.run_long(|evaluator| {
            let keys = evaluator.draft.detach(keys_of_read(read), sort);
            let (reply, bytes) = match &keys {
                Ok(keys) => keys.read(read),
                Err(error) => (Reply::Error(*error), 0),
            };
            evaluator.core.stats.count_hits(&reply);
            evaluator.check_size(bytes)?;
            encode_reply(out, &reply);
            Ok(())
        })
    }

    /// Adds a write of any length to the draft.
    pub(super) fn write_to_draft(&mut self, write: &Write<'_>) -> Result<Reply<'static>, Abort> {
        if let Some((sort, to)) = write.sort_with_patterns().zip(keys_of_write(write).next()) {
            return self.store_sorted(sort, to);
        }
        let add = |evaluator: &mut Self| {
            let bytes_max = evaluator.copied_bytes_max();
            evaluator.draft.write(write, bytes_max).map_err(|error| match error {
                NotLogged::TooLarge => Abort::TooManyWrites,
                NotLogged::DuringSnapshot => Abort::NotDone,
            })
        };
        if self.draft.is_long(write) { self.run_long(add) } else { add(self) }
    }

    /// A step sees only its own keys, so the result of a sort with patterns is logged.
    fn store_sorted(&mut self, sort: &Sort<'_>, to: &[u8]) -> Result<Reply<'static>, Abort> {
        let evaluate =
            |draft: &Draft| draft.detach([sort.key].into_iter(), Some(sort))?.evaluate(sort);
        let sorted = match self.draft.view(|overlay, store| overlay.evaluate(store, sort)) {
            Ok(Some(list)) => Ok(list),
            Ok(None) => self.run_long(|evaluator| Ok(evaluate(evaluator.draft)))?,
            Err(error) => Err(error),
        };
        match sorted {
            Ok(list) => self.write_to_draft(&list.store_to(to)),
            Err(error) => Ok(Reply::Error(error)),
        }
    }

    fn run_long<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T, Abort>) -> Result<T, Abort> {
        if self.place != Place::Background {
            return Err(Abort::Timeout);
        }
        let (start, _guard) = (Instant::now(), self.partition.long_writes().begin());
        let result = run(self);
        self.long_time += start.elapsed();
        result
    }
}
