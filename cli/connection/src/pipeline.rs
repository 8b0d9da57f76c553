//! The encoding of requests.

use std::io::{self, Write};

use scatterhoard_resp::{Args, Encoder, Protocol};

/// Commands that are sent together.
#[derive(Default)]
pub struct Pipeline {
    requests: Vec<u8>,
    commands_count: usize,
}

impl Pipeline {
    /// A pipeline with one command.
    #[must_use]
    pub fn of(words: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.push(words);
        pipeline
    }

    /// Appends a command.
    pub fn push(&mut self, words: &[&[u8]]) {
        Encoder::new(&mut self.requests, Protocol::Resp2).request(Args::from(words));
        self.commands_count += 1;
    }

    /// The encoded commands.
    #[must_use]
    pub fn requests(&self) -> &[u8] {
        &self.requests
    }

    /// As [`Self::requests`], without a copy.
    #[must_use]
    pub fn into_requests(self) -> Vec<u8> {
        self.requests
    }

    /// The length of [`Self::requests`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.requests.len()
    }

    /// The number of commands.
    #[must_use]
    pub fn commands_count(&self) -> usize {
        self.commands_count
    }

    /// Sends the commands on a blocking stream, and reads nothing.
    ///
    /// # Errors
    /// Any of the commands may have been sent.
    pub fn write_to(&self, stream: &mut impl Write) -> io::Result<()> {
        stream.write_all(&self.requests)?;
        stream.flush()
    }
}
