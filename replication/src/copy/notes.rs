//! Small files that the node keeps in its data folder for itself. No recovery depends on them.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;

use super::Folder;
use super::node_file::{self, FileError};

impl Folder {
    /// The content of a note. `None`: it does not exist.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub async fn read_note(
        self: &Arc<Self>,
        name: &'static str,
    ) -> Result<Option<Bytes>, FileError> {
        self.run(move |this| match this.disk.open(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Ok(_) | Err(_) => match node_file::read(&*this.disk, name) {
                Ok((content, _)) => Ok(Some(content)),
                Err(error) => Err(FileError::new(&*this.disk, name, error)),
            },
        })
        .await
    }

    /// Replaces a note durably.
    ///
    /// # Errors
    /// The earlier content may still be the saved one.
    pub async fn write_note(
        self: &Arc<Self>,
        name: &'static str,
        content: Vec<u8>,
    ) -> Result<(), FileError> {
        self.run(move |this| this.named(name, node_file::write(this, name, &content))).await
    }
}
