//! Arguments in the form of `COMMAND DOCS`, the arity and the positions of keys, all from the syntax in the
//! command table.
//!
//! The syntax is that of Redis's documentation: uppercase words are literals, other words are values; `[…]`
//! is optional, `a|b` is a choice, `<…>` is a group. `…` after an argument, or `[argument ...]` after the
//! same argument, means that it can be repeated. `numkeys` is the number of the keys that follow it.
//! Numbered keys (`key1 key2`) share one key specification. Keys after a literal are followed by as many other words.

use crate::CommandSpec;

/// Name of a value that is not a key, but has a key specification, because clients route by its slot.
const SHARD_CHANNEL: &str = "shardchannel";

/// Name of keys that have a position although they are optional.
const SOURCE_KEY: &str = "sourcekey";

/// One argument, or a group of arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Argument {
    /// The literal before the argument: `EX`.
    pub(crate) token: Option<&'static str>,
    pub(crate) kind: ArgumentKind,
    pub(crate) optional: bool,
    pub(crate) repeated: bool,
    /// True if the token is repeated with each value.
    pub(crate) repeats_token: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentKind {
    /// Only the token.
    Token,
    /// A value with this name.
    Value(&'static str),
    /// One of these arguments.
    Choice(Vec<Argument>),
    /// All of these arguments.
    Block(Vec<Argument>),
}

/// The arguments of a command; empty if it has subcommands.
pub(crate) fn arguments_of(spec: &CommandSpec) -> Vec<Argument> {
    if spec.subcommands.is_empty() {
        Reader { rest: spec.syntax }.parse_sequence()
    } else {
        Vec::new()
    }
}

/// Positions of the keys of one argument among the words of a command. Redis, "Key specifications".
pub(crate) struct KeySpec {
    /// Name of the argument, without a number.
    pub(crate) argument: &'static str,
    /// The index of the first key; the command's name is at 0.
    pub(crate) first: usize,
    pub(crate) last: LastKey,
    /// Distance between two keys.
    pub(crate) step: usize,
    /// The type of access: `RO`, `RW`, `OW` or `RM`, then the operation.
    pub(crate) access: &'static [&'static str],
}

/// Position of the last key of an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastKey {
    /// Distance from the first key. If negative, the index from the end: -1 is the last word.
    At(i64),
    /// The word before the first key is the number of keys.
    Counted,
    /// The keys are the first half of the words after this one. The search for it starts at the first index.
    HalfAfter(&'static str),
}

/// The positions of all keys that a command accesses.
pub(crate) fn key_specs(spec: &CommandSpec) -> Vec<KeySpec> {
    let words_count =
        |arguments: &[Argument]| arguments.iter().map(Argument::words_count).sum::<usize>();
    let mut required = arguments_of(spec);
    let count_at = required.iter().position(|it| it.kind == ArgumentKind::Value("numkeys"));
    if let Some(at) = count_at {
        // Counted keys have a position even if there are none.
        required[at + 1].optional = false;
    }
    required.retain(|argument| {
        !argument.optional || matches!(argument.key_name(), Some(SHARD_CHANNEL | SOURCE_KEY))
    });
    let keys = required.iter().enumerate().filter_map(|(at, key)| Some((at, key, key.key_name()?)));
    let keys = keys.zip(spec.access).map(|((at, key, argument), access)| {
        let first = spec.name.split('|').count() + words_count(&required[..at]);
        let following = &required[at + 1..];
        let last = if count_at.is_some_and(|count_at| count_at + 1 == at) {
            LastKey::Counted
        } else if let Some(keyword) = key.token {
            LastKey::HalfAfter(keyword)
        } else if key.repeated {
            LastKey::At(-1 - words_count(following) as i64)
        } else {
            let numbered = following.iter().take_while(|it| it.key_name() == Some(argument));
            LastKey::At(numbered.count() as i64)
        };
        let step = if key.repeated { key.words_count() } else { 1 };
        KeySpec { argument, first, last, step, access }
    });
    keys.collect()
}

/// Returns true if a value with this name is a key.
pub(crate) fn is_key(name: &str) -> bool {
    matches!(
        without_number(name),
        "key" | "newkey" | "destkey" | "source" | "destination" | SOURCE_KEY
    )
}

fn without_number(name: &str) -> &str {
    name.trim_end_matches(|letter: char| letter.is_ascii_digit())
}

/// The [`CommandSpec::arity`] of a command with this name and syntax. Of alternatives, the first one counts.
pub(crate) const fn arity_of(name: &str, syntax: &str) -> i8 {
    let (name, syntax) = (name.as_bytes(), syntax.as_bytes());
    let mut words = 1;
    let mut at = 0;
    while at < name.len() {
        words += (name[at] == b'|') as i8;
        at += 1;
    }
    let (mut depth, mut has_maximum) = (1, true);
    // The depth of the brackets whose words do not count. 0 outside of them.
    let mut skipped = 0;
    at = 0;
    while at < syntax.len() {
        let starts_word = at == 0 || matches!(syntax[at - 1], b' ' | b'<');
        match syntax[at] {
            b'<' => depth += 1,
            b'[' => {
                depth += 1;
                has_maximum = false;
                skipped = if skipped == 0 { depth } else { skipped };
            }
            b'|' if skipped == 0 => skipped = depth,
            b']' | b'>' => {
                skipped = if skipped == depth { 0 } else { skipped };
                depth -= 1;
            }
            b'.' if starts_word => has_maximum = false,
            _ if starts_word && skipped == 0 => words += 1,
            _ => {}
        }
        at += 1;
    }
    if has_maximum { words } else { -words }
}

impl Argument {
    const fn new(kind: ArgumentKind) -> Self {
        Self { token: None, kind, optional: false, repeated: false, repeats_token: false }
    }

    /// Name of the argument: that of its value, of its token, or of its parts.
    pub(crate) fn name(&self) -> String {
        match &self.kind {
            ArgumentKind::Token => self.token.unwrap_or_default().to_ascii_lowercase(),
            ArgumentKind::Value(name) => (*name).to_owned(),
            ArgumentKind::Choice(arguments) | ArgumentKind::Block(arguments) => {
                arguments.iter().map(Self::name).collect::<Vec<_>>().join("_")
            }
        }
    }

    /// The name without a number, if the argument is a key or starts with one.
    pub(crate) fn key_name(&self) -> Option<&'static str> {
        match &self.kind {
            ArgumentKind::Value(name) => {
                Some(without_number(name)).filter(|&name| is_key(name) || name == SHARD_CHANNEL)
            }
            ArgumentKind::Block(arguments) => arguments.first()?.key_name(),
            ArgumentKind::Token | ArgumentKind::Choice(_) => None,
        }
    }

    /// Number of words, if the argument is not repeated.
    fn words_count(&self) -> usize {
        let values_count = match &self.kind {
            ArgumentKind::Token => 0,
            ArgumentKind::Value(_) => 1,
            ArgumentKind::Choice(arguments) => arguments[0].words_count(),
            ArgumentKind::Block(arguments) => arguments.iter().map(Self::words_count).sum(),
        };
        usize::from(self.token.is_some()) + values_count
    }
}

/// Parser for the syntax.
struct Reader {
    rest: &'static str,
}

impl Reader {
    /// The arguments up to the end of the current group.
    fn parse_sequence(&mut self) -> Vec<Argument> {
        let mut alternatives: Vec<Vec<Argument>> = vec![Vec::new()];
        loop {
            self.rest = self.rest.trim_start();
            let last = alternatives.last_mut().expect("initialized with one element");
            if self.skip("|") {
                alternatives.push(Vec::new());
            } else if self.skip("...") {
                last.last_mut().expect("`...` follows an argument").repeated = true;
            } else if self.rest.is_empty() || self.rest.starts_with([']', '>']) {
                break;
            } else if self.skip("[") {
                self.parse_bracketed(last);
            } else if self.skip("<") {
                let group = group_arguments(self.parse_sequence());
                assert!(self.skip(">"), "a group ends with `>`");
                push_argument(last, group);
            } else {
                push_argument(last, self.parse_word());
            }
        }
        match alternatives.len() {
            1 => alternatives.remove(0),
            _ => vec![Argument::new(ArgumentKind::Choice(
                alternatives.into_iter().map(group_arguments).collect(),
            ))],
        }
    }

    /// Parses an optional argument, or a marker that the arguments before it can be repeated.
    fn parse_bracketed(&mut self, before: &mut Vec<Argument>) {
        let repeats = self
            .rest
            .split(']')
            .next()
            .is_some_and(|inner| inner.ends_with(" ...") && !inner.contains(['[', '<']));
        let inner = self.parse_sequence();
        assert!(self.skip("]"), "a bracket ends with `]`");
        if repeats {
            // A repeated argument in a block does not repeat the block's token or its other arguments.
            match before.last_mut().map(|last| &mut last.kind) {
                Some(_) if inner.iter().any(|argument| argument.token.is_some()) => {
                    let last = before.last_mut().expect("checked above");
                    (last.repeated, last.repeats_token) = (true, true);
                }
                Some(ArgumentKind::Block(block)) if block.len() > inner.len() => {
                    repeat_last(block, inner.len());
                }
                Some(_) | None => repeat_last(before, inner.len()),
            }
        } else {
            before.push(Argument { optional: true, ..group_arguments(inner) });
        }
    }

    fn parse_word(&mut self) -> Argument {
        let end = self.rest.find([' ', '|', '[', ']', '<', '>']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        if word.contains(|letter: char| letter.is_ascii_lowercase()) {
            Argument::new(ArgumentKind::Value(word))
        } else {
            Argument { token: Some(word), ..Argument::new(ArgumentKind::Token) }
        }
    }

    fn skip(&mut self, symbol: &str) -> bool {
        let rest = self.rest.strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }
}

/// Appends an argument. After a token, it becomes the token's value.
fn push_argument(before: &mut Vec<Argument>, argument: Argument) {
    let announced = argument.token.is_none();
    match before.last_mut() {
        Some(last) if announced && last.token.is_some() && !last.optional => match &mut last.kind {
            ArgumentKind::Token => *last = Argument { token: last.token, ..argument },
            ArgumentKind::Block(arguments) => arguments.push(argument),
            ArgumentKind::Value(_) | ArgumentKind::Choice(_) => {
                let first = Argument { token: None, ..last.clone() };
                (last.kind, last.repeated) = (ArgumentKind::Block(vec![first, argument]), false);
            }
        },
        Some(_) | None => before.push(argument),
    }
}

fn repeat_last(arguments: &mut Vec<Argument>, count: usize) {
    let again = arguments.split_off(arguments.len() - count);
    arguments.push(Argument { repeated: true, ..group_arguments(again) });
}

fn group_arguments(mut arguments: Vec<Argument>) -> Argument {
    match arguments.len() {
        1 => arguments.remove(0),
        _ => Argument::new(ArgumentKind::Block(arguments)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands;

    /// Converts arguments back to syntax.
    fn spelled(arguments: &[Argument]) -> String {
        let is_nested = |argument: &Argument| arguments.len() > 1 && !argument.optional;
        arguments.iter().map(|it| spelled_one(it, is_nested(it))).collect::<Vec<_>>().join(" ")
    }

    fn spelled_one(argument: &Argument, nested: bool) -> String {
        let inner = match &argument.kind {
            ArgumentKind::Token => String::new(),
            ArgumentKind::Value(name) => (*name).to_owned(),
            ArgumentKind::Block(arguments) => spelled(arguments),
            ArgumentKind::Choice(arguments) => {
                let choices = arguments.iter().map(|choice| spelled_one(choice, true));
                let choices = choices.collect::<Vec<_>>().join("|");
                let held = argument.token.is_some() || argument.repeated || nested;
                if held { format!("<{choices}>") } else { choices }
            }
        };
        let again = match (argument.repeated, &argument.kind) {
            (false, _) => inner.clone(),
            (true, ArgumentKind::Choice(_)) => format!("{inner} ..."),
            (true, _) if argument.repeats_token => {
                let token = argument.token.expect("`repeats_token` requires a token");
                format!("{inner} [{token} {inner} ...]")
            }
            (true, _) => format!("{inner} [{inner} ...]"),
        };
        let whole = match argument.token {
            Some(token) => format!("{token} {again}").trim_end().to_owned(),
            None => again,
        };
        if argument.optional { format!("[{whole}]") } else { whole }
    }

    #[test]
    fn what_was_read_spells_the_same() {
        for command in commands() {
            for spec in std::iter::once(command).chain(command.subcommands) {
                if spec.subcommands.is_empty() {
                    assert_eq!(spelled(&arguments_of(spec)), spec.syntax, "{}", spec.name);
                }
            }
        }
    }

    #[test]
    fn the_arity_follows_from_the_syntax() {
        // Commands of Redis 7.0 with their arity.
        for (name, syntax, arity) in [
            ("exec", "", 1),
            ("client|reply", "ON|OFF|SKIP", 3),
            ("config|set", "parameter value [parameter value ...]", -4),
            (
                "xsetid",
                "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
                -3,
            ),
            ("zadd", "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]", -4),
            ("lmove", "source destination <LEFT|RIGHT> <LEFT|RIGHT>", 5),
            (
                "xadd",
                "key [<MAXLEN|MINID> [=|~] threshold] <*|id> field value [field value ...]",
                -5,
            ),
        ] {
            assert_eq!(arity_of(name, syntax), arity, "{name}");
        }
    }

    #[test]
    fn keys_can_be_followed_by_other_arguments() {
        let get = commands().find(|spec| spec.name == "get").expect("GET is a command");
        let blpop = CommandSpec { syntax: "key [key ...] timeout", ..*get };
        let keys = key_specs(&blpop);
        assert_eq!(keys.len(), 1);
        assert_eq!((keys[0].first, keys[0].last, keys[0].step), (1, LastKey::At(-2), 1));
    }

    #[test]
    fn set_in_full() {
        let value = |name| Argument::new(ArgumentKind::Value(name));
        let token = |token| Argument { token: Some(token), ..Argument::new(ArgumentKind::Token) };
        let announced = |token, name| Argument { token: Some(token), ..value(name) };
        let choice =
            |choices| Argument { optional: true, ..Argument::new(ArgumentKind::Choice(choices)) };
        let spec = commands().find(|spec| spec.name == "set").expect("SET is a command");
        assert_eq!(
            arguments_of(spec),
            [
                value("key"),
                value("value"),
                choice(vec![
                    token("NX"),
                    token("XX"),
                    announced("IFEQ", "comparison-value"),
                    announced("IFNE", "other-value"),
                    announced("IFDEQ", "digest"),
                    announced("IFDNE", "other-digest")
                ]),
                Argument { optional: true, ..token("GET") },
                choice(vec![
                    announced("EX", "seconds"),
                    announced("PX", "milliseconds"),
                    announced("EXAT", "unix-time-seconds"),
                    announced("PXAT", "unix-time-milliseconds"),
                    token("KEEPTTL"),
                ]),
            ]
        );
    }
}
