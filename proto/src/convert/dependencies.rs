//! Converts dependencies between services.

use model::spec as m;

use crate::types as w;

specs! {
    d: m::Dependency, w::Dependency;
}

enums! {
    m::DependencyCondition, w::DependencyCondition {
        Started: DependencyStarted, Healthy: DependencyHealthy, Completed: DependencyCompleted
    }
}
