//! A receiver gets the end of each problem whose beginning it has got, and no message more than twice.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::alarms::key_of;
use crate::cluster::text;
use crate::violation::{Check, Outcome};
use crate::world::World;

/// News may be so late: the figures of a route cover 70 s, and after a burst a receiver gets one message a minute.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(130);

fn notices(message: &Value) -> impl Iterator<Item = ((&str, &str), &Value)> {
    let all = message["notices"].as_array().into_iter().flatten();
    all.map(|notice| ((text(notice, "kind"), text(notice, "subject")), notice))
}

/// The webhook has got a notice with this kind and subject.
pub(crate) fn include(world: &World, key: (&str, &str)) -> Outcome {
    let messages = world.alarms.messages.lock();
    if messages.iter().flat_map(notices).any(|(told, _)| told == key) {
        return Ok(());
    }
    Err(Check::ItTellsTheTruth.broken("receiver-is-not-told", key.0, key.1))
}

/// The webhook has got a card for Teams with all these words.
pub(crate) fn include_card(world: &World, words: &[&str]) -> Outcome {
    let cards = world.alarms.cards.lock();
    if cards
        .iter()
        .any(|card| words.iter().all(|word| card["body"].to_string().contains(*word)))
    {
        return Ok(());
    }
    Err(Check::ItTellsTheTruth.broken("receiver-is-not-told", "teams", words.join(" ")))
}

/// Checks all messages of a run. `listed` are the present problems.
pub(crate) fn are_complete(messages: &[Value], listed: &[Value]) -> Outcome {
    let broken =
        |symptom, what: &Value| Err(Check::ItTellsTheTruth.broken(symptom, "receiver", what.to_string()));
    let mut open = BTreeMap::new();
    for (index, message) in messages.iter().enumerate() {
        let earlier = messages[..index]
            .iter()
            .filter(|other| other["id"] == message["id"]);
        match Vec::from_iter(earlier)[..] {
            [] => {}
            [first] if first == message => continue,
            [_] => return broken("repeated-message-differs", message),
            _ => return broken("message-comes-three-times", message),
        }
        for (key, notice) in notices(message) {
            if notice["event"] == "began" {
                // Only a problem that becomes critical begins again.
                let known: Option<&Value> = open.insert(key, notice);
                if known
                    .is_some_and(|known| known["severity"] == "critical" || notice["severity"] != "critical")
                {
                    return broken("problem-begins-twice", notice);
                }
            } else if notice["event"] == "ended" && open.remove(&key).is_none() {
                return broken("end-without-beginning", notice);
            }
        }
    }
    for (key, notice) in open {
        if !listed.iter().any(|problem| key_of(problem) == key) {
            return broken("end-is-not-told", notice);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_beginning_gets_its_end_and_no_message_comes_three_times() {
        // Each word is the ID of a message and its news: a warning, a critical or a flapping problem, or the end.
        for (words, is_listed, symptom) in [
            ("1w 2e 3w 4e", false, ""),
            ("1w 2c 3e", false, ""),
            ("1w 2e 1w 2e", false, ""),
            ("1w", true, ""),
            ("1f", false, "end-is-not-told"),
            ("1w", false, "end-is-not-told"),
            ("1w 2e 3w", false, "end-is-not-told"),
            ("1w 1w 1w 2e", false, "message-comes-three-times"),
            ("1w 1e", false, "repeated-message-differs"),
            ("1w 2w 3e", false, "problem-begins-twice"),
            ("1c 2c 3e", false, "problem-begins-twice"),
            ("1w 2e 3e", false, "end-without-beginning"),
        ] {
            let message = |word: &str| {
                let (id, news) = word.split_at(1);
                json!({"id": id, "notices": [{
                    "event": if news == "e" { "ended" } else { "began" },
                    "kind": "node_down",
                    "subject": "h1",
                    "severity": if news == "c" { "critical" } else { "warning" },
                    "repeats": if news == "f" { 2 } else { 1 },
                }]})
            };
            let listed = json!({"Kind": "node_down", "Subject": if is_listed { "h1" } else { "h2" }});
            let outcome = are_complete(&Vec::from_iter(words.split(' ').map(message)), &[listed]);
            assert_eq!(
                outcome.err().map_or("", |found| found.symptom),
                symptom,
                "{words}"
            );
        }
    }
}
