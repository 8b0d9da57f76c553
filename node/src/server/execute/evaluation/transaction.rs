//! The leader's part of `WATCH` and `EXEC`. The connection's part is in [`crate::server::commands::transaction`].

use scatterhoard_command::OwnedCommand;
use scatterhoard_replication::failpoints::Overlap;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::Watch;
use tokio::time::Instant;

use super::{Abort, Evaluator};
use crate::peer::forward::CommandTime;
use crate::server::errors::put_error_reply;
use crate::server::execute::job_request::WatchedKey;

impl Evaluator<'_> {
    /// Returns a token for each key: the replica, its term, and the state of the key. Only this replica has a record
    /// of the key, and only while it leads does it see every change.
    pub(super) fn watch(&mut self, keys: &[&[u8]], out: &mut Encoder<'_>) -> Result<(), Abort> {
        if self.admit_keys(keys.iter().copied(), out)? {
            self.commands_count += 1;
            out.array(keys.len());
            for key in keys {
                // The transaction would be sure to fail.
                if self.draft.is_in_flight(key) {
                    return Err(Abort::NotAlone);
                }
                let Watch { number, existed } =
                    self.draft.view(|overlay, store| overlay.watch(store, key));
                let token = [self.partition.replica().number(), self.term, number, existed.into()];
                out.bulk(token.map(u64::to_le_bytes).as_flattened());
            }
        }
        Ok(())
    }

    fn is_unchanged(&self, WatchedKey { key, token }: &WatchedKey) -> bool {
        let Ok(fields) = <[[u8; 8]; 4]>::try_from(token.as_chunks().0) else { return false };
        let [replica, term, number, existed] = fields.map(u64::from_le_bytes);
        let watch = Watch { number, existed: existed != 0 };
        (replica, term) == (self.partition.replica().number(), self.term)
            && self.draft.view(|overlay, store| overlay.is_unchanged(store, key, watch))
    }

    pub(super) fn exec(
        &mut self,
        watched: &[WatchedKey],
        commands: &[OwnedCommand],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let mut reply = Encoder::new(out, protocol);
        if !self.admit_keys(watched.iter().map(|it| &it.key[..]), &mut reply)? {
            return Ok(());
        }
        if self.draft.overlaps() && !watched.is_empty() {
            self.partition.trace_overlap(Overlap::Watch);
        }
        let specs = commands.iter().filter_map(OwnedCommand::spec);
        let needs_memory =
            specs.filter(|spec| spec.is_write()).map(|spec| spec.needs_memory()).max();
        if let Some(error) =
            needs_memory.and_then(|needs_memory| self.write_rejection(needs_memory))
        {
            let mut reason = Vec::new();
            put_error_reply(&mut Encoder::new(&mut reason, protocol), &error);
            let reason = String::from_utf8_lossy(reason[1..].trim_ascii_end());
            reply.error("EXECABORT", format_args!("Transaction discarded because of: {reason}"));
            return Ok(());
        }
        if !watched.iter().all(|it| self.is_unchanged(it)) {
            reply.null_array();
            return Ok(());
        }
        reply.array(commands.len());
        let mut start = Instant::now();
        for (at, command) in commands.iter().enumerate() {
            self.check_time_at(start)?;
            self.execute_parsed(command.command(), protocol, out)?;
            self.check_size(out.len())?;
            let end = Instant::now();
            self.times.extend(CommandTime::new(self.position, Some(at), end - start));
            start = end;
        }
        Ok(())
    }
}
