//! Converts dependencies between services.

use model::spec as m;

use crate::types as w;

messages! {
    d: m::Dependency, w::Dependency { service, condition, optional, restart };
}

enums! {
    m::DependencyCondition, w::DependencyCondition {
        Started: DependencyStarted, Healthy: DependencyHealthy, Completed: DependencyCompleted
    }
}
