//! The tests of `manager-core` that reach the planner, admission or `State::apply`. The folders mirror the library's.
//!
//! They are slow without an optimized library. Inside the library, they would have it optimized a second time; from here,
//! they link it, and are not optimized themselves. Small tests of private functions stay in the library.
#![cfg(test)]

mod access {
    mod backups_tests;
    mod check_write_tests;
    mod image_proofs_tests;
    mod own_users_tests;
    mod quotas_tests;
    mod registries_tests;
    mod sharing_tests;
    mod tokens_tests;
    mod transients_tests;
    mod violations_tests;
    mod volume_owner_tests;

    mod follow {
        mod tests;
    }

    mod logins {
        mod tests;
    }
}

mod admit {
    mod copied_files_tests;
    mod join_address_tests;
    mod join_tests;
    mod limits_tests;
    mod moved_names_tests;
    mod pin_tests;
    mod placement_tests;
    mod replaced_files_tests;
    mod switch_tests;
    mod tests;

    mod atomic {
        mod tests;
    }

    mod floating {
        mod tests;
    }

    mod planner {
        mod tests;
    }
}

mod allocate {
    mod address_tests;
}

mod assignments {
    mod tests;
}

mod audit {
    mod tests;
}

mod certificates {
    mod tests;
}

mod clocks {
    mod calendar_tests;
}

mod deploys {
    mod tests;
}

mod images {
    mod architectures_tests;
    mod choice_tests;
    mod spares_tests;
}

mod network {
    mod challenge_acks_tests;
    mod route_authority_tests;
    mod route_change_tests;
    mod route_tests;
}

mod nodes {
    mod descriptions_tests;
    mod node_health_tests;

    mod node_health {
        mod silent_daemons_tests;
    }
}

mod notify {
    mod tests;

    mod silences {
        mod tests;
    }
}

mod orchestrate {
    mod attempts_tests;
    mod dependencies_tests;
    mod even_out_tests;
    mod job_tests;
    mod life_tests;
    mod lost_tests;
    mod node_wait_tests;
    mod readiness_tests;
    pub(crate) mod restart_tests;
    mod scale_down_tests;
    mod serving_tests;
    mod slot_rules_tests;
    mod stop_budget_tests;
    pub(crate) mod tests;
    mod update_tests;
}

mod plan {
    mod limit_tests;
}

mod preview {
    mod tests;
}

mod problems {
    mod tests;
}

mod reboots {
    mod tests;
}

mod results {
    mod moment_tests;
    mod tests;
}

mod schedule {
    mod placement_tests;
}

mod stacks {
    mod source_tests;
    mod tests;
}

mod traffic {
    mod autoscale_tests;
    mod idle_tests;
    mod judge_tests;

    mod usage {
        mod tests;
    }
}

mod upgrade {
    pub(crate) mod tests;

    mod conversion {
        mod tests;
    }
}

mod volumes {
    mod path_tests;
    pub(crate) mod tests;

    mod admission {

        mod protection {
            mod tests;
        }
    }

    mod replication {
        mod tests;
    }
}
