//! The stack of each life: its file, and what its containers must see. Nothing here knows the way of a deploy.

use serde_json::json;

use crate::observation::{FATE, KEPT, NEW, Observation, View};
use crate::registry::ADDRESS;

pub(super) const JOB: &str = "job";
/// The aspect with the oldest mark in the volume of `db`.
pub(super) const DATA: &str = "data store";
pub(super) const RELEASE: &str = "variable RELEASE";
pub(super) const IMAGE: &str = "variable IMAGE";
pub(super) const KEY: &str = "file /run/secrets/key";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shop {
    /// A variable of `web`, `worker` and the job.
    pub(super) release: usize,
    /// The image behind the tag of `web`.
    pub(super) push: usize,
    /// The image of `worker`, which no registry has.
    pub(super) build: usize,
    /// The external secret of `web`.
    pub(super) key: usize,
    pub(super) has_second_replica: bool,
    pub(super) has_extra: bool,
    /// Whether the program of `worker` fails at once.
    pub(super) is_broken: bool,
}

impl Shop {
    pub(super) fn replicas(self, service: &str) -> usize {
        match service {
            "web" => 1 + usize::from(self.has_second_replica),
            "extra" => usize::from(self.has_extra),
            _ => 1,
        }
    }

    pub(super) fn file(self, stack: &str) -> String {
        let service = |name: &str, image: &str| {
            json!({
                "image": format!("{ADDRESS}/{image}:1"),
                "command": ["serve", format!("{stack}-{name}")],
                "deploy": {"replicas": self.replicas(name), "update_config": {"monitor": "1s"}},
            })
        };
        let mut services = json!({
            "web": service("web", &format!("{stack}-web")),
            "worker": service("worker", &format!("{stack}-worker")),
            "db": service("db", "app"),
            "job": service(JOB, "app"),
        });
        services["web"]["secrets"] = json!(["key"]);
        services["db"]["volumes"] = json!(["store:/data/store"]);
        services[JOB]["command"][0] = json!("once");
        services[JOB]["deploy"] = json!({"mode": "replicated-job", "restart_policy": {"condition": "none"}});
        for name in ["web", "worker", JOB] {
            services[name]["environment"] = json!({"RELEASE": self.release.to_string()});
        }
        if self.is_broken {
            services["worker"]["entrypoint"] = json!(["/bin/busybox", "false"]);
        }
        if self.has_extra {
            services["extra"] = service("extra", "app");
        }
        let file = json!({
            "version": "3.9",
            "services": services,
            "volumes": {"store": {}},
            "secrets": {"key": {"external": true, "name": format!("{stack}_key{}", self.key)}},
        });
        format!("{file:#}\n")
    }

    /// A task is replaced exactly if this changes.
    fn view(self, stack: &str, service: &str) -> View {
        let image = match service {
            "web" => format!("{stack}-web:1.{}", self.push),
            "worker" => format!("{stack}-build.{}", self.build),
            _ => "app:1.0".to_owned(),
        };
        let mut view = View::from([(IMAGE.to_owned(), image)]);
        if matches!(service, "web" | "worker" | JOB) {
            view.insert(RELEASE.to_owned(), self.release.to_string());
        }
        if service == "web" {
            view.insert(KEY.to_owned(), self.key.to_string());
        }
        view
    }

    /// The containers after a change from `before`, while the job still runs.
    pub(super) fn expected(self, stack: &str, before: Option<Self>, repeats_job: bool) -> Observation {
        let mut expected = Observation::default();
        for service in ["web", "worker", "db", "extra", JOB] {
            let mut view = self.view(stack, service);
            let same = before.filter(|before| before.view(stack, service) == view);
            let kept = match same {
                Some(_) if service == JOB && !repeats_job => continue,
                Some(before) if service != JOB => before.replicas(service),
                _ => 0,
            };
            if service == "db" {
                let mark = before.map(|_| format!("0.{stack}-db.store"));
                view.insert(DATA.to_owned(), mark.unwrap_or_default());
            }
            for replica in 0..self.replicas(service) {
                let fate = if replica < kept { KEPT } else { NEW };
                view.insert(FATE.to_owned(), fate.to_owned());
                expected.add(service, view.clone());
            }
        }
        expected
    }
}
