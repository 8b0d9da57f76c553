//! Limits on the input from a peer: on bytes and counts that it announces or sends.

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Limits of one request.
///
/// For an incomplete command, a caller never has to buffer more than the sum of `request_bytes_max` and
/// `inline_bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of one argument. Redis: `proto-max-bulk-len`.
    pub bulk_bytes_max: usize,
    /// Maximum number of arguments of one command, including its name. Inline commands are limited only by
    /// `inline_bytes_max`.
    pub args_count_max: usize,
    /// Maximum size of an inline command and of a header line, without the line feed. Values below 32 are
    /// raised to 32.
    pub inline_bytes_max: usize,
    /// Maximum size of one encoded command, including headers. Values above 4 GiB − 1 are reduced to that,
    /// and values below the size of a line are raised to it.
    pub request_bytes_max: usize,
    /// Authentication state: [`AuthState::Unauthenticated`] adds stricter limits.
    pub auth_state: AuthState,
}

impl Limits {
    /// Redis's limits, except for 64 MiB per value and 128 MiB per command. The number of arguments is that
    /// of version 6; version 7 allows up to 2³¹ − 1.
    pub const DEFAULT: Self = Self {
        bulk_bytes_max: 64 * MIB,
        args_count_max: 1_048_576,
        inline_bytes_max: 64 * KIB,
        request_bytes_max: 128 * MIB,
        auth_state: AuthState::Authenticated,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Authentication state of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthState {
    /// A client that may run commands.
    Authenticated,
    /// A client that must authenticate first. It needs only small commands for that.
    Unauthenticated,
}

impl AuthState {
    /// Maximum number of arguments before authentication. Redis 7, `processMultibulkBuffer`.
    pub const UNAUTHENTICATED_ARGS_COUNT_MAX: usize = 10;
    /// Maximum size of an argument before authentication. Redis 7, `processMultibulkBuffer`.
    pub const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * KIB;
}

/// Limits of one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyLimits {
    /// Maximum size of one bulk or verbatim string.
    pub bulk_bytes_max: usize,
    /// Maximum number of values in all aggregates of one reply, at all depths. Each value needs up to 40
    /// bytes of memory in addition to its content.
    pub values_count_max: usize,
    /// Maximum size of one line: a header, a status, an error or a number.
    pub line_bytes_max: usize,
    /// Maximum size of one encoded reply, including headers.
    pub reply_bytes_max: usize,
}

impl ReplyLimits {
    /// Maximum depth of nested aggregates. The deepest reply of Redis (`COMMAND`) has fewer than 10, and code
    /// that processes the values may be recursive.
    pub const NESTING_MAX: usize = 32;

    /// Like the default for requests, but large enough for the reply to a command with some million keys.
    pub const DEFAULT: Self = Self {
        bulk_bytes_max: 64 * MIB,
        values_count_max: 4 * 1_048_576,
        line_bytes_max: 64 * KIB,
        reply_bytes_max: 256 * MIB,
    };
}

impl Default for ReplyLimits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
