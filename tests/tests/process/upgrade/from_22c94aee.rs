//! Upgrades from release 0.1.6, which has cluster version 7.

use super::{all_at_once, leadership, rolling, slow_links};
use crate::release::LAST;

#[test]
fn a_cluster_is_upgraded_under_load_with_a_kill_and_a_rollback() {
    rolling::under_load(LAST, None);
}

#[test]
fn followers_of_both_releases_answer_reads_during_a_rolling_upgrade() {
    rolling::with_replica_reads(LAST);
}

#[test]
fn both_releases_elect_each_other_transfer_the_leadership_and_replicate() {
    leadership::in_both_directions(LAST);
}

#[test]
fn old_followers_on_slow_links_count_each_increment_once_when_a_new_leader_is_killed() {
    slow_links::increments_count_once(LAST);
}

#[test]
fn a_single_node_is_upgraded_with_a_temporary_second_one() {
    rolling::single_node_with_a_second_one(LAST);
}

#[test]
fn an_old_node_that_returns_after_the_upgrade_serves_no_stale_value() {
    rolling::with_a_suspended_node(LAST);
}

#[test]
fn all_nodes_change_their_release_after_a_kill_and_after_a_stop_in_the_mode_snapshot() {
    all_at_once::under_load(LAST, 3, "snapshot");
}

#[test]
fn a_single_node_changes_its_release_after_a_kill_and_after_a_stop() {
    all_at_once::under_load(LAST, 1, "always");
}

#[test]
fn the_old_release_refuses_all_folders_after_the_upgrade_and_damages_none() {
    all_at_once::late_rollback(LAST);
}

mod long {
    use super::*;

    #[test]
    fn a_cluster_with_folders_is_upgraded_under_load_with_a_kill_and_a_rollback() {
        rolling::under_load(LAST, Some("everysec"));
    }

    #[test]
    fn all_nodes_change_their_release_after_a_kill_and_after_a_stop_in_the_mode_always() {
        all_at_once::under_load(LAST, 3, "always");
    }

    #[test]
    fn all_nodes_change_their_release_after_a_kill_and_after_a_stop_in_the_mode_everysec() {
        all_at_once::under_load(LAST, 3, "everysec");
    }
}
