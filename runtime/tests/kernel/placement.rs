//! Tests of containers below a cgroup that the user has chosen.

use std::fs;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;
use runtime::Resources;

use crate::{Host, Test, contains, equal};

pub(crate) const TESTS: &[(&str, Test)] = &[(
    "a container is below its cgroup parent, which outlives it",
    below_parent,
)];

fn below_parent(host: Host) -> Result<(), Failed> {
    let parent = format!("rswarm-test/{}/shop", host.name());
    let outcome = stays_below(&host, &parent);
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(root)?.flatten().map(|entry| entry.path());
    for hierarchy in hierarchies.chain([root.to_owned()]) {
        let _ = fs::remove_dir(hierarchy.join(&parent));
    }
    outcome
}

fn stays_below(host: &Host, parent: &str) -> Result<(), Failed> {
    let (runtime, is_v2) = (&host.runtime, host.runtime.facts().cgroup_v2);
    let folder = |controller: &str| -> PathBuf {
        ["/sys/fs/cgroup", if is_v2 { "" } else { controller }, parent]
            .iter()
            .collect()
    };
    let config = |id: &str, parent: &str| runtime::ContainerConfig {
        cgroup_parent: parent.into(),
        ..host.container(id, &["sleep", "600"])
    };
    host.tokio.block_on(async {
        let refused = runtime
            .create(config("a", &format!("{parent}/../out")))
            .err()
            .ok_or("created")?;
        contains(&refused.to_string(), "cgroup parent")?;
        runtime.create(config("a", parent))?;
        if !is_v2 {
            fs::write(folder("cpuset").join("cpuset.cpus"), "0")?;
        }
        runtime.create(config("b", &format!("/{parent}/")))?;
        for id in ["a", "b"] {
            let pid = runtime.start(id).await.map_err(|e| e.to_string())?.pid;
            contains(
                &fs::read_to_string(format!("/proc/{pid}/cgroup"))?,
                &format!("/{parent}/{id}\n"),
            )?;
            if !is_v2 {
                contains(
                    &fs::read_to_string(format!("/proc/{pid}/status"))?,
                    "Cpus_allowed_list:\t0\n",
                )?;
            }
        }
        let limits = Resources {
            pids: 17,
            ..Resources::default()
        };
        runtime.update("a", &limits)?;
        equal(
            fs::read_to_string(folder("pids").join("a/pids.max"))?.trim(),
            "17",
        )?;
        runtime.freeze("a", true)?;
        equal((runtime.is_frozen("a"), runtime.is_frozen("b")), (true, false))?;
        runtime.remove("a").await?;
        let exists = |name: &str| ["pids", "cpuset", "freezer"].map(|c| folder(c).join(name).exists());
        equal((exists("a"), exists("b")[0]), ([false; 3], true))?;
        runtime.remove("b").await?;
        equal((exists("b"), exists("")), ([false; 3], [true; 3]))
    })
}
