//! Tests of the commands through the public interface of the crate.

mod any_request;
mod collections;
mod documented;
mod dump;
mod estimates;
mod expiry;
mod geo;
mod globs;
mod grammar;
mod later_writes;
mod loads_and_filters;
mod long_commands;
mod queues;
mod refusals;
mod replies;
mod rows;
mod sort;
mod split;
mod streams;
mod strings;
mod table;
