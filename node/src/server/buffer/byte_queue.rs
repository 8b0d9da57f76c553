//! A queue of bytes in chunks. It grows and shrinks without copying its content.

use std::collections::VecDeque;

/// Small pieces are joined up to this size: about one round of a pipeline.
const CHUNK_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct ByteQueue {
    chunks: VecDeque<Vec<u8>>,
    /// Consumed bytes of the first chunk.
    offset: usize,
    held_bytes: usize,
}

impl ByteQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Capacity of all chunks.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(crate) fn push(&mut self, mut piece: Vec<u8>) {
        match self.chunks.back_mut() {
            _ if piece.is_empty() => {}
            Some(last) if last.len() + piece.len() <= CHUNK_BYTES_MAX => {
                self.held_bytes -= last.capacity();
                last.reserve_exact((last.len() + piece.len()).next_power_of_two() - last.len());
                last.append(&mut piece);
                self.held_bytes += last.capacity();
            }
            Some(_) | None => {
                self.held_bytes += piece.capacity();
                self.chunks.push_back(piece);
            }
        }
    }

    /// The rest of the first chunk. It is empty only if the queue is.
    pub(crate) fn front(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| &chunk[self.offset..])
    }

    /// Removes this many bytes of [`Self::front`].
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.offset += bytes;
        if let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.len() == self.offset) {
            self.held_bytes -= chunk.capacity();
            self.offset = 0;
        }
    }
}
