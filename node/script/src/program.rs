//! Scripts and libraries, independent of an engine, and their first line (shebang).

use std::fmt;

/// Bounds the time and memory of the parser, and keeps its counters from overflowing (CVE-2025-46819).
pub const SOURCE_BYTES_MAX: usize = 1 << 20;

/// The SHA-1 of a source text. It is displayed in lowercase hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScriptId([u8; 20]);

impl ScriptId {
    /// Hashes a source text.
    #[must_use]
    pub fn of(source: &[u8]) -> Self {
        Self(sha1_smol::Sha1::from(source).digest().bytes())
    }

    /// Parses 40 hexadecimal digits in any case.
    #[must_use]
    pub fn parse(hex: &[u8]) -> Option<Self> {
        // Without branches, so that the compiler converts many digits at once.
        let hex = <&[u8; 40]>::try_from(hex).ok()?;
        let is_valid = hex.iter().fold(true, |all, digit| all & digit.is_ascii_hexdigit());
        let value = |at: usize| ((hex[at] & 15) + 9 * (hex[at] >> 6)) & 15;
        is_valid.then(|| Self(std::array::from_fn(|at| value(2 * at) << 4 | value(2 * at + 1))))
    }
}

impl fmt::Display for ScriptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ScriptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScriptId({self})")
    }
}

/// Declared properties of a script or function. The host enforces them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// It only reads.
    pub no_writes: bool,
    /// It may write when the memory is full.
    pub allow_oom: bool,
    /// It may run on a stale replica.
    pub allow_stale: bool,
    /// It must not run in a cluster.
    pub no_cluster: bool,
    /// It may access keys of several slots.
    pub allow_cross_slot_keys: bool,
}

impl Flags {
    /// The names of the flags that are set, in the order of `FUNCTION LIST`.
    pub fn names(mut self) -> impl Iterator<Item = &'static str> {
        self.fields().map(|(name, is_set)| is_set.then_some(name)).into_iter().flatten()
    }

    /// Returns false for an unknown name.
    pub(crate) fn set(&mut self, name: &[u8]) -> bool {
        let field = self.fields().into_iter().find(|field| field.0.as_bytes() == name);
        field.map(|(_, is_set)| *is_set = true).is_some()
    }

    fn fields(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }
}

/// A rejected source text. It is displayed as the complete error, with its code and without line breaks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR {0}")]
pub struct LoadError(pub(crate) String);

impl LoadError {
    pub(crate) fn new(text: impl AsRef<str>) -> Self {
        Self(text.as_ref().replace(['\r', '\n'], " "))
    }
}

/// A script of `EVAL`. It runs on any engine.
#[derive(Debug)]
pub struct Script {
    id: ScriptId,
    source: Box<[u8]>,
    flags: Option<Flags>,
}

impl Script {
    /// Reads the shebang. Unlike [`crate::Engine::compile`], it leaves syntax errors to the first run.
    ///
    /// # Errors
    /// If the shebang is wrong, or the source exceeds a limit.
    pub fn parse(source: &[u8]) -> Result<Self, LoadError> {
        check_limits(source).map_err(LoadError::new)?;
        let flags = source.starts_with(b"#!").then(|| script_flags(source)).transpose()?;
        Ok(Self { id: ScriptId::of(source), source: source.into(), flags })
    }

    /// The name for `EVALSHA`.
    #[must_use]
    pub fn id(&self) -> ScriptId {
        self.id
    }

    /// The source text, with its shebang.
    #[must_use]
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    /// The flags of the shebang, or `None` without a shebang.
    #[must_use]
    pub fn flags(&self) -> Option<Flags> {
        self.flags
    }
}

fn script_flags(source: &[u8]) -> Result<Flags, LoadError> {
    if !source.contains(&b'\n') {
        return Err(LoadError::new("Invalid script shebang"));
    }
    let (engine, options) =
        shebang(source).ok_or_else(|| LoadError::new("Invalid engine in script shebang"))?;
    if engine != "lua" {
        return Err(LoadError::new(format!("Unexpected engine in script shebang: #!{engine}")));
    }
    let mut flags = Flags::default();
    for option in options {
        let Some(names) = option.strip_prefix("flags=") else {
            return Err(LoadError::new(format!("Unknown lua shebang option: {option}")));
        };
        if !names.is_empty()
            && let Some(name) = names.split(',').find(|name| !flags.set(name.as_bytes()))
        {
            return Err(LoadError::new(format!("Unexpected flag in script shebang: {name}")));
        }
    }
    Ok(flags)
}

/// A library of `FUNCTION LOAD` with at least one function. It runs on any engine.
#[derive(Debug)]
pub struct Library {
    pub(crate) id: ScriptId,
    pub(crate) functions: Vec<FunctionInfo>,
    name: String,
    source: Box<[u8]>,
}

impl Library {
    /// Reads the shebang. The functions are not known yet.
    pub(crate) fn parse(source: &[u8]) -> Result<Self, LoadError> {
        check_limits(source).map_err(LoadError::new)?;
        if !source.starts_with(b"#!") {
            return Err(LoadError::new("Missing library metadata"));
        }
        let (engine, options) =
            shebang(source).ok_or_else(|| LoadError::new("Invalid library metadata"))?;
        let mut name = None;
        for option in options {
            let Some((_, value)) =
                option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"))
            else {
                return Err(LoadError::new(format!("Invalid metadata value given: {option}")));
            };
            if name.replace(value.to_owned()).is_some() {
                return Err(LoadError::new(
                    "Invalid metadata value, name argument was given multiple times",
                ));
            }
        }
        let name = name.ok_or_else(|| LoadError::new("Library name was not given"))?;
        check_name(&name).map_err(LoadError::new)?;
        if !engine.eq_ignore_ascii_case("lua") {
            return Err(LoadError::new(format!("Engine '{engine}' not found")));
        }
        Ok(Self { id: ScriptId::of(source), functions: Vec::new(), name, source: source.into() })
    }

    /// The name in the shebang.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The source text, with its shebang.
    #[must_use]
    pub fn source(&self) -> &[u8] {
        &self.source
    }

    /// The functions, in the order of their registration.
    #[must_use]
    pub fn functions(&self) -> &[FunctionInfo] {
        &self.functions
    }
}

/// A function that a library has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionInfo {
    /// The name for `FCALL`.
    pub name: String,
    /// The text for `FUNCTION LIST`.
    pub description: Option<String>,
    /// The declared properties.
    pub flags: Flags,
}

/// The code of a run.
#[derive(Clone, Copy, Debug)]
pub enum Program<'a> {
    /// `EVAL`.
    Script(&'a Script),
    /// `FCALL`.
    Function {
        /// The library that has the function.
        library: &'a Library,
        /// The name of the function, in any case.
        name: &'a str,
    },
}

/// The engine and the options in the first line. `None` if the line or a quotation does not end.
fn shebang(source: &[u8]) -> Option<(String, Vec<String>)> {
    let line = String::from_utf8_lossy(source.get(2..memchr::memchr(b'\n', source)?)?);
    let (mut words, mut quote) = (vec![String::new()], None);
    for character in line.chars() {
        match quote {
            None if character.is_ascii_whitespace() => words.push(String::new()),
            None if matches!(character, '"' | '\'') => quote = Some(character),
            Some(open) if open == character => quote = None,
            _ => words.last_mut()?.push(character),
        }
    }
    let engine = words.remove(0);
    words.retain(|word| !word.is_empty());
    quote.is_none().then_some((engine, words))
}

/// The source without its shebang. The line break stays, so that line numbers do not change.
pub(crate) fn code(source: &[u8]) -> &[u8] {
    let start = memchr::memchr(b'\n', source).filter(|_| source.starts_with(b"#!"));
    &source[start.unwrap_or(0)..]
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Checks the name of a library or function. Redis has one text for both.
pub(crate) fn check_name(name: &str) -> Result<(), &'static str> {
    if name.is_empty() || !name.bytes().all(is_word_byte) {
        return Err(
            "Library names can only contain letters, numbers, or underscores(_) and must be at least \
                    one character long",
        );
    }
    Ok(())
}

pub(crate) fn check_limits(source: &[u8]) -> Result<(), String> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(format!("Script is larger than {SOURCE_BYTES_MAX} bytes"));
    }
    Ok(())
}
