//! `XREAD` and `XREADGROUP`, whose keys and IDs follow the word `STREAMS`.

use scatterhoard_resp::Args;
use scatterhoard_store::{
    Delivery, GroupCursor, MultiKeyRead, MultiKeyWrite, Read, StreamCursor, StreamId, UnixMillis,
    Write,
};

use super::{
    BlockTimeout, Parsed, Request, is_option, read,
    streams::{id, not_negative, or_unlimited},
    write,
};
use crate::{CommandError, CommandSpec, number, resolve};

/// The index of the first ID in a request for `XREAD` or `XREADGROUP`. All further words are IDs, too. `None` for
/// other commands, and if the words before the IDs are invalid.
#[must_use]
pub fn first_stream_id_index(args: Args<'_>) -> Option<usize> {
    let spec = resolve(args).ok().filter(|spec| spec.reads_streams())?;
    let request = Request { args, now: UnixMillis::default(), spec };
    StreamsRequest::parse(request).ok().map(|parsed| args.len() - parsed.keys.len())
}

impl CommandSpec {
    /// Returns true for `XREAD` and `XREADGROUP`.
    pub(super) fn reads_streams(&self) -> bool {
        matches!(self.name, "xread" | "xreadgroup")
    }
}

pub(super) fn xread(request: Request<'_>) -> Parsed<'_> {
    let StreamsRequest { keys, count, .. } = StreamsRequest::parse(request)?;
    let cursors = request.options_from(request.len() - keys.len()).map(|word| match word {
        b"$" => Ok(StreamCursor::Last),
        b"+" => Ok(StreamCursor::BeforeLast),
        b">" => Err(CommandError::Argument(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => id(word).map(|id| StreamCursor::After { id }),
    });
    let cursors = cursors.collect::<Result<_, _>>()?;
    read(Read::MultiKey(MultiKeyRead::ReadStreams { keys, cursors, count }))
}

pub(super) fn xreadgroup(request: Request<'_>) -> Parsed<'_> {
    let StreamsRequest { keys, count, reader, needs_acknowledgement, idle_ms_min, .. } =
        StreamsRequest::parse(request)?;
    let (group, consumer) =
        reader.ok_or(CommandError::Argument("Missing GROUP option for XREADGROUP"))?;
    let next = idle_ms_min.map_or(GroupCursor::Undelivered, |idle_ms_min| {
        GroupCursor::IdleOrUndelivered { idle_ms_min }
    });
    let cursors = request.options_from(request.len() - keys.len()).map(|word| match word {
        b">" => Ok(next),
        b"$" => Err(CommandError::Argument(
            "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
             specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result \
             set.",
        )),
        // Redis represents `>` by the highest ID.
        _ => id(word).map(|id| match id {
            StreamId::MAX => next,
            id => GroupCursor::PendingAfter { id },
        }),
    });
    let cursors = cursors.collect::<Result<_, _>>()?;
    let delivery = Delivery { consumer, count, needs_acknowledgement };
    write(Write::MultiKey(MultiKeyWrite::ReadGroups { keys, cursors, group, delivery }))
}

fn claim_time(word: &[u8]) -> Result<u64, CommandError> {
    let time = number::integer(word)
        .ok_or(CommandError::Argument("min-idle-time is not an integer or out of range"))?;
    u64::try_from(time).or(Err(CommandError::Argument("min-idle-time must be a positive integer")))
}

/// The words of a request before its IDs.
pub(super) struct StreamsRequest<'a> {
    pub(super) timeout: Option<BlockTimeout>,
    count: u64,
    /// The names of the group and of the consumer.
    reader: Option<(&'a [u8], &'a [u8])>,
    needs_acknowledgement: bool,
    /// The time of `CLAIM`.
    idle_ms_min: Option<u64>,
    keys: Vec<&'a [u8]>,
}

impl<'a> StreamsRequest<'a> {
    pub(super) fn parse(request: Request<'a>) -> Result<Self, CommandError> {
        let has_group = request.spec.is_write();
        let (mut timeout, mut count, mut reader, mut needs_acknowledgement) =
            (None, u64::MAX, None, true);
        let mut idle_ms_min = None;
        let mut words = request.options_from(1);
        loop {
            let word = words.value()?;
            let group_option = if is_option(word, "STREAMS") && words.remaining() > 0 {
                break;
            } else if is_option(word, "BLOCK") {
                words.value()?;
                timeout = Some(request.timeout_of(request.timeout_ms(words.next - 1)?)?);
                continue;
            } else if is_option(word, "COUNT") {
                count = or_unlimited(not_negative(words.integer()?));
                continue;
            } else if is_option(word, "GROUP") {
                reader = Some((words.value()?, words.value()?));
                "The GROUP option is only supported by XREADGROUP. You called XREAD instead."
            } else if is_option(word, "NOACK") {
                needs_acknowledgement = false;
                "The NOACK option is only supported by XREADGROUP. You called XREAD instead."
            } else if is_option(word, "CLAIM") {
                let time = words.value()?;
                if has_group {
                    idle_ms_min = Some(claim_time(time)?);
                }
                "The CLAIM option is only supported by XREADGROUP. You called XREAD instead."
            } else {
                return Err(CommandError::Syntax);
            };
            if !has_group {
                return Err(CommandError::Argument(group_option));
            }
        }
        if words.remaining() % 2 == 1 {
            return Err(CommandError::Argument(if has_group {
                "Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
            } else {
                "Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified."
            }));
        }
        let keys_count = words.remaining() / 2;
        Ok(Self {
            timeout,
            count,
            reader,
            needs_acknowledgement,
            idle_ms_min,
            keys: words.take(keys_count).collect(),
        })
    }
}
