//! The outbox, with the real program, a node, and each database.

mod administration;
mod events;
mod failures;
mod files;
mod long {
    mod releases;
}
mod mysql;
mod postgres;
mod recorded;
mod rows;
mod schemas;
mod servers;
mod site;
mod sqlite;
