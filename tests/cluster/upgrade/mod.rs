//! Upgrades from each released commit, with its real binaries. `cargo verify long upgrade` builds
//! these and runs the tests.
//!
//! A case is a function of the commit. The macro makes a test of each case for each release.

mod applications;
mod cache;
mod data;
mod datacenters;
mod details;
mod logins;
mod mixed;
mod problems;
mod releases;
mod rolling;
mod services;

use callboard_tests::binaries::RELEASES;

/// The release with data directory format 1. Going back to it requires `callboard data-dir
/// downgrade`.
const FORMAT_1: &str = RELEASES[0];

/// Declares the tests of a release: the common cases, and those that follow its commit.
macro_rules! release {
    ($name:ident, $commit:expr $(, $file:ident :: $case:ident)*) => {
        mod $name {
            release!(@tests $commit,
                cache::cached_instances_are_called,
                data::every_table_survives_in_the_data_directory_and_in_a_snapshot,
                details::released_nodes_cope_with_the_details_of_rows,
                mixed::a_released_client_agent_goes_on_beside_decisions,
                mixed::rollback_and_restore_work_beside_a_released_server,
                problems::the_manual_has_the_version_of_the_release,
                rolling::servers_are_upgraded_under_load,
                services::services_in_data_directories_stay,
                services::services_registered_after_a_downgrade_stay
                $(, $file::$case)*
            );
        }
    };
    (@tests $commit:expr $(, $file:ident :: $case:ident)*) => {
        $(#[test]
        #[ignore = "needs the released binaries: cargo verify long upgrade"]
        fn $case() {
            super::$file::$case($commit);
        })*
    };
}

release!(
    from_6f27ba6,
    super::RELEASES[0],
    logins::stored_mistakes_open_and_admit_nobody,
    data::a_log_with_an_unreadable_entry_opens,
    mixed::no_decision_is_stored_beside_a_released_server,
    mixed::servers_that_cannot_read_secrets_get_hashes
);
release!(
    from_5d1e73a,
    super::RELEASES[1],
    logins::stored_mistakes_open_and_admit_nobody,
    mixed::no_decision_is_stored_beside_a_released_server
);
release!(
    from_ed799add,
    super::RELEASES[2],
    logins::stored_mistakes_open_and_admit_nobody,
    cache::cached_rules_are_followed,
    data::decisions_and_history_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::two_datacenters_replicate_while_either_is_upgraded_first,
    datacenters::links_and_copies_survive_while_the_other_datacenter_is_away
);
release!(
    from_a75944dd,
    super::RELEASES[3],
    logins::stored_mistakes_open_and_admit_nobody,
    cache::cached_rules_are_followed,
    releases::releases_survive_in_the_data_directory_and_in_a_snapshot,
    releases::a_release_moves_when_the_last_server_is_upgraded,
    releases::released_agents_and_callers_respect_an_abort,
    releases::a_released_datacenter_gets_the_rules_of_a_release,
    data::decisions_and_history_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::facts_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::two_datacenters_replicate_while_either_is_upgraded_first,
    datacenters::links_and_copies_survive_while_the_other_datacenter_is_away
);
release!(
    from_1ffcaaff,
    super::RELEASES[4],
    cache::cached_rules_are_followed,
    releases::releases_survive_in_the_data_directory_and_in_a_snapshot,
    data::decisions_and_history_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::facts_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::two_datacenters_replicate_while_either_is_upgraded_first,
    datacenters::links_and_copies_survive_while_the_other_datacenter_is_away
);
release!(
    from_87f10091,
    super::RELEASES[5],
    applications::what_a_unit_uses_is_still_known,
    cache::cached_rules_are_followed,
    releases::releases_survive_in_the_data_directory_and_in_a_snapshot,
    data::decisions_and_history_survive_in_the_data_directory_and_in_a_snapshot,
    data::a_node_keeps_its_stored_address,
    details::a_stored_phase_survives_in_the_data_directory_and_in_a_snapshot,
    datacenters::facts_survive_in_the_data_directory_and_in_a_snapshot,
    datacenters::two_datacenters_replicate_while_either_is_upgraded_first,
    datacenters::links_and_copies_survive_while_the_other_datacenter_is_away
);
