//! Write-behind: buckets in this process instead of a cluster, and a model of a database, or SQLite, or PostgreSQL.

mod application;
mod batches;
mod cluster;
mod column_types;
mod constraints;
mod database;
mod deployments;
mod direct;
mod merge;
mod metrics;
mod migrations;
mod schemas;
mod source;
mod sql;
mod version_2;
mod waiting;
mod workers;
mod writes;
