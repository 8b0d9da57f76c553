//! Errors for invalid requests.

/// An invalid request. It had no effect.
///
/// The text, which starts with the error code, is sent to the client and never contains CR or LF. Texts are
/// those of Redis 7.0.15 unless stated otherwise, because clients and test suites compare them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command does not exist.
    #[error("ERR unknown command '{name}', with args beginning with: {args}")]
    UnknownCommand {
        /// Printable, at most 128 characters.
        name: String,
        /// Printable, each in quotes, about 128 characters in all.
        args: String,
    },
    /// The subcommand does not exist.
    #[error("ERR unknown subcommand '{name}'. Try {} HELP.", command.to_ascii_uppercase())]
    UnknownSubcommand {
        /// Printable, at most 128 characters.
        name: String,
        /// The command with subcommands.
        command: &'static str,
    },
    /// Wrong number of arguments for an existing subcommand.
    #[error(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {} HELP.",
        command.to_ascii_uppercase()
    )]
    SubcommandArity {
        /// Printable, at most 128 characters.
        name: String,
        /// The command with subcommands.
        command: &'static str,
    },
    /// A Redis command that is not supported. Our own text names the alternative.
    #[error("ERR {0}")]
    Unsupported(&'static str),
    /// An invalid use of scripts or functions: the whole text, with its code.
    #[error("{0}")]
    Scripting(String),
    /// The user may not run the command: the whole text, with its code. Returned by the caller.
    #[error("{0}")]
    Denied(String),
    /// A script or function has run for too long, with `SCRIPT` or `FUNCTION`. Returned by the caller.
    #[error("BUSY Redis is busy running a script. You can only call {0} KILL.")]
    Busy(&'static str),
    /// `EVALSHA` of a script that is not cached.
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    /// `SWAPDB` with an index that is not a number: `first` or `second`.
    #[error("ERR invalid {0} DB index")]
    SwapIndex(&'static str),
    /// `MULTI` in a transaction. Returned by the caller.
    #[error("ERR MULTI calls can not be nested")]
    NestedMulti,
    /// `WATCH` in a transaction. Returned by the caller.
    #[error("ERR WATCH inside MULTI is not allowed")]
    WatchInMulti,
    /// A command that cannot be a part of a transaction. Returned by the caller.
    #[error("ERR Command not allowed inside a transaction")]
    NotInTransaction,
    /// `EXEC` after a command of its transaction was rejected. Returned by the caller.
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    ExecAborted,
    /// `EXEC` with arguments.
    #[error(
        "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
    )]
    ExecArity,
    /// `EXEC` or `DISCARD` without a `MULTI`, with the command's name. Returned by the caller.
    #[error("ERR {0} without MULTI")]
    WithoutMulti(&'static str),
    /// The client is not authenticated. Returned by the caller.
    #[error("NOAUTH Authentication required.")]
    NoAuth,
    /// Wrong number of arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    /// An option that is unknown, incomplete, or conflicts with another.
    #[error("ERR syntax error")]
    Syntax,
    /// Not a decimal `i64`.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// A decimal `i64` outside the range of `i32`.
    #[error("ERR value is out of range, value must between -2147483648 and 2147483647")]
    NotAnInt32,
    /// Not a number.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// A deadline that is not after the epoch, or too large for an `i64` of milliseconds.
    #[error("ERR invalid expire time in '{0}' command")]
    BadExpire(&'static str),
    /// Conflicting conditions of `EXPIRE`.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    ExpireNxWithOthers,
    /// Conflicting conditions of `EXPIRE`.
    #[error("ERR GT and LT options at the same time are not compatible")]
    ExpireGtWithLt,
    /// The node imports its first keys, or has not served those of its files yet. Returned by the caller.
    #[error("LOADING Redis is loading the dataset in memory")]
    Loading,
    /// `MIGRATE` with a key, and with `KEYS`.
    #[error("ERR When using MIGRATE KEYS option, the key argument must be set to the empty string")]
    MigrateKeyWithKeys,
    /// An unknown option of `EXPIRE`, printable.
    #[error("ERR Unsupported option {0}")]
    ExpireOption(String),
    /// `DECRBY` with the minimum `i64`.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// `SETRANGE` with a negative offset.
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    /// The value would exceed the maximum length.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    TooLong,
    /// `DELEX` with an unknown condition. Text of Redis 8.4.
    #[error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")]
    DeleteCondition,
    /// `MSETEX` with an invalid number of keys. Text of Redis 8.4.
    #[error("ERR invalid numkeys value")]
    PairsCount,
    /// `MSETEX` with fewer pairs than it announces. Text of Redis 8.4.
    #[error("ERR wrong number of key-value pairs")]
    PairsMissing,
    /// Conflicting options of `LCS`.
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsLenWithIdx,
    /// `RESTORE` with a negative number for this argument.
    #[error("ERR Invalid {0} value, must be >= 0")]
    RestoreNegative(&'static str),
    /// `RESTORE` with an invalid counter of uses.
    #[error("ERR Invalid FREQ value, must be >= 0 and <= 255")]
    RestoreFrequency,
    /// `RESTORE` with a payload of an unknown type. Our own text.
    #[error(
        "ERR RESTORE cannot read type {0} of RDB version {1}; it reads the types of Redis up to 8.8 and Valkey up to 9.1"
    )]
    RestoreType(u8, u16),
    /// A bit offset that is negative or not a number.
    #[error("ERR bit offset is not an integer or out of range")]
    BitOffset,
    /// `SETBIT` with another value than 0 or 1.
    #[error("ERR bit is not an integer or out of range")]
    BitValue,
    /// `BITPOS` with another number than 0 or 1.
    #[error("ERR The bit argument must be 1 or 0.")]
    SearchedBit,
    /// `BITOP NOT` with several sources.
    #[error("ERR BITOP NOT must be called with a single source key.")]
    BitOpTooManySources,
    /// This operator of `BITOP` needs several sources. Text of Redis 8.2.
    #[error("ERR BITOP {0} must be called with at least two source keys.")]
    BitOpTooFewSources(&'static str),
    /// An invalid type of a bit field.
    #[error(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
    )]
    FieldType,
    /// An unknown overflow mode of `BITFIELD`.
    #[error("ERR Invalid OVERFLOW type specified")]
    FieldOverflow,
    /// `BITFIELD_RO` with a write.
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    FieldReadOnly,
    /// An invalid argument. Texts of Redis 7.2; for newer commands, of Redis 8.8 or Valkey 9.1.
    #[error("ERR {0}")]
    Argument(&'static str),
    /// An unknown option of a command for the deadlines of fields, printable. Text of Redis 8.8.
    #[error("ERR unknown argument: {0}")]
    UnknownArgument(String),
    /// An unknown or incomplete option of `XCLAIM`, printable.
    #[error("ERR Unrecognized XCLAIM option '{0}'")]
    ClaimOption(String),
    /// An unknown option of `REPLCONF`, printable.
    #[error("ERR Unrecognized REPLCONF option: {0}")]
    SyncOption(String),
    /// `HOARD.RESTORE` with bytes that are no Bloom filter.
    #[error("ERR the value of FILTER is not a valid Bloom filter")]
    RestoreFilter,
    /// This operation on sorted sets has a `numkeys` below 1.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInputKeys(&'static str),
    /// An invalid argument of a geo command, with a text that names it.
    #[error("ERR {0}")]
    Geo(String),
    /// `COPY` with the same source and destination.
    #[error("ERR source and destination objects are the same")]
    SameObject,
    /// The database does not exist.
    #[error("ERR DB index is out of range")]
    DatabaseOutOfRange,
    /// `SELECT` of a database other than 0 on a port in cluster mode.
    #[error("ERR SELECT is not allowed in cluster mode")]
    SelectInCluster,
    /// `SCAN` with an invalid cursor.
    #[error("ERR invalid cursor")]
    BadCursor,
    /// A timeout that is not an `i64`.
    #[error("ERR timeout is not an integer or out of range")]
    TimeoutNotAnInteger,
    /// A negative timeout.
    #[error("ERR timeout is negative")]
    TimeoutNegative,
    /// `HELLO` with a version that is not a number.
    #[error("ERR Protocol version is not an integer or out of range")]
    ProtocolNotAnInteger,
    /// `HELLO` with an unsupported version.
    #[error("NOPROTO unsupported protocol version")]
    ProtocolUnsupported,
    /// `HELLO` with an unknown or incomplete option, printable.
    #[error("ERR Syntax error in HELLO option '{0}'")]
    HelloOption(String),
    /// A client name with spaces, or with bytes outside printable ASCII.
    #[error("ERR Client names cannot contain spaces, newlines or special characters.")]
    ClientName,
    /// The name of a client or its library is longer than this number of bytes.
    #[error("ERR Names cannot be longer than {0} bytes.")]
    NameTooLong(usize),
    /// Like `ClientName`, for `CLIENT SETINFO`. Text of Redis 7.2.
    #[error("ERR {0} cannot contain spaces, newlines or special characters.")]
    ClientAttributeValue(&'static str),
    /// `CLIENT SETINFO` with an unknown attribute, printable. Text of Redis 7.2.
    #[error("ERR Unrecognized option '{0}'")]
    ClientAttribute(String),
    /// `CLIENT LIST ID` with an invalid id.
    #[error("ERR Invalid client ID")]
    ClientId,
    /// `CLIENT KILL ID` with an invalid id.
    #[error("ERR client-id should be greater than 0")]
    ClientIdNotPositive,
    /// `CLIENT KILL MAXAGE` with an invalid number. Text of Redis 7.4.
    #[error("ERR maxage is not an integer or out of range")]
    MaxAgeNotAnInteger,
    /// `CLIENT KILL MAXAGE` with zero or a negative number. Text of Redis 7.4.
    #[error("ERR maxage should be greater than 0")]
    MaxAgeNotPositive,
    /// An unknown kind of client, printable.
    #[error("ERR Unknown client type '{0}'")]
    ClientKind(String),
    /// `CLIENT KILL address` without a matching connection. Returned by the caller.
    #[error("ERR No such client")]
    NoSuchClient,
    /// `CLIENT KILL USER` with an unknown user, printable. Returned by the caller.
    #[error("ERR No such user '{0}'")]
    NoSuchUser(String),
    /// `CLIENT PAUSE` with an unknown mode.
    #[error("ERR CLIENT PAUSE mode must be WRITE or ALL")]
    PauseScope,
    /// `CLIENT UNBLOCK` with an unknown mode.
    #[error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")]
    UnblockMode,
    /// `CLIENT TRACKING` with two redirect targets.
    #[error("ERR A client can only redirect to a single other client")]
    TrackingRedirectTwice,
    /// A command that is not allowed on a RESP2 connection with subscriptions, with its full name. Returned
    /// by the caller.
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
         allowed in this context"
    )]
    Subscribed(&'static str),
    /// `CONFIG SET` with a duplicate setting, printable.
    #[error("ERR CONFIG SET failed (possibly related to argument '{0}') - duplicate parameter")]
    ConfigTwice(String),
    /// `SLOWLOG GET` with an invalid count.
    #[error("ERR count should be greater than or equal to -1")]
    SlowLogCount,
    /// An invalid slot.
    #[error("ERR Invalid slot")]
    BadSlot,
    /// An invalid slot, or a negative count.
    #[error("ERR Invalid slot or number of keys")]
    BadSlotOrCount,
    /// A range of slots that ends before its start. Text of Valkey 9.1.
    #[error("ERR Start slot number {first} is greater than end slot number {last}")]
    ReversedSlots {
        /// The start.
        first: u16,
        /// The end.
        last: u16,
    },
    /// An invalid port, printable.
    #[error("ERR Invalid TCP base port specified: {0}")]
    BadPort(String),
    /// An invalid peer port, printable.
    #[error("ERR Invalid TCP bus port specified: {0}")]
    BadPeerPort(String),
    /// An invalid address, printable.
    #[error("ERR Invalid node address specified: {0}")]
    BadAddress(String),
    /// The id of an unknown node, printable. Returned by the caller.
    #[error("ERR Unknown node {0}")]
    UnknownNode(String),
    /// The duration of a load lease is zero or too long.
    #[error("ERR lease is out of range, it must be between 1 and 600000 milliseconds")]
    LeaseOutOfRange,
    /// An invalid lease token.
    #[error("ERR invalid token")]
    BadToken,
    /// The number of tags is zero or above the maximum.
    #[error("ERR number of tags is out of range, it must be between 1 and 32")]
    TagsCount,
    /// The key of `HOARD.PENDING` is not the name of a bucket.
    #[error("ERR invalid bucket: {0}")]
    BucketName(scatterhoard_pending::InvalidBucketName),
    /// The request of `HOARD.PENDING` is malformed, or of a newer version.
    #[error("ERR malformed request: HOARD.PENDING is the protocol of the client library")]
    PendingRequest,
    /// An argument of `HOARD.WRITE` or a related command, and the reason. Printable.
    #[error("ERR invalid {0}")]
    InvalidArgument(String),
    /// An invalid argument of `BF.RESERVE`, `BF.INSERT` or `BF.INFO`. Texts of RedisBloom in Redis 8.
    #[error("{0}")]
    Filter(&'static str),
    /// `ACL CAT` with an unknown category, printable.
    #[error("ERR Unknown category '{0}'")]
    UnknownCategory(String),
    /// `COMMAND GETKEYS` with an unknown command.
    #[error("ERR Invalid command specified")]
    GetKeysUnknown,
    /// `COMMAND GETKEYS` with a command that has no keys.
    #[error("ERR The command has no key arguments")]
    GetKeysNone,
    /// `COMMAND GETKEYS` with the wrong number of arguments for the command.
    #[error("ERR Invalid number of arguments specified for command")]
    GetKeysArity,
    /// `COMMAND GETKEYS` with an invalid `numkeys`.
    #[error("ERR Invalid arguments specified for command")]
    GetKeysCount,
}

impl CommandError {
    /// The error for an unknown node.
    #[must_use]
    pub fn unknown_node(id: &[u8]) -> Self {
        Self::UnknownNode(printable(id, ECHO_CHARS_MAX))
    }

    /// The error for an unknown user.
    #[must_use]
    pub fn no_such_user(name: &[u8]) -> Self {
        Self::NoSuchUser(printable(name, ECHO_CHARS_MAX))
    }

    pub(crate) fn unknown_command<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Self {
        let name = printable(words.next().unwrap_or_default(), ECHO_CHARS_MAX);
        let mut args = String::new();
        for word in words {
            let Some(room) = ECHO_CHARS_MAX.checked_sub(args.len()).filter(|&room| room > 0) else {
                break;
            };
            args.push('\'');
            args.push_str(&printable(word, room));
            args.push_str("' ");
        }
        Self::UnknownCommand { name, args }
    }
}

/// Maximum number of bytes of client input in an error text. Redis, `unknown command '%.128s'`.
pub(crate) const ECHO_CHARS_MAX: usize = 128;

/// The start of a word as text. Invalid UTF-8 is replaced. [`crate::encode_error`] removes line ends.
pub(crate) fn printable(word: &[u8], bytes_max: usize) -> String {
    let word = &word[..word.len().min(bytes_max)];
    String::from_utf8_lossy(word).into_owned()
}
