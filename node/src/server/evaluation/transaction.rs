//! The leader's part of `WATCH` and `EXEC`. The connection's part is in [`crate::server::transaction`].

use scatterhoard_command::{parse, resolve_name};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_store::Watch;

use super::{Abort, Evaluator};
use crate::server::errors::put_error_reply;

impl Evaluator<'_> {
    /// Returns a token for each key: the replica, its term, and the state of the key. Only this replica has a record
    /// of the key, and only while it leads does it see every change.
    pub(super) fn watch(&mut self, keys: &[&[u8]], out: &mut Encoder<'_>) -> Result<(), Abort> {
        if self.admit_keys(keys.iter().copied(), out)? {
            out.array(keys.len());
            for key in keys {
                let Watch { number, existed } =
                    self.draft.view(|overlay, store| overlay.watch(store, key));
                let token = [self.partition.replica().number(), self.term, number, existed.into()];
                out.bulk(token.map(u64::to_le_bytes).as_flattened());
            }
        }
        Ok(())
    }

    fn is_unchanged(&self, key: &[u8], token: &[u8]) -> bool {
        let Ok(fields) = <[[u8; 8]; 4]>::try_from(token.as_chunks().0) else { return false };
        let [replica, term, number, existed] = fields.map(u64::from_le_bytes);
        let watch = Watch { number, existed: existed != 0 };
        (replica, term) == (self.partition.replica().number(), self.term)
            && self.draft.view(|overlay, store| overlay.is_unchanged(store, key, watch))
    }

    pub(super) fn exec(
        &mut self,
        watched: &[(&[u8], &[u8])],
        commands: &[Vec<&[u8]>],
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let mut reply = Encoder::new(out, protocol);
        if !self.admit_keys(watched.iter().map(|&(key, _)| key), &mut reply)? {
            return Ok(());
        }
        let specs = commands.iter().filter_map(|words| resolve_name(Args::from(words)));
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
        if !watched.iter().all(|&(key, token)| self.is_unchanged(key, token)) {
            reply.null_array();
            return Ok(());
        }
        reply.array(commands.len());
        for words in commands {
            self.check_time()?;
            self.execute_parsed(parse(Args::from(words), self.draft.time()), protocol, out)?;
            self.check_size(out.len())?;
        }
        Ok(())
    }
}
