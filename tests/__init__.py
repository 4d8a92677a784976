"""Orca's tests; `orca/docs/testing.md` describes the tiers. These show what users see after each kind of failure:

- A container or module dies: `test_manually_disrupted_container_recovers`
- It exits 0: `test_service_that_ends_with_exit_code_0_is_started_again`
- It hangs: `test_replica_that_fails_its_liveness_probe_is_stopped_and_started_again`
- A host loses power: `test_leader_power_loss_fails_no_request_after_three_seconds`
- Every host loses power: `test_apps_return_with_their_data_after_every_host_loses_power`
- A node is cut off: `test_partitioned_host_keeps_serving_and_leaves_no_duplicates_after_healing`
- A node with a singleton is cut off: `test_partitioned_host_stops_its_singleton_and_opted_in_services_and_nothing_else`
- Two hosts cannot reach each other: `test_two_disconnected_hosts_relay_through_the_third_and_nothing_moves`
- A node comes back: `test_replicas_of_a_dead_node_are_rescheduled_and_not_duplicated_on_return`
- The daemon is killed: `test_containers_of_a_killed_node_keep_serving`
- The leader dies: `test_leader_power_loss_fails_no_request_after_three_seconds`
- The leader hangs: `test_deploy_succeeds_while_the_leader_is_paused`
- The leader is cut off: `test_partitioned_leader_acknowledges_nothing_and_follows_after_healing`
- A voter is lost permanently: `test_permanently_lost_voter_is_replaced_and_writes_resume_after_an_election`
- Most voters are gone: `test_permanently_lost_quorum_is_recovered_from_a_survivor`
- Docker is down: `test_stopped_engine_is_reported_and_recovers`
- Docker hangs: `test_hung_engine_is_reported_and_fails_no_request`
- The disk is full: `test_leader_with_full_or_failed_disk_steps_down_and_recovers_without_data_loss`
- The store is full: `test_full_store_rejects_changes_and_services_keep_running`
- A clock jumps: `test_clock_jumps_change_nothing`
- A bad spec: `test_invalid_service_file_is_rejected_with_the_error_location`
- A bad token: `test_invalid_join_tokens_are_rejected_with_a_reason_and_change_nothing`
- A bad packet: `test_member_survives_any_bytes_on_its_sockets_and_counts_them`
- A bad request: `test_invalid_curl_request_gets_a_descriptive_error`
"""
