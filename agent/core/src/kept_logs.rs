//! Decides which logs of removed containers a node deletes.

use std::collections::BTreeMap;
use std::time::Duration;

use model::ServiceId;

/// Maximum number of kept logs of one service on one node. A reader of the service opens all of them at once.
pub const OF_SERVICE_MAX: usize = 100;

/// The facts about one kept log that decide whether it stays.
#[derive(Debug, Clone)]
pub struct KeptLogUse<'a> {
    /// The service of the task.
    pub service: ServiceId,
    /// The name of the task, such as `shop_web.1`. Its first word names the team: the stack, or a service without a stack.
    pub name: &'a str,
    /// The size of the files.
    pub bytes: u64,
    /// The time since the removal of the container.
    pub age: Duration,
}

/// The bounds for all kept logs of a node.
#[derive(Debug, Clone, Copy)]
pub struct KeptLogBounds {
    /// Maximum age of a log.
    pub age: Duration,
    /// Maximum size of all logs.
    pub bytes: u64,
    /// Maximum number of logs.
    pub count: u64,
}

/// Returns the indexes of the logs to delete. `logs` begins with the newest log. Above a bound, the largest service of the largest team
/// loses its oldest log, so a noisy service pushes out its own logs first.
pub fn surplus(logs: &[KeptLogUse<'_>], bounds: KeptLogBounds) -> Vec<usize> {
    let mut surplus = Vec::new();
    let mut teams: BTreeMap<&str, BTreeMap<ServiceId, Vec<usize>>> = BTreeMap::new();
    for (index, log) in logs.iter().enumerate() {
        let team = log.name.split(['_', '.']).next().unwrap_or(log.name);
        let staying = teams.entry(team).or_default().entry(log.service).or_default();
        if log.age >= bounds.age || log.bytes > bounds.bytes || staying.len() >= OF_SERVICE_MAX {
            surplus.push(index);
        } else {
            staying.push(index);
        }
    }
    for (bound, is_size) in [(bounds.bytes, true), (bounds.count, false)] {
        let weight = |index: &usize| if is_size { logs[*index].bytes } else { 1 };
        // Among equals, the owner of the oldest log gives way.
        let rank = |indexes: &mut dyn Iterator<Item = &usize>| {
            indexes.fold((0_u64, 0_usize), |(sum, oldest), index| {
                (sum + weight(index), oldest.max(*index))
            })
        };
        let mut total: u64 = teams
            .values()
            .flat_map(BTreeMap::values)
            .flatten()
            .map(weight)
            .sum();
        while total > bound
            && let Some(team) = teams
                .values_mut()
                .max_by_key(|team| rank(&mut team.values().flatten()))
            && let Some(service) = team.values_mut().max_by_key(|service| rank(&mut service.iter()))
            && let Some(oldest) = service.pop()
        {
            total -= weight(&oldest);
            surplus.push(oldest);
        }
    }
    surplus
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs have a name, a service and a size. Each one is a second older than the one before it.
    fn deleted(logs: &[(&str, u128, u64)], seconds: u64, bytes: u64, count: u64) -> Vec<usize> {
        let uses = logs
            .iter()
            .zip(0..)
            .map(|(&(name, service, bytes), age)| KeptLogUse {
                service: ServiceId(service),
                name,
                bytes,
                age: Duration::from_secs(age),
            });
        let age = Duration::from_secs(seconds);
        surplus(&Vec::from_iter(uses), KeptLogBounds { age, bytes, count })
    }

    #[test]
    fn the_largest_user_gives_way_first() {
        let crashes = [
            ("a_x.1", 1, 10),
            ("a_x.1", 1, 10),
            ("a_x.1", 1, 10),
            ("a_y.1", 2, 10),
        ];
        assert!(deleted(&crashes, 9, 40, 4).is_empty(), "within the bounds");
        assert_eq!(deleted(&crashes, 3, 40, 4), [3], "too old");
        assert_eq!(deleted(&crashes, 9, 40, 2), [2, 1], "a crash loop");
        assert_eq!(deleted(&crashes, 9, 0, 4).len(), 4, "a full disk");
        let team = [
            ("a_x.1", 1, 10),
            ("a_y.1", 2, 10),
            ("a_z.1", 3, 10),
            ("b.1", 4, 15),
        ];
        assert_eq!(deleted(&team, 9, 25, 4), [2, 1], "a team with many services");
        assert_eq!(
            deleted(&[("a.1", 1, 99), ("a.1", 1, 1)], 9, 50, 4),
            [0],
            "a log that can never fit"
        );
        assert_eq!(
            deleted(&[("a.1", 1, 1); OF_SERVICE_MAX + 1], 999, 999, 999),
            [OF_SERVICE_MAX]
        );
    }
}
