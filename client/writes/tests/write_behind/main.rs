//! Write-behind: buckets in this process instead of a cluster, and a model of a database, or SQLite, or PostgreSQL.

mod cluster;
mod database;
mod merge;
mod metrics;
mod source;
mod sql;
mod version_2;
mod waiting;
mod workers;
mod writes;
