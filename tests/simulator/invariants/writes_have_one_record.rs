//! Each request of a user that takes effect has exactly one audit record, which names the changed services. Other entries have none (I58).

use manager_core::audit::records_in;
use model::object::Object;

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let records: Vec<_> = records_in(&seen.entry.txn).collect();
    let is_audited = seen.source == Source::Admit;
    if records.len() != usize::from(is_audited) {
        let (count, source) = (records.len(), seen.source);
        return Err(format!("an entry from {source:?} has {count} audit records"));
    }
    let Some(record) = records.first() else {
        return Ok(());
    };
    if seen.cluster.audited.contains(&record.actor.name) {
        return Err(format!("{} has a second audit record", record.actor.name));
    }
    let changed = (seen.changes.items.iter()).flat_map(|change| change.before.iter().chain(&change.after));
    for service in changed.filter(|object| matches!(object, Object::Service(_))) {
        let names = |o: &model::audit::AuditedObject| {
            o.name == service.name() && o.stack.as_deref() == service.stack()
        };
        if !record.objects.iter().any(names) {
            return Err(format!(
                "the audit record does not name the service {}",
                service.name()
            ));
        }
    }
    Ok(())
}
