//! Control plane: the controller and its client, membership, recovery after quorum loss, clock
//! synchronization, health and periodic maintenance.

pub(crate) mod advertised;
pub(crate) mod announcer;
pub(crate) mod bootstrap;
pub(crate) mod clock_step;
pub(crate) mod clock_sync;
pub(crate) mod cluster_settings;
pub(crate) mod cold_start;
pub(crate) mod compression_mode;
pub(crate) mod conf_record;
pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod controller_client;
pub(crate) mod disk_probes;
pub(crate) mod failed_replicas;
pub(crate) mod forks;
pub(crate) mod founders;
pub(crate) mod health;

pub(crate) mod join_list;
pub(crate) mod join_requests;
pub(crate) mod leaving;
pub(crate) mod links;
pub(crate) mod liveness;
pub(crate) mod maintenance;
pub(crate) mod membership;
pub(crate) mod memory_usage;
pub(crate) mod messages;
pub(crate) mod metadata;
pub(crate) mod mutual_lists;
mod notes;
pub(crate) mod persistence_mode;
#[cfg(test)]
mod recorded;
pub(crate) mod recovery;
pub(crate) mod reshape;
pub(crate) mod setting_warnings;
pub(crate) mod shared_policy;
pub(crate) mod state_file;
pub(crate) mod takeover;
pub(crate) mod upgrade;
