//! The outbox, with the real program, a node, and both databases.

mod administration;
mod events;
mod failures;
mod files;
mod postgres;
mod recorded;
mod rows;
mod site;
mod sqlite;
