//! A cluster, the whole way: the real binary on hosts that are network namespaces, and what happens to hosts.
//!
//! Needs root and busybox. Every scenario has hosts of its own, reads like an operator's report, and leaves nothing.

#[path = "cluster/adding.rs"]
mod adding;
#[path = "cluster/ageing.rs"]
mod ageing;
#[path = "cluster/audit.rs"]
mod audit;
#[path = "cluster/autoscale.rs"]
mod autoscale;
#[path = "cluster/bed.rs"]
mod bed;
#[path = "common/begins.rs"]
mod begins;
#[path = "cluster/branches.rs"]
mod branches;
#[path = "cluster/browser.rs"]
mod browser;
#[path = "cluster/capacity.rs"]
mod capacity;
#[path = "cluster/certificates.rs"]
mod certificates;
#[path = "cluster/chart.rs"]
mod chart;
#[path = "common/clean_env.rs"]
mod clean_env;
#[path = "cluster/console_facts.rs"]
mod console_facts;
#[path = "cluster/console_forms.rs"]
mod console_forms;
#[path = "cluster/console_pages.rs"]
mod console_pages;
#[path = "cluster/console_reboots.rs"]
mod console_reboots;
#[path = "cluster/console_sessions.rs"]
mod console_sessions;
#[path = "cluster/console_times.rs"]
mod console_times;
#[path = "cluster/container_names.rs"]
mod container_names;
#[path = "cluster/copied_folders.rs"]
mod copied_folders;
#[path = "cluster/crashes.rs"]
mod crashes;
#[path = "cluster/datagrams.rs"]
mod datagrams;
#[path = "cluster/deploy_steps.rs"]
mod deploy_steps;
#[path = "cluster/drain.rs"]
mod drain;
#[path = "cluster/dual.rs"]
mod dual;
#[path = "cluster/earlier.rs"]
mod earlier;
#[path = "cluster/encrypted.rs"]
mod encrypted;
#[path = "cluster/failover.rs"]
mod failover;
#[path = "cluster/floating.rs"]
mod floating;
#[path = "cluster/following.rs"]
mod following;
#[path = "common/git_http.rs"]
mod git_http;
#[path = "cluster/guestbook.rs"]
mod guestbook;
#[path = "cluster/guides.rs"]
mod guides;
#[path = "cluster/half_broken.rs"]
mod half_broken;
#[path = "cluster/health.rs"]
mod health;
#[path = "cluster/hooks.rs"]
mod hooks;
#[path = "cluster/identities.rs"]
mod identities;
#[path = "cluster/jobs.rs"]
mod jobs;
#[path = "cluster/joining.rs"]
mod joining;
#[path = "cluster/keys.rs"]
mod keys;
#[path = "cluster/laptop.rs"]
mod laptop;
#[path = "cluster/late_mounts.rs"]
mod late_mounts;
#[path = "cluster/log_drivers.rs"]
mod log_drivers;
#[path = "cluster/losses.rs"]
mod losses;
#[path = "cluster/many.rs"]
mod many;
#[path = "cluster/members.rs"]
mod members;
#[path = "cluster/monitoring.rs"]
mod monitoring;
#[path = "common/needs.rs"]
mod needs;
#[path = "cluster/network.rs"]
mod network;
#[path = "cluster/notifications.rs"]
mod notifications;
#[path = "cluster/options.rs"]
mod options;
#[path = "cluster/order.rs"]
mod order;
#[path = "cluster/own_addresses.rs"]
mod own_addresses;
#[path = "cluster/own_users.rs"]
mod own_users;
#[path = "cluster/pairs.rs"]
mod pairs;
#[path = "cluster/path_homes.rs"]
mod path_homes;
#[path = "cluster/placement.rs"]
mod placement;
#[path = "cluster/pod.rs"]
mod pod;
#[path = "cluster/policies.rs"]
mod policies;
#[path = "cluster/policy.rs"]
mod policy;
#[path = "cluster/preview.rs"]
mod preview;
#[path = "cluster/project.rs"]
mod project;
#[path = "cluster/project_hooks.rs"]
mod project_hooks;
#[path = "cluster/reboots.rs"]
mod reboots;
#[path = "cluster/recovery.rs"]
mod recovery;
#[path = "cluster/registry.rs"]
mod registry;
#[path = "cluster/releases.rs"]
mod releases;
#[path = "cluster/roles.rs"]
mod roles;
#[path = "cluster/rolling.rs"]
mod rolling;
#[path = "cluster/rollouts.rs"]
mod rollouts;
#[path = "cluster/route_tools.rs"]
mod route_tools;
#[path = "cluster/routes.rs"]
mod routes;
#[path = "cluster/run_once.rs"]
mod run_once;
#[path = "cluster/secret_drivers.rs"]
mod secret_drivers;
#[path = "cluster/silence.rs"]
mod silence;
#[path = "cluster/silent_daemons.rs"]
mod silent_daemons;
#[path = "cluster/single_sign_on.rs"]
mod single_sign_on;
#[path = "cluster/stack_history.rs"]
mod stack_history;
#[path = "cluster/stack_logs.rs"]
mod stack_logs;
#[path = "cluster/stalls.rs"]
mod stalls;
#[path = "cluster/strain.rs"]
mod strain;
#[path = "cluster/testapp.rs"]
mod testapp;
#[path = "cluster/timeline.rs"]
mod timeline;
#[path = "cluster/traefik.rs"]
mod traefik;
#[path = "cluster/traffic.rs"]
mod traffic;
#[path = "cluster/upgrading.rs"]
mod upgrading;
#[path = "cluster/volume_backups.rs"]
mod volume_backups;
#[path = "cluster/volume_crashes.rs"]
mod volume_crashes;
#[path = "cluster/volume_databases.rs"]
mod volume_databases;
#[path = "cluster/volume_disks.rs"]
mod volume_disks;
#[path = "cluster/volume_files.rs"]
mod volume_files;
#[path = "cluster/volume_moves.rs"]
mod volume_moves;
#[path = "cluster/volume_standbys.rs"]
mod volume_standbys;
#[path = "cluster/volumes.rs"]
mod volumes;
#[path = "cluster/webdriver.rs"]
mod webdriver;

use std::process::ExitCode;
use std::time::Instant;

use bed::{Bed, Outcome};
use begins::begins;
use libtest_mimic::{Arguments, Trial};

/// Scenarios at the same time under `cargo test`: they wait for time-outs more than for the machine.
const TOGETHER: usize = 3;

/// What a scenario begins with.
#[derive(Clone, Copy)]
enum Start {
    /// So many hosts in no cluster.
    Hosts(u8),
    /// So many hosts in no cluster, which run an earlier release.
    Earlier(earlier::Release, u8),
    /// A cluster of so many managers and workers.
    Cluster(u8, u8),
    /// A cluster of as many nodes as were asked for.
    Many,
}

type Scenario = fn(&Bed) -> Outcome;

const ALL: &[(&str, Start, Scenario)] = &[
    (
        "a browser uses the console",
        Start::Cluster(1, 1),
        browser::a_browser_uses_the_console,
    ),
    (
        "a browser follows a drain",
        Start::Cluster(1, 1),
        console_facts::a_browser_follows_a_drain,
    ),
    (
        "capacity foresees the loss of a node",
        Start::Cluster(1, 1),
        capacity::capacity_foresees_the_loss_of_a_node,
    ),
    (
        "a browser sees what runs",
        Start::Cluster(1, 0),
        console_facts::a_browser_sees_what_runs,
    ),
    (
        "a browser sees why a task is slow",
        Start::Cluster(1, 0),
        console_facts::a_browser_sees_why_a_task_is_slow,
    ),
    (
        "a browser sees the way back",
        Start::Cluster(1, 0),
        console_facts::a_browser_sees_the_way_back,
    ),
    (
        "a browser in another zone reads logs and events",
        Start::Cluster(1, 1),
        console_times::a_browser_in_another_zone_reads_logs_and_events,
    ),
    (
        "a followed timeline includes a new node",
        Start::Hosts(2),
        timeline::a_followed_timeline_includes_a_new_node,
    ),
    (
        "a timeline tells the story of a night",
        Start::Cluster(3, 0),
        timeline::a_timeline_tells_the_story_of_a_night,
    ),
    (
        "forms of the console keep their text and act once",
        Start::Cluster(1, 0),
        console_forms::forms_keep_their_text_and_act_once,
    ),
    (
        "a round reboots each host once",
        Start::Hosts(2),
        reboots::a_round_reboots_each_host_once,
    ),
    (
        "the console begins, shows and cancels a round of reboots",
        Start::Hosts(2),
        console_reboots::a_round_is_begun_watched_and_cancelled,
    ),
    (
        "a page of the console follows its cluster",
        Start::Hosts(2),
        console_pages::a_page_follows_its_cluster,
    ),
    (
        "people log in to the console and act within their roles",
        Start::Cluster(2, 0),
        console_sessions::people_act_within_their_roles,
    ),
    (
        "writes go on while leaders die",
        Start::Cluster(3, 2),
        failover::writes_while_leaders_die,
    ),
    (
        "one certificate is issued wherever the leader dies",
        Start::Cluster(1, 2),
        certificates::one_certificate_is_issued_wherever_the_leader_dies,
    ),
    (
        "one certificate is issued wherever the leader of three managers dies",
        Start::Cluster(3, 0),
        certificates::one_certificate_is_issued_wherever_the_leader_dies,
    ),
    (
        notifications::SCENARIO,
        Start::Cluster(3, 0),
        notifications::receivers_are_told_although_the_leader_dies,
    ),
    (
        single_sign_on::SCENARIO,
        Start::Hosts(2),
        single_sign_on::people_and_pipelines_log_in,
    ),
    (
        "certificates come by each method and are renewed",
        Start::Cluster(1, 0),
        certificates::certificates_come_by_each_method_and_are_renewed,
    ),
    (
        "the port for users gets its certificate",
        Start::Cluster(1, 0),
        certificates::the_port_for_users_gets_its_certificate,
    ),
    (
        "deploying does not give root",
        Start::Cluster(2, 1),
        policies::deploying_does_not_give_root,
    ),
    (
        "a token works from a laptop until it is revoked",
        Start::Cluster(2, 0),
        laptop::a_token_works_from_a_laptop_until_it_is_revoked,
    ),
    (
        "a daemon dies anywhere while it gets tasks",
        Start::Cluster(1, 1),
        crashes::an_agent_dies_anywhere,
    ),
    (
        "a manager dies anywhere while it gives tasks",
        Start::Cluster(1, 1),
        crashes::a_manager_dies_anywhere,
    ),
    (
        "a daemon dies anywhere while a cluster forms",
        Start::Hosts(2),
        crashes::a_cluster_forms_although_a_daemon_dies,
    ),
    (
        "each role stays in its stack",
        Start::Cluster(2, 1),
        roles::each_role_stays_in_its_stack,
    ),
    (
        "each change has one audit record",
        Start::Cluster(3, 0),
        audit::each_change_has_one_record,
    ),
    (
        "a host is added over ssh",
        Start::Hosts(2),
        adding::a_host_is_added_over_ssh,
    ),
    (
        "Prometheus alerts when a service is down",
        Start::Cluster(1, 1),
        monitoring::prometheus_alerts_when_a_service_is_down,
    ),
    (
        "a panic of the agent ends the daemon",
        Start::Cluster(1, 0),
        monitoring::a_panic_of_the_agent_ends_the_daemon,
    ),
    (
        "the version names the commit",
        Start::Cluster(1, 0),
        monitoring::the_version_names_the_commit,
    ),
    (
        "receivers of logs get the fields of Docker",
        Start::Cluster(1, 0),
        log_drivers::receivers_get_the_fields_of_docker,
    ),
    (
        traefik::SCENARIO,
        Start::Cluster(1, 1),
        traefik::an_update_loses_no_request,
    ),
    (
        "only allowed services reach a service",
        Start::Cluster(1, 1),
        policy::only_allowed_services_reach_a_service,
    ),
    (
        "clients use routes, and the commands show them",
        Start::Cluster(1, 1),
        route_tools::clients_use_routes_and_the_commands_show_them,
    ),
    (
        route_tools::GRPC_SCENARIO,
        Start::Cluster(1, 0),
        route_tools::grpcurl_calls_a_service,
    ),
    (
        "managers are promoted and demoted",
        Start::Cluster(3, 2),
        members::promote_and_demote,
    ),
    (
        "five hosts join by the printed line, and leave",
        Start::Hosts(5),
        joining::five_hosts_join_by_the_printed_line,
    ),
    (
        "tokens let in whom they should",
        Start::Hosts(3),
        joining::tokens_let_in_whom_they_should,
    ),
    (
        "services run from a registry",
        Start::Hosts(3),
        registry::services_run_from_a_registry,
    ),
    (
        "entries of the guestbook outlive updates and hosts",
        Start::Hosts(3),
        guestbook::entries_outlive_updates_and_hosts,
    ),
    (
        "a project goes up on a host without a cluster, and down",
        Start::Hosts(2),
        project::goes_up_and_down,
    ),
    (
        "a project keeps its data, and runs again what has failed",
        Start::Hosts(2),
        project::keeps_its_data,
    ),
    (
        "a project serves the scripts of its users",
        Start::Hosts(1),
        project::serves_scripts,
    ),
    (
        "the hooks of a project run as in Compose",
        Start::Hosts(1),
        project_hooks::run_as_in_compose,
    ),
    (
        "commands for single containers reach a project",
        Start::Hosts(2),
        container_names::reach_a_project,
    ),
    (
        "a copied folder follows the project's folder on each node",
        Start::Hosts(2),
        copied_folders::follow_the_project,
    ),
    (
        "a project keeps its private image until it is pulled again",
        Start::Hosts(2),
        project::keeps_its_private_image,
    ),
    (
        "a project takes its last build and ignores a branch",
        Start::Cluster(2, 0),
        project::takes_its_last_build_and_ignores_a_branch,
    ),
    (
        "the notes of the example project outlive changes",
        Start::Cluster(1, 2),
        project::notes_outlive_changes,
    ),
    (
        "the leader is killed",
        Start::Cluster(3, 2),
        failover::leader_killed,
    ),
    (
        "a worker is lost right after the leader",
        Start::Cluster(3, 2),
        failover::worker_lost_after_the_leader,
    ),
    (
        "the leader's host and a worker are lost together",
        Start::Cluster(3, 2),
        failover::leader_and_worker_lost_together,
    ),
    (
        "the leader is cut off",
        Start::Cluster(3, 2),
        failover::leader_cut_off,
    ),
    (
        "a follower is cut off, and links are lost one way",
        Start::Cluster(3, 0),
        failover::follower_cut_off,
    ),
    (
        "the leader's disk is slow",
        Start::Hosts(3),
        failover::disk_of_the_leader_is_slow,
    ),
    (
        "the leader's disk is full",
        Start::Hosts(3),
        failover::disk_of_the_leader_is_full,
    ),
    (
        "paused managers answer nothing stale",
        Start::Cluster(3, 0),
        failover::paused_managers_answer_nothing_stale,
    ),
    (
        "a worker is lost and comes back",
        Start::Cluster(1, 2),
        losses::worker_lost,
    ),
    (
        "short losses are no losses",
        Start::Cluster(1, 1),
        losses::short_losses_are_no_losses,
    ),
    ("a node is removed", Start::Cluster(1, 2), losses::node_removed),
    (
        "every daemon restarts at once",
        Start::Cluster(3, 2),
        losses::every_daemon_restarts,
    ),
    (
        "with no manager at all, what runs goes on",
        Start::Cluster(2, 1),
        losses::no_manager_at_all,
    ),
    (
        "a leader that was never heard of is followed",
        Start::Cluster(3, 2),
        members::unknown_leader_is_followed,
    ),
    (
        "one of two managers is lost",
        Start::Cluster(2, 1),
        members::one_of_two_managers_lost,
    ),
    (
        "hosts have other addresses",
        Start::Cluster(3, 1),
        members::hosts_have_other_addresses,
    ),
    (
        "all managers have other addresses",
        Start::Cluster(3, 0),
        members::all_managers_have_other_addresses,
    ),
    (
        "a wiped manager joins again",
        Start::Cluster(3, 0),
        members::wiped_manager_joins_again,
    ),
    (
        "locked managers wait for their key",
        Start::Cluster(3, 0),
        keys::autolock,
    ),
    (
        "the authority is replaced",
        Start::Cluster(3, 2),
        keys::authority_rotated,
    ),
    (
        "certificates of many nodes are replaced under writes",
        Start::Many,
        many::certificates_of_many,
    ),
    (ageing::SCENARIO, Start::Hosts(1), ageing::needs_level_off),
    (
        "the logs of 100 services are whole",
        Start::Cluster(3, 2),
        many::logs_of_many_services,
    ),
    (
        "the services in the logs of a stack stay apart",
        Start::Cluster(1, 1),
        stack_logs::services_stay_apart,
    ),
    (
        "the image of a rollout goes ahead",
        Start::Cluster(1, 3),
        rollouts::the_image_goes_ahead,
    ),
    (
        "a log that a node refuses ends with an error",
        Start::Cluster(1, 0),
        many::logs_beyond_the_limit_of_a_node,
    ),
    (
        "members change while lines fail",
        Start::Cluster(3, 2),
        many::members_change_while_lines_fail,
    ),
    (
        "a host is away while all changes",
        Start::Cluster(1, 3),
        many::away_while_all_changes,
    ),
    (
        "the real 0.8.0 is upgraded under clients, workers first",
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::workers_first,
    ),
    (
        releases::MANAGERS_FIRST,
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::managers_first,
    ),
    (
        releases::LEADER_FIRST,
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::leader_first,
    ),
    (
        "the real 0.8.0 and this release keep the rules of a mixed cluster",
        Start::Earlier(earlier::PREVIOUS, 5),
        releases::both_releases_keep_the_rules,
    ),
    (
        releases::AWAY,
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::conversion_without_a_manager,
    ),
    (
        "a converted cluster goes back to the real 0.8.0",
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::way_back,
    ),
    (
        releases::LOCKED_WAY_BACK,
        Start::Earlier(earlier::PREVIOUS, 4),
        releases::locked_way_back,
    ),
    (
        "the real 0.1.0 is upgraded with all daemons stopped, and a node away",
        Start::Earlier(earlier::FIRST, 3),
        releases::cold_way,
    ),
    (
        "no tool skips the real 0.8.0 on the way from the real 0.1.0",
        Start::Earlier(earlier::FIRST, 2),
        releases::no_step_is_skipped,
    ),
    (
        upgrading::TWO_HOSTS,
        Start::Hosts(2),
        upgrading::two_hosts_are_upgraded,
    ),
    (
        upgrading::LATE_FAILURE,
        Start::Hosts(2),
        upgrading::no_program_is_put_back,
    ),
    (
        upgrading::FOUR_HOSTS,
        Start::Hosts(4),
        upgrading::an_upgrade_stops_and_goes_on,
    ),
    (
        "tasks meet over hosts by name and by port",
        Start::Cluster(1, 2),
        network::tasks_meet_over_hosts,
    ),
    (
        "a network has IPv4 and IPv6 over three hosts",
        Start::Cluster(1, 2),
        dual::both_families_over_hosts,
    ),
    (
        "a network is used up, and grows",
        Start::Cluster(1, 1),
        network::a_network_is_used_up,
    ),
    (
        "tasks churn while packets are lost",
        Start::Cluster(1, 2),
        network::tasks_churn_under_loss,
    ),
    (
        "tasks are told of their clients in the connection",
        Start::Cluster(1, 1),
        network::tasks_are_told_of_their_clients,
    ),
    (
        "hosts keep their own ports",
        Start::Cluster(1, 1),
        network::hosts_keep_their_own_ports,
    ),
    (
        "specs of a service are kept and gone back to",
        Start::Cluster(3, 0),
        rollouts::specs_are_kept,
    ),
    (
        "a deploy does what its preview showed",
        Start::Cluster(1, 2),
        preview::a_deploy_does_what_its_preview_showed,
    ),
    (
        "rollouts are steered",
        Start::Cluster(1, 1),
        rollouts::rollouts_are_steered,
    ),
    (
        "load chooses the replicas",
        Start::Cluster(3, 0),
        autoscale::load_chooses_the_replicas,
    ),
    (
        "requests judge canaries and wake services",
        Start::Cluster(1, 1),
        traffic::requests_judge_canaries_and_wake_services,
    ),
    (
        "nodes are chosen by what they are, and say why not",
        Start::Cluster(1, 1),
        network::nodes_are_chosen_and_say_why_not,
    ),
    (
        "busy hosts are spared",
        Start::Cluster(1, 2),
        placement::busy_hosts_are_spared,
    ),
    (
        "resources are given out, and taken back for who is of a higher priority",
        Start::Cluster(1, 2),
        placement::resources_are_given_out_and_taken_back,
    ),
    (
        "tasks leave nodes unnoticed",
        Start::Cluster(1, 2),
        drain::tasks_leave_unnoticed,
    ),
    (
        "what fits nowhere else waits for a deadline",
        Start::Cluster(1, 2),
        drain::what_fits_nowhere_else_waits,
    ),
    (
        "files of a volume stay with their service",
        Start::Cluster(1, 2),
        volumes::files_stay_with_their_service,
    ),
    (
        "a stack changes by content, goes back, and returns after its removal",
        Start::Cluster(1, 0),
        stack_history::a_stack_changes_goes_back_and_returns,
    ),
    (
        "a stack follows its repository",
        Start::Cluster(1, 0),
        following::a_stack_follows_its_repository,
    ),
    (
        "some branches come and go while leaders die",
        Start::Cluster(3, 0),
        branches::some_come_and_go,
    ),
    (
        branches::LONG_SCENARIO,
        Start::Cluster(3, 1),
        branches::a_hundred_come_and_go,
    ),
    (
        "only its branch or its time ends a stack",
        Start::Cluster(1, 0),
        branches::only_its_branch_or_its_time_ends_a_stack,
    ),
    (
        "lost files of a volume need an operator",
        Start::Cluster(1, 1),
        volumes::lost_files_need_an_operator,
    ),
    (
        "a volume keeps its size",
        Start::Cluster(1, 1),
        volumes::a_volume_keeps_its_size,
    ),
    (
        volume_disks::SCENARIO,
        Start::Cluster(1, 2),
        volume_disks::a_volume_lives_on_its_own_disks,
    ),
    (
        "packets of networks are lost, and nothing else",
        Start::Cluster(3, 0),
        network::packets_of_networks_are_lost,
    ),
    (
        "new connections avoid a silent host",
        Start::Cluster(1, 2),
        silence::new_connections_avoid_a_silent_host,
    ),
    (
        "tasks outlive silent daemons, unless their leases end",
        Start::Cluster(1, 2),
        silent_daemons::tasks_outlive_silent_daemons,
    ),
    (
        "an update waits for each node",
        Start::Cluster(1, 1),
        silent_daemons::an_update_waits_for_each_node,
    ),
    (
        "a locked manager serves its names and routes",
        Start::Cluster(1, 0),
        silent_daemons::a_locked_manager_serves,
    ),
    (
        "a host that shuts down sends a last round",
        Start::Cluster(1, 1),
        silent_daemons::a_host_that_shuts_down_sends_a_last_round,
    ),
    (
        "a leader reports its broken disk with ext4",
        Start::Hosts(3),
        half_broken::a_leader_reports_its_broken_disk,
    ),
    (
        "a worker reports a deleted folder, and does not leave with a volume",
        Start::Cluster(1, 1),
        half_broken::a_worker_minds_its_volume,
    ),
    (
        "a daemon without the mounts of the last one does not start",
        Start::Cluster(1, 0),
        silent_daemons::a_daemon_without_the_mounts_of_the_last_one_does_not_start,
    ),
    (
        "a worker reaches the leader through another manager",
        Start::Cluster(3, 1),
        half_broken::a_worker_reaches_the_leader_through_another_manager,
    ),
    (
        "nobody listens to an encrypted network",
        Start::Cluster(1, 2),
        encrypted::nobody_listens,
    ),
    (
        "no request is lost while tasks come and go",
        Start::Cluster(1, 2),
        rolling::no_request_is_lost,
    ),
    (
        "only tasks that listen get clients",
        Start::Cluster(1, 2),
        rolling::only_listeners_get_clients,
    ),
    (
        "the followed log of a project ends with its containers",
        Start::Cluster(1, 1),
        stack_logs::project_log_ends,
    ),
    (
        "only tasks that listen get datagrams",
        Start::Cluster(1, 1),
        datagrams::only_listeners_get_datagrams,
    ),
    (
        "a daemon that crashes after an update keeps the new tasks in its ports",
        Start::Cluster(1, 2),
        recovery::crash_after_an_update,
    ),
    (
        "readiness comes and goes",
        Start::Cluster(1, 2),
        health::readiness_comes_and_goes,
    ),
    (
        "health is apart from readiness",
        Start::Cluster(1, 2),
        health::health_is_apart,
    ),
    (
        "what is never ready stops nothing",
        Start::Cluster(1, 2),
        health::never_ready_stops_nothing,
    ),
    (
        "hooks run around a task",
        Start::Cluster(1, 1),
        hooks::hooks_run_around_a_task,
    ),
    (
        "no update of a service starts it empty",
        Start::Cluster(1, 0),
        volumes::no_update_starts_empty,
    ),
    (
        "an update to a missing subpath stops nothing",
        Start::Cluster(1, 0),
        late_mounts::a_missing_subpath_stops_nothing,
    ),
    (
        "a service with a host path waits for its node and for its mount",
        Start::Cluster(1, 1),
        path_homes::a_service_waits_for_its_node_and_for_its_mount,
    ),
    (
        "a task with several containers outlives its daemon",
        Start::Cluster(1, 1),
        pod::outlives_its_daemon,
    ),
    (
        "a service has the options of run",
        Start::Cluster(1, 1),
        options::a_service_has_the_options_of_run,
    ),
    (
        "services start, change and go in order",
        Start::Cluster(1, 1),
        order::services_start_change_and_go_in_order,
    ),
    (
        "a setup runs once before its database is healthy",
        Start::Cluster(1, 1),
        run_once::a_setup_runs_once_before_its_database_is_healthy,
    ),
    (
        "drivers give and renew the values of secrets",
        Start::Hosts(1),
        secret_drivers::values_are_given_and_renewed,
    ),
    (
        "the floating address survives its daemon and its host",
        Start::Cluster(1, 2),
        floating::the_address_survives_its_daemon_and_its_host,
    ),
    (
        "every host serves every route",
        Start::Cluster(1, 2),
        routes::every_host_serves_every_route,
    ),
    (
        "no request of a route is lost",
        Start::Cluster(1, 2),
        routes::no_request_is_lost,
    ),
    (
        "jobs run to their end",
        Start::Cluster(1, 1),
        jobs::jobs_run_to_their_end,
    ),
    (
        "a schedule outlives its leader",
        Start::Cluster(3, 0),
        jobs::a_schedule_outlives_its_leader,
    ),
    (
        "one container is run",
        Start::Cluster(1, 1),
        jobs::one_container_is_run,
    ),
    (
        "the machine is busy",
        Start::Cluster(3, 2),
        strain::the_machine_is_busy,
    ),
    (
        "no stream ends because its reader stalls",
        Start::Cluster(1, 1),
        stalls::no_stream_ends_because_its_reader_stalls,
    ),
    (
        "a silent file server holds up only its tasks",
        Start::Cluster(1, 0),
        stalls::a_silent_file_server_holds_up_only_its_tasks,
    ),
    (
        "containers keep their own names and fixed addresses",
        Start::Cluster(1, 1),
        own_addresses::containers_keep_their_names_and_addresses,
    ),
    (
        "every manager's disk is slow",
        Start::Cluster(3, 1),
        strain::every_disk_is_slow,
    ),
    (
        "managers hear each other badly",
        Start::Cluster(3, 1),
        strain::managers_hear_each_other_badly,
    ),
    (
        "a backup is the cluster again",
        Start::Cluster(1, 1),
        recovery::backup_and_restore,
    ),
    (
        "copies of hosts are refused",
        Start::Hosts(4),
        identities::copies_of_hosts_are_refused,
    ),
    (
        "a public address is on no interface",
        Start::Hosts(2),
        identities::a_public_address_is_on_no_interface,
    ),
    (
        "one manager of three goes on alone when told to",
        Start::Cluster(3, 1),
        recovery::forced_new_cluster,
    ),
    (
        "without a manager a host restarts what failed",
        Start::Cluster(1, 1),
        recovery::restarted_without_a_manager,
    ),
    (
        "a restarted daemon keeps the clients of its tasks beside other containers",
        Start::Cluster(1, 1),
        recovery::restarted_with_both_kinds_of_containers,
    ),
    (
        "a policy gives user namespaces that outlive the daemon",
        Start::Cluster(1, 0),
        own_users::a_policy_covers_every_process,
    ),
];

/// Scenarios that need PostgreSQL and SQLite on this machine.
const ON_DATABASES: &[(&str, Start, Scenario)] = &[
    (
        "the quickstart works as written",
        Start::Hosts(3),
        guides::quickstart_works_as_written,
    ),
    (pairs::SCENARIO, Start::Hosts(3), pairs::lose_nothing),
    (chart::SCENARIO, Start::Cluster(1, 2), chart::keeps_its_rows),
    (
        chart::LOGIN_SCENARIO,
        Start::Cluster(1, 0),
        chart::changes_its_logins,
    ),
    (
        own_users::SCENARIO,
        Start::Cluster(1, 1),
        own_users::real_servers_keep_their_owners,
    ),
    (
        deploy_steps::SCENARIO,
        Start::Cluster(3, 0),
        deploy_steps::end_without_the_client,
    ),
    (
        "databases move under load, and stay if a move fails",
        Start::Cluster(1, 2),
        volume_moves::databases_move_under_load,
    ),
    (
        volume_backups::FOLDER_SCENARIO,
        Start::Cluster(1, 1),
        volume_backups::a_database_comes_back,
    ),
    (
        volume_backups::S3_SCENARIO,
        Start::Hosts(3),
        volume_backups::volumes_come_back_on_new_hosts,
    ),
    (
        "standbys replace the lost home of a database",
        Start::Hosts(3),
        volume_standbys::standbys_replace_a_lost_home,
    ),
    (
        "daemons die while they copy a database",
        Start::Cluster(1, 2),
        volume_crashes::daemons_die_at_some_places,
    ),
    (
        "daemons die at each step of the work on a database",
        Start::Cluster(1, 2),
        volume_crashes::daemons_die_at_all_places,
    ),
    (
        "no snapshot of a database is unsound",
        Start::Cluster(1, 2),
        volume_crashes::no_snapshot_is_unsound,
    ),
];

/// Scenarios that take more than a minute. Only `.ci/all` runs them.
const BEFORE_A_RELEASE: &[&str] = &[
    // It builds 100 images, and waits for 20 elections.
    branches::LONG_SCENARIO,
    // It makes 20,000 restarts, 2,000 deploys and 5,000 calls of `exec`.
    ageing::SCENARIO,
    // It logs in with each role, and restarts the daemon twice. Another scenario sends most forms once.
    "forms of the console keep their text and act once",
    // It starts 100 containers, and reads their logs 22 times.
    "the logs of 100 services are whole",
    // A table covers its decisions.
    "copies of hosts are refused",
    // Each takes about a minute. Another order, and the way back without a lock, run with every change.
    releases::MANAGERS_FIRST,
    releases::LEADER_FIRST,
    releases::LOCKED_WAY_BACK,
    // It waits for the minute after which a leader converts the state.
    releases::AWAY,
    // Each copies the program several times, and two wait for a daemon that does not come.
    upgrading::TWO_HOSTS,
    upgrading::LATE_FAILURE,
    upgrading::FOUR_HOSTS,
    // It waits for several steps of the charts.
    "a browser sees why a task is slow",
    // It waits for eight elections.
    "one certificate is issued wherever the leader of three managers dies",
    "a daemon dies anywhere while a cluster forms",
    // It keeps two CPUs busy for half a minute.
    "no stream ends because its reader stalls",
    // It waits for a lease. Fixed schedules of the robustness test cover the same faults.
    "tasks outlive silent daemons, unless their leases end",
    // Its images take minutes to build.
    "entries of the guestbook outlive updates and hosts",
    // It starts PostgreSQL three times, and waits for five rollouts.
    "the notes of the example project outlive changes",
    "daemons die at each step of the work on a database",
    "no snapshot of a database is unsound",
    // Each of its 50 pairs waits for slow starts.
    pairs::SCENARIO,
    // It waits for four moves, four restores and four rollouts.
    own_users::SCENARIO,
    // It waits for rounds, two moves and a restore.
    volume_disks::SCENARIO,
];

fn trial(name: String, start: Start, scenario: impl FnOnce(&Bed) -> Outcome + Send + 'static) -> Trial {
    Trial::test(name.clone(), move || {
        begins(&name);
        let began = Instant::now();
        let (hosts, cluster) = match start {
            Start::Hosts(count) | Start::Earlier(_, count) => (count, None),
            Start::Cluster(managers, workers) => (managers + workers, Some((managers, workers))),
            Start::Many => (3 + many::workers(), Some((3, many::workers()))),
        };
        let bed = match start {
            Start::Earlier(release, _) => Bed::hosts_of(&release.program()?, hosts)?,
            _ => Bed::hosts(hosts)?,
        };
        let formed = cluster.map_or(Ok(()), |(managers, workers)| bed.form(managers, workers));
        let outcome = formed.and_then(|()| scenario(&bed));
        if outcome.is_err() {
            eprintln!("{}", bed.logs());
        }
        println!("    {:.1} s: {name}", began.elapsed().as_secs_f64());
        let ended = bed.end();
        outcome.and(ended)
    })
}

fn main() -> ExitCode {
    let mut args = Arguments::from_args();
    args.test_threads = args.test_threads.or(Some(TOGETHER));
    let can_run = needs::has_root_and(&[]);
    let trials = ALL.iter().chain(ON_DATABASES).map(|(name, start, scenario)| {
        let trial = trial((*name).to_owned(), *start, *scenario);
        let lacks_program = [
            (traefik::SCENARIO, "traefik"),
            (chart::SCENARIO, "helm"),
            (chart::LOGIN_SCENARIO, "helm"),
            (route_tools::GRPC_SCENARIO, "grpcurl"),
            (volume_backups::FOLDER_SCENARIO, "restic"),
            (volume_backups::S3_SCENARIO, "restic"),
        ]
        .iter()
        .any(|(needy, program)| needy == name && traefik::program(program).is_none());
        let lacks_provider = *name == single_sign_on::SCENARIO && !single_sign_on::packages().exists();
        let lacks_postfix = *name == notifications::SCENARIO && !notifications::packages().exists();
        let lacks_s3 = *name == volume_backups::S3_SCENARIO && volume_backups::rclone().is_none();
        let lacks_database =
            ON_DATABASES.iter().any(|(needy, ..)| needy == name) && !volume_databases::are_installed();
        let lacks_something = lacks_program || lacks_provider || lacks_postfix || lacks_s3 || lacks_database;
        let lacks_nginx = *name == own_users::SCENARIO && !own_users::has_nginx();
        let lacks_something = lacks_something || lacks_nginx || earlier::lacks_program(name);
        trial.with_ignored_flag(!can_run || lacks_something || BEFORE_A_RELEASE.contains(name))
    });
    let guides = guides::Guide::all().into_iter().map(|guide| {
        let (name, is_ignored) = (
            format!("the guide {} works as written", guide.page),
            !can_run || !guide.can_run(),
        );
        trial(name, Start::Cluster(1, 2), move |bed| guide.works_as_written(bed))
            .with_ignored_flag(is_ignored)
    });
    libtest_mimic::run(&args, trials.chain(guides).collect()).exit_code()
}
