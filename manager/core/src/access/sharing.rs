//! Decides whether a change of one stack may affect the routes of other stacks.
//!
//! Only what the change adds counts. So a stack needs no exception because another one has moved in beside it.

use std::cell::LazyCell;

use model::access::{Rights, Role};
use model::object::Object;
use model::policy::PolicySetting as S;

use super::neighbours::Neighbourhood;
use super::policy::allows;
use super::verdict::PolicyVerdict;
use crate::admit::{Refusal, RefusalKind};
use crate::routes::logins;
use crate::routes::sharing::HostShares;
use crate::state::{State, stack_of_service};
use crate::txn::Change;

/// Adds the shared hosts that need an exception to `verdict`, and refuses a new definition of a login that foreign routes use.
pub(super) fn judge(
    before: &State,
    after: &Neighbourhood<'_>,
    rights: &Rights,
    changes: &[&Change],
    verdict: &mut PolicyVerdict,
) -> Result<(), Refusal> {
    let shares = LazyCell::new(|| HostShares::new(before, after.state, after.stack));
    for change in changes {
        let Some(Object::Service(service)) = &change.after else {
            continue;
        };
        let what = format!("service {}", service.spec.name);
        for (name, user) in logins::adopted(before, after.stack, &service.spec) {
            if !rights.has(Role::Deploy, stack_of_service(user)) {
                let message = format!(
                    "E_POLICY: {what}: the name {name} is not available for a login: choose another one, or let an administrator define it"
                );
                return Err(Refusal::new(RefusalKind::Policy, message));
            }
        }
        for route in service.spec.effective_routes().iter() {
            let refused = shares
                .entered(route)
                .filter(|place| !allows(before, after.stack, S::SharedRoute, place));
            let hsts = route
                .rules
                .hsts_value()
                .map_or("", |_| ", whose HSTS applies to the whole host");
            verdict.add(
                &format!("{what}{hsts}"),
                refused.map(|place| (S::SharedRoute, place)),
            );
        }
    }
    Ok(())
}
