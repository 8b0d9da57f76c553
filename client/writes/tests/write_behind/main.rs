//! Write-behind: buckets in this process instead of a cluster, and a model of a database, or SQLite, or PostgreSQL.

mod application;
mod batches;
mod cluster;
mod column_types;
mod constraints;
mod database;
mod deployments;
mod direct;
mod locks;
mod log;
mod merge;
mod metrics;
mod migrations;
mod options;
mod receipts;
mod round_trips;
mod schemas;
mod source;
mod sql;
mod sqlite_files;
mod stores;
mod twin;
mod version_2;
mod waiting;
mod workers;
mod writes;
