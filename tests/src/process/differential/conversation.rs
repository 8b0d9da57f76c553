//! One client's conversation with a server: the commands, how they are split into writes, and the replies.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use scatterhoard_resp::{ReplyDecoder, ReplyLimits, Value, reply_length};

use crate::process::resp::encode_command;

/// Timeout for a reply.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Echoed by the last command: its reply marks the end of the replies.
const END_MARKER: &[u8] = b"this is the end of the script";

/// Words before a command that make a Lua script execute it.
const LUA_PREFIX: [&[u8]; 3] = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0"];

/// One command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Its name and its arguments.
    pub words: Vec<Vec<u8>>,
    /// If true, the command is sent as a quoted line, not as an array.
    pub inline: bool,
}

impl Request {
    /// Parses a line of words separated by single spaces. Within a word, `\x20` and the like stand for bytes;
    /// `""` is an empty word, and `n…(9)` is `n` nine times.
    #[must_use]
    pub fn parse(line: &str) -> Self {
        let words =
            line.split(' ').map(|word| if word == "\"\"" { Vec::new() } else { unescape(word) });
        Self { words: words.collect(), inline: false }
    }

    /// The same command, executed by a Lua script.
    #[must_use]
    pub fn in_lua(self) -> Self {
        let words = LUA_PREFIX.into_iter().map(<[u8]>::to_vec).chain(self.words).collect();
        Self { words, inline: self.inline }
    }

    /// The words of the original command, if this is a result of [`Self::in_lua`].
    pub(super) fn words_in_lua(&self) -> Option<&[Vec<u8>]> {
        self.words.strip_prefix(&LUA_PREFIX.map(<[u8]>::to_vec)[..])
    }

    /// Returns true if the command begins with these words, ignoring case.
    #[must_use]
    pub fn is_command(&self, name: &str) -> bool {
        name.split(' ').enumerate().all(|(index, word)| self.word(index) == word.as_bytes())
    }

    /// Returns the word at this position in lower case, or nothing.
    fn word(&self, index: usize) -> Vec<u8> {
        self.words.get(index).map_or_else(Vec::new, |word| word.to_ascii_lowercase())
    }

    /// Returns true if an intended difference of this command may leave different data on the two servers.
    fn may_diverge(&self) -> bool {
        let names = "bitop lcs restore mset msetnx rename renamenx copy move swapdb watch eval";
        names.split(' ').any(|name| self.is_command(name))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if self.inline && !self.words.is_empty() {
            let quoted = |word: &Vec<u8>| {
                let escaped: String = word.iter().map(|byte| format!("\\x{byte:02x}")).collect();
                format!("\"{escaped}\"")
            };
            let line: Vec<_> = self.words.iter().map(quoted).collect();
            out.extend_from_slice(format!("{}\r\n", line.join(" ")).as_bytes());
        } else {
            let words: Vec<&[u8]> = self.words.iter().map(Vec::as_slice).collect();
            out.extend_from_slice(&encode_command(&words));
        }
    }
}

impl fmt::Display for Request {
    /// In the format that [`Request::parse`] reads; long words are truncated.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, word) in self.words.iter().enumerate() {
            let shown = word[..word.len().min(80)].escape_ascii().to_string().replace(' ', "\\x20");
            let gap = if index == 0 { "" } else { " " };
            write!(f, "{gap}{}", if shown.is_empty() { "\"\"" } else { &shown })?;
            if word.len() > 80 {
                write!(f, "…({})", word.len())?;
            }
        }
        if self.inline { f.write_str("   (inline)") } else { Ok(()) }
    }
}

fn unescape(word: &str) -> Vec<u8> {
    if let Some((start, length)) = word.strip_suffix(')').and_then(|it| it.split_once("…(")) {
        return unescape(start)
            .into_iter()
            .cycle()
            .take(length.parse().expect("a length"))
            .collect();
    }
    let mut parts = word.split("\\x");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (hex, rest) = part.split_at(2);
        bytes.push(u8::from_str_radix(hex, 16).expect("two hexadecimal digits"));
        bytes.extend_from_slice(rest.as_bytes());
    }
    bytes
}

/// Commands of one client.
#[derive(Clone, Debug, Default)]
pub struct Script {
    /// The commands; all of them may be pipelined.
    pub requests: Vec<Request>,
    /// Sizes of the writes, repeated cyclically. If empty, everything is sent in one write.
    pub write_sizes: Vec<usize>,
}

impl Script {
    /// Returns true if all commands use database 1.
    pub(super) fn is_unsharded(&self) -> bool {
        let mut requests = self.requests.iter().skip_while(|it| it.is_command("hello"));
        requests.next() == Some(&Request::parse("SELECT 1"))
            && !requests.any(|it| it.is_command("select") || it.is_command("reset"))
    }

    /// Returns the requests that are answered, in order, according to `CLIENT REPLY`.
    ///
    /// The flag is true if the script cannot be compared beyond these: an unanswered command may have left
    /// different data on the two servers.
    pub(super) fn answered_requests(&self) -> (Vec<&Request>, bool) {
        let (mut off, mut skip) = (false, false);
        let mut answered = Vec::new();
        for request in &self.requests {
            let mode = (request.words.len() == 3 && request.word(0) == b"client")
                .then(|| request.word(1) == b"reply")
                .and_then(|is_reply| is_reply.then(|| request.word(2)));
            let mut skip_next = false;
            match mode.as_deref() {
                Some(b"on") => (off, skip) = (false, false),
                Some(b"off") => off = true,
                Some(b"skip") if !off => (skip, skip_next) = (true, true),
                _ if request.word(0) == b"reset" && request.words.len() == 1 => off = false,
                _ => {}
            }
            if !off && !skip {
                answered.push(request);
            } else if request.may_diverge() {
                return (answered, true);
            }
            skip = skip_next;
        }
        (answered, false)
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.requests.iter().try_for_each(|request| writeln!(f, "    {request}"))
    }
}

/// One reply.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    /// The encoded reply.
    pub(super) bytes: Vec<u8>,
    /// The decoded reply.
    pub(super) value: Value,
}

impl Answer {
    /// The elements of an array; none for any other reply.
    pub(super) fn elements(&self) -> Vec<Self> {
        let Value::Array(values) = &self.value else { return Vec::new() };
        let mut rest = &self.bytes[format!("*{}\r\n", values.len()).len()..];
        let mut elements = Vec::new();
        for value in values {
            let (bytes, after) = rest.split_at(reply_length(rest).expect("it was decoded"));
            elements.push(Self { bytes: bytes.to_vec(), value: value.clone() });
            rest = after;
        }
        elements
    }

    pub(super) fn is_queued(&self) -> bool {
        self.bytes == b"+QUEUED\r\n"
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.400}", self.bytes.escape_ascii().to_string())
    }
}

pub(super) fn connect(addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn end_marker() -> Request {
    Request { words: vec![b"ECHO".to_vec(), END_MARKER.to_vec()], inline: false }
}

/// Sends one command that has one reply, outside of a transaction.
///
/// # Errors
/// As [`run_script`], or the server closes the connection.
pub(super) fn call(stream: &mut TcpStream, request: &Request) -> io::Result<Answer> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes);
    end_marker().encode(&mut bytes);
    stream.write_all(&bytes)?;
    read_replies(stream)?.into_iter().next().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Sends the script, and returns all replies up to its end, or until the server closes the connection.
///
/// # Errors
/// If the connection fails, the server times out, or it violates the protocol.
pub(super) fn run_script(addr: SocketAddr, script: &Script) -> io::Result<Vec<Answer>> {
    let mut stream = connect(addr)?;
    let mut bytes = Vec::new();
    let end = [Request::parse("CLIENT REPLY ON"), end_marker()];
    // Within a transaction, Redis would queue the end marker. `DISCARD` ends it; without a transaction, both
    // servers reply alike.
    let discard = script.requests.iter().any(|request| request.is_command("multi"));
    let discard = discard.then(|| Request::parse("DISCARD"));
    for request in script.requests.iter().chain(&discard).chain(&end) {
        request.encode(&mut bytes);
    }
    let mut writing = stream.try_clone()?;
    let pieces = script.write_sizes.clone();
    // Concurrently with reading, to avoid a deadlock in which both sides wait for the other to read.
    let writer = thread::spawn(move || write_requests(&mut writing, &bytes, &pieces));
    let answers = read_replies(&mut stream);
    // If the server has closed the connection, the write fails; the replies received so far count.
    let _cut_off = writer.join().expect("writing does not panic");
    let mut answers = answers?;
    if answers.last().is_some_and(|answer| answer.value == Value::Bulk(END_MARKER.to_vec())) {
        answers.truncate(answers.len() - 2);
    }
    Ok(answers)
}

fn write_requests(stream: &mut TcpStream, bytes: &[u8], pieces: &[usize]) -> io::Result<()> {
    let mut rest = bytes;
    for &piece in pieces.iter().cycle() {
        let (now, later) = rest.split_at(piece.clamp(1, rest.len().max(1)).min(rest.len()));
        stream.write_all(now)?;
        rest = later;
        if rest.is_empty() {
            break;
        }
    }
    stream.write_all(rest)
}

fn read_replies(stream: &mut TcpStream) -> io::Result<Vec<Answer>> {
    let mut decoder = ReplyDecoder::new(ReplyLimits::DEFAULT);
    let (mut answers, mut buffer, mut chunk) = (Vec::<Answer>::new(), Vec::new(), vec![0; 65_536]);
    loop {
        while let Some((value, count)) = decoder.decode(&buffer).map_err(io::Error::other)? {
            let is_end = value == Value::Bulk(END_MARKER.to_vec());
            answers.push(Answer { bytes: buffer.drain(..count).collect(), value });
            if is_end {
                return Ok(answers);
            }
        }
        match stream.read(&mut chunk) {
            Ok(0) => return Ok(answers),
            Ok(count) => buffer.extend_from_slice(&chunk[..count]),
            // The server closed the connection with unread data: treated like a normal close.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(answers),
            Err(error) => return Err(error),
        }
    }
}
