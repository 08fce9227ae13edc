//! The filters of `volume ls`.

use proto::control::{ClusterVolume, Filter};
use proto::host::Volume;

use crate::filter::{FilterError, Selection, Test, boolean, has_label, pattern, unknown};

/// The keys of the filters.
pub const KEYS: &str = "dangling, driver, label, name";

/// Whether nothing needs a volume. At its home, a volume has the data of a service, also while no task runs.
pub(crate) fn is_dangling(volume: &Volume) -> bool {
    volume.users.is_empty() && !volume.is_home
}

/// Keeps the volumes that match.
///
/// # Errors
/// [`FilterError`] if a filter is wrong.
pub fn keep(volumes: &mut Vec<Volume>, filters: &[Filter]) -> Result<(), FilterError> {
    let wanted = Selection::read(filters, test)?;
    volumes.retain(|volume| wanted.matches(volume));
    Ok(())
}

fn test(filter: &Filter) -> Result<Test<Volume>, FilterError> {
    let value = filter.value.clone();
    Ok(match filter.key.as_str() {
        "name" => {
            let name = pattern(filter)?;
            Box::new(move |v| name.is_match(&v.name))
        }
        "driver" => Box::new(move |v| v.driver == value),
        "label" => Box::new(move |v| has_label(&v.labels, &value)),
        "dangling" => {
            let wanted = boolean(filter)?;
            Box::new(move |v| is_dangling(v) == wanted)
        }
        _ => return Err(unknown(filter, KEYS)),
    })
}

/// Checks the filters of `volume ls --cluster`.
///
/// # Errors
/// [`FilterError`] if a filter is wrong.
pub fn cluster_selection(filters: &[Filter]) -> Result<Selection<ClusterVolume>, FilterError> {
    Selection::read(filters, cluster_test)
}

fn cluster_test(filter: &Filter) -> Result<Test<ClusterVolume>, FilterError> {
    let value = filter.value.clone();
    Ok(match filter.key.as_str() {
        "name" => {
            let name = pattern(filter)?;
            Box::new(move |v| name.is_match(&v.name))
        }
        "scope" => Box::new(move |v| v.scope == value),
        "home" => Box::new(move |v| v.home == value),
        _ => return Err(unknown(filter, "home, name, scope")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::tests::{filters, labels};

    #[test]
    fn a_volume_of_the_cluster_matches_each_key_and_one_of_its_values() {
        let volume = ClusterVolume {
            name: "shop_data".into(),
            scope: "cluster".into(),
            home: "h2".into(),
            ..ClusterVolume::default()
        };
        for (text, expected) in [
            ("name=data scope=cluster", Some(true)),
            ("home=h1 home=h2", Some(true)),
            ("name=data home=h", Some(false)),
            ("label=a", None),
        ] {
            let wanted = cluster_selection(&filters(text)).ok();
            assert_eq!(wanted.map(|w| w.matches(&volume)), expected, "{text}");
        }
    }

    #[test]
    fn filters_choose_volumes_as_in_docker() {
        let volume = |name: &str, users, is_home| Volume {
            name: name.into(),
            driver: "local".into(),
            labels: labels(&format!("tier={name}")),
            users: vec![String::new(); users],
            is_home,
            ..Volume::default()
        };
        for (text, expected) in [
            ("", Some("data home free")),
            ("name=at", Some("data")),
            ("name=^at", Some("")),
            ("name=x name=data", Some("data")),
            ("name=data driver=nfs", Some("")),
            ("label=tier=data", Some("data")),
            ("label=tier label=x", Some("")),
            ("dangling=true", Some("free")),
            ("dangling=false", Some("data home")),
            ("colour=red", None),
            ("dangling=perhaps", None),
        ] {
            let mut all = vec![
                volume("data", 1, false),
                volume("home", 0, true),
                volume("free", 0, false),
            ];
            let kept = keep(&mut all, &filters(text)).ok();
            let names: Vec<String> = all.into_iter().map(|v| v.name).collect();
            assert_eq!(kept.map(|()| names.join(" ")).as_deref(), expected, "{text}");
        }
    }
}
