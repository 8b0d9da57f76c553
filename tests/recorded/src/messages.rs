//! Compares messages with their recorded bytes, in both directions.

use scatterhoard_wire::field::Field;
use scatterhoard_wire::{Versioned, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{Transcript, Variants};

impl Transcript {
    /// Checks messages with a [layout](scatterhoard_wire::layout). Their block labels them from 1 on.
    ///
    /// # Panics
    /// If one has other bytes, or if its bytes are decoded to another message.
    pub fn check_layouts<T: for<'a> Field<'a>>(&mut self, input: &str, messages: &[T]) {
        self.check_each(input, messages, |it| it.encode().into(), |bytes| T::decode_exact(bytes));
    }

    /// As [`Self::check_layouts`], for serde. The messages are an array in JSON, which also reaches private fields.
    ///
    /// # Panics
    /// Also if the JSON is no array of this type.
    pub fn check_serde<T: Versioned + Serialize + DeserializeOwned>(
        &mut self,
        input: &str,
        variants: &mut Variants,
        messages: Value,
    ) {
        let messages: Vec<T> = serde_json::from_value(messages).expect(input);
        messages.iter().for_each(|message| variants.add(message));
        self.check_each(input, &messages, encode, |bytes| decode(bytes).ok());
    }

    /// As [`Self::check_layouts`], with any codec.
    ///
    /// # Panics
    /// Also if the block has more messages.
    pub fn check_each<T>(
        &mut self,
        input: &str,
        messages: &[T],
        encode: impl Fn(&T) -> Vec<u8>,
        decode: impl Fn(&[u8]) -> Option<T>,
    ) {
        let block = self.block(input);
        for (number, message) in (1..).zip(messages) {
            let label = &format!("{number}");
            block.check_bytes(label, &encode(message));
            let decoded = decode(&block.bytes(label));
            let decoded =
                decoded.unwrap_or_else(|| panic!("{}: {label} is rejected", block.place()));
            block.check_bytes(label, &encode(&decoded));
        }
        let next = block.get(&(messages.len() + 1).to_string());
        assert_eq!(next, None, "{}: no test uses this message", block.place());
    }
}
