//! Rules for the source code that the compiler cannot check: dependencies between crates, pure crates, unsafe code, and
//! the first line of each file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The table of crates in ARCHITECTURE.md: each crate, the crates of this workspace that it may use, and whether it is pure.
fn layers() -> BTreeMap<&'static str, (Vec<&'static str>, bool)> {
    let mut table = BTreeMap::new();
    for line in include_str!("../../ARCHITECTURE.md").lines() {
        let cells: Vec<_> = line.split('|').map(|c| c.trim_matches([' ', '`'])).collect();
        if let ["", _, _, name, pure @ ("yes" | "no"), uses, _, ""] = cells[..] {
            let uses = uses.split(", ").filter(|used| *used != "–").collect();
            table.insert(name, (uses, pure == "yes"));
        }
    }
    table
}

/// Crates that a pure crate must not use, because they provide a clock, sockets or randomness.
const IMPURE: &[&str] = &[
    "tokio", "tonic", "openraft", "sled", "rand", "rustix", "libc", "tracing", "futures",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Path and text of every source file in the workspace. The paths are relative to its root.
fn sources() -> Vec<(String, String)> {
    fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(folder).expect("a folder of the workspace can be read") {
            let path = entry.expect("an entry can be read").path();
            let name = path
                .file_name()
                .and_then(|n| n.to_str())
                .unwrap_or_default()
                .to_owned();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                walk(&path, found);
            } else if name.ends_with(".rs") {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    walk(&root(), &mut found);
    found.sort();
    assert!(found.len() > 50, "only {} source files were found", found.len());
    found
        .into_iter()
        .map(|p| {
            let text = std::fs::read_to_string(&p).expect("a source file is text");
            (
                p.strip_prefix(root())
                    .expect("below the root")
                    .display()
                    .to_string(),
                text,
            )
        })
        .collect()
}

/// The sources below one folder. It must have some, so that a check does not pass because the folder has moved.
fn sources_in(folder: &str) -> Vec<(String, String)> {
    let mut found = sources();
    found.retain(|(path, _)| path.starts_with(folder));
    assert!(!found.is_empty(), "{folder} has no source files");
    found
}

fn is_for_tests(path: &str) -> bool {
    path.starts_with("rswarm/hosts/")
        || path.starts_with("manager/core-tests/")
        || path.ends_with("_tests.rs")
        || path
            .split('/')
            .any(|part| matches!(part, "tests" | "tests.rs" | "benches"))
}

/// A source without its lines of comments, its white space and its module of tests.
fn product_code(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut code: String = lines.flat_map(str::split_whitespace).collect();
    code.truncate(code.find("#[cfg(test)]modtests{").unwrap_or(code.len()));
    code
}

fn fail_with(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

/// The crates of the workspace, as `cargo metadata` describes them.
fn packages() -> Vec<serde_json::Value> {
    let output = std::process::Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

#[test]
fn every_crate_is_named_like_its_folder() {
    let mut problems = Vec::new();
    for package in packages() {
        let name = package["name"].as_str().expect("a name");
        let manifest = package["manifest_path"].as_str().expect("a path");
        // The name may include the parent folder: `manager/core` is `manager-core`.
        let folders = [name.to_owned(), name.replacen('-', "/", 1)];
        if !folders
            .iter()
            .any(|folder| manifest.ends_with(&format!("/{folder}/Cargo.toml")))
        {
            problems.push(format!("{manifest}: move {name} to a folder of that name"));
        }
    }
    fail_with(&problems);
}

#[test]
fn every_crate_uses_only_the_layers_above_it() {
    let packages = packages();
    let table = layers();
    let ours: BTreeSet<&str> = table.keys().copied().collect();
    let mut problems = Vec::new();
    let mut seen = BTreeSet::new();
    for package in &packages {
        let name = package["name"].as_str().expect("a name");
        seen.insert(name);
        let Some((uses, pure)) = table.get(name) else {
            problems.push(format!("{name}: not in the table of crates in ARCHITECTURE.md"));
            continue;
        };
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let (used, dev) = (
                dependency["name"].as_str().expect("a name"),
                dependency["kind"] == "dev",
            );
            if ours.contains(used) && !dev && !uses.contains(&used) {
                problems.push(format!(
                    "{name} uses {used}, which its row in ARCHITECTURE.md does not allow"
                ));
            }
            if *pure && !dev && IMPURE.contains(&used) {
                problems.push(format!("{name} decides, so it must not depend on {used}"));
            }
        }
    }
    problems.extend(
        ours.difference(&seen)
            .map(|n| format!("{n}: in ARCHITECTURE.md, but not in the workspace")),
    );
    fail_with(&problems);
}

/// `.ci/client` compiles these crates for macOS, but it runs only before a release.
#[test]
fn the_commands_use_no_crate_that_needs_linux() {
    let (table, mut open) = (layers(), vec!["cli"]);
    while let Some(name) = open.pop() {
        let (uses, _) = table.get(name).expect("a row");
        for used in [
            "runtime",
            "image",
            "net",
            "overlayfs",
            "volume-copies",
            "ingress-proxy",
            "manager-server",
        ] {
            assert!(
                !uses.contains(&used),
                "{name} is part of the client for laptops, so it must not use {used}"
            );
        }
        open.extend_from_slice(uses);
    }
}

#[test]
fn every_file_begins_with_its_purpose() {
    let problems: Vec<_> = sources()
        .iter()
        .filter(|(_, t)| !t.starts_with("//!"))
        .map(|(p, _)| format!("{p}: no //! line"))
        .collect();
    fail_with(&problems);
}

#[test]
fn unsafe_code_lives_under_sys_only() {
    let mut problems = Vec::new();
    for (path, text) in sources() {
        // The baseline of a benchmark consists of direct system calls.
        let bench = path.contains("/benches/");
        if path.contains("/sys/") || path.ends_with("/sys.rs") || path == "tests/simulator/tidy.rs" || bench {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if ["unsafe {", "unsafe fn", "unsafe impl"]
                .iter()
                .any(|u| code.contains(u))
            {
                problems.push(format!("{path}:{}: unsafe outside a sys folder", number + 1));
            }
        }
    }
    fail_with(&problems);
}

#[test]
fn the_crates_forbid_what_they_must() {
    let mut problems = Vec::new();
    for (path, text) in sources().iter().filter(|(p, _)| p.ends_with("src/lib.rs")) {
        let kernel = ["runtime/", "clients/engine-api/", "lib/btrfs/"]
            .iter()
            .any(|c| path.starts_with(c));
        let (forbids, denies) = (
            text.contains("#![forbid(unsafe_code)]"),
            text.contains("#![deny(unsafe_code)]"),
        );
        if !forbids && (!kernel || !denies) {
            problems.push(format!("{path}: unsafe_code is neither forbidden nor denied"));
        }
        let decides = ["model/", "manager/core/", "agent/core/", "agent/ingress/core/"]
            .iter()
            .any(|c| path.starts_with(c));
        if decides && !text.contains("#![deny(clippy::wildcard_enum_match_arm)]") {
            problems.push(format!("{path}: a pure crate spells out every match"));
        }
    }
    fail_with(&problems);
}

#[test]
fn pages_escape_every_text() {
    // With each of these, a text reaches a page as markup.
    let unescaped = ["PreEscaped", "render_to", "Render for "];
    let mut problems = Vec::new();
    for (path, text) in sources_in("clients/console/") {
        let found = unescaped.iter().filter(|word| text.contains(*word));
        problems.extend(found.map(|word| format!("{path}: {word} writes text without escaping it")));
    }
    fail_with(&problems);
}

#[test]
fn nothing_is_left_for_later_without_an_issue() {
    let mut problems = Vec::new();
    for (path, text) in sources() {
        if path == "tests/simulator/tidy.rs" {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let marks = ["todo!(", "unimplemented!(", "FIXME", "XXX:"];
            let bare = line.contains("TODO") && !line.contains("TODO(#");
            if bare || marks.iter().any(|m| line.contains(m)) {
                problems.push(format!("{path}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    fail_with(&problems);
}

#[test]
fn a_folder_that_cannot_be_read_is_not_taken_for_an_empty_one() {
    let mut problems = Vec::new();
    for (path, text) in sources() {
        if is_for_tests(&path) {
            continue;
        }
        for call in product_code(&text).split("read_dir(").skip(1) {
            let mut depth = 1;
            let is_end = |sign: char| {
                depth += i32::from(sign == '(') - i32::from(sign == ')');
                depth == 0
            };
            if call
                .split_once(is_end)
                .is_some_and(|(_, rest)| rest.starts_with(".into_iter().flatten()"))
            {
                problems.push(format!(
                    "{path}: the error of `read_dir` is dropped: use `files::entries_in`"
                ));
            }
        }
    }
    fail_with(&problems);
}

/// Whether a signature returns a `Result` whose error is only text.
fn fails_with_text(signature: &str) -> bool {
    let signature: String = signature.split_whitespace().collect();
    let returned = signature.split_once("->").unwrap_or_default().1;
    returned.split("Result<").skip(1).any(|arguments| {
        let mut depth = 0;
        let ends_value = |sign: char| {
            depth += i32::from("<(".contains(sign)) - i32::from(">)".contains(sign));
            depth < 0 || (depth == 0 && sign == ',')
        };
        let error = arguments.split_once(ends_value).unwrap_or_default().1;
        ["String>", "&'staticstr>", "Vec<String>>"]
            .iter()
            .any(|text| error.starts_with(text))
    })
}

#[test]
fn errors_that_leave_a_crate_are_types() {
    assert!(fails_with_text("fn a() -> Option<Result<(u8, u8), String>>"));
    assert!(!fails_with_text("fn a() -> io::Result<BTreeMap<u8, String>>"));
    let mut problems = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_for_tests(path)) {
        let (mut rest, mut is_in_trait) = (text.as_str(), false);
        while let Some((line, next)) = rest.split_once('\n') {
            is_in_trait =
                (is_in_trait && line != "}") || (line.starts_with("pub trait ") && !line.ends_with('}'));
            let line = line.trim();
            let is_public = line.starts_with("pub ") || (is_in_trait && !line.starts_with("//"));
            let signature = || rest.split('{').next()?.split(";\n").next();
            if matches!(line, "type Err = String;" | "type Error = String;")
                || (is_public && line.contains("fn ") && signature().is_some_and(fails_with_text))
            {
                problems.push(format!("{path}: give the error a type (STYLE.md): {line}"));
            }
            rest = next;
            // Only the tests in `manager/core-tests` call such a function from outside.
            if line == "#[doc(hidden)]" && path.starts_with("manager/core/") {
                rest = next.split_once('\n').unwrap_or_default().1;
            }
        }
    }
    fail_with(&problems);
}

/// Who may read only the first container of a task: the beginning of a path, and of each allowed expression. Empty: all.
#[rustfmt::skip]
const FIRST_CONTAINER: &[(&str, &str)] = &[
    // All containers share these settings, or only the first can have them.
    ("", "container.hostname container.dns container.options.shm_size resources.reservations.generic"),
    ("manager/core/src/schedule/generic.rs", "resources.reservations"),
    // The end of the first container ends the task, whatever its sidecars check.
    ("manager/core/src/problems/slots.rs", "container.healthcheck"),
    // The agent passes a view of the task for each container.
    ("agent/worker/src/tasks/", ""),
    ("agent/worker/src/events.rs", ""),
    ("agent/core/src/drain.rs", ""),
    ("agent/core/src/hooks.rs", "container.pre_stop"),
    ("agent/core/src/readiness.rs", ""),
    // A deploy passes a view of the service for each container.
    ("clients/client/src/stack/decide/per_container.rs", ""),
    ("clients/client/src/stack/send/image_volumes.rs", ""),
    ("clients/client/src/stack/decide/builds.rs", "container.image"),
    ("clients/client/src/stack/edit/change.rs", "container.image"),
    ("clients/client/src/stack/send/finished_builds.rs", "container.image"),
    ("clients/client/src/stack/send/image_commands.rs", "container.image"),
    ("clients/client/src/stack/send/images.rs", "container.image"),
    ("clients/client/src/stack/send/with_images.rs", "container.image"),
    // Single containers, builds and the services of a Swarm have no companions.
    ("agent/worker/src/containers/", ""),
    ("agent/worker/src/host_api/debug.rs", ""),
    ("clients/cli/src/command/container/", ""),
    ("clients/cli/src/command/build/", ""),
    ("clients/cli/src/command/migrate/", ""),
    ("manager/core/src/admit/service/attachment.rs", ""),
    ("agent/core/src/host_network.rs", "container.labels"),
    ("manager/server/src/rpc/control/filter.rs", "container.labels"),
    // Options, forms, older clients and Docker's clients mean the first container.
    ("clients/cli/src/command/service", ""),
    ("clients/cli/src/command/compose/config.rs", ""),
    ("clients/cli/src/command/compose/containers.rs", ""),
    ("clients/cli/src/command/compose/one_off.rs", ""),
    ("clients/client/src/images/kept.rs", "container.image"),
    ("clients/client/src/images/renewal.rs", ""),
    ("manager/server/src/rpc/control/image_pins.rs", "container.image"),
    ("manager/core/src/admit/service/pin.rs", "container.image"),
    ("clients/client/src/spec/", ""),
    ("clients/client/src/stack/edit/setting.rs", ""),
    ("clients/console/src/deploy_page/setting.rs", ""),
    ("clients/engine-api/", ""),
    ("manager/core/src/access/follow", "container.image"),
    // They only show it.
    ("clients/cli/src/command/compose/list.rs", ""),
    ("clients/cli/src/pretty/", ""),
    ("clients/console/src/view/", ""),
    ("clients/cli/src/command/revisions.rs", "container.image"),
    ("manager/core/src/events.rs", "container.image"),
    ("manager/core/src/notify/deploys.rs", "container.image"),
    // The first container tells which program and stack a service belongs to.
    ("clients/client/src/stack/edit.rs", "container.image"),
    ("manager/core/src/admit/project/planner", "container.image"),
    ("manager/core/src/access/visible.rs", "container.labels"),
    ("manager/core/src/volumes/admission/mounts.rs", "container;"),
    // Companions get the cautious answer.
    ("clients/client/src/stack/look/folder_facts.rs", "container.mounts"),
    ("manager/core/src/state/volumes.rs", "container.pre_start"),
    // It writes a task for each container.
    ("manager/core/src/volumes/replication/assignments.rs", "container.mounts.clone_from container.options.clone_from"),
];

/// The expressions in code without white space that begin with the field `container` or `resources` of a task's spec.
fn uses_of_first_container<'a>(path: &str, code: &'a str) -> Vec<&'a str> {
    let mut found = Vec::new();
    for field in [".container", ".resources"] {
        for (at, _) in code.match_indices(field) {
            let follows = |words: &[&str]| words.iter().any(|word| code[..at].ends_with(word));
            // Outside the manager's core, many requests have fields with these names.
            let is_of_spec = follows(&["task", "spec"])
                || (path.starts_with("manager/core/") && !follows(&["status", "deploy", "companion"]));
            if is_of_spec && !code[at + field.len()..].starts_with(['_', 's', '(']) {
                found.push(&code[at + 1..]);
            }
        }
    }
    found
}

#[test]
fn every_rule_sees_every_container() {
    let sample = "task.containers();task.status.container;old.container.image";
    assert_eq!(
        uses_of_first_container("manager/core/", sample),
        ["container.image"]
    );
    let mut problems = Vec::new();
    for (path, text) in sources() {
        let has_rules = ["agent/", "clients/", "manager/", "rswarm/daemon/"]
            .iter()
            .any(|part| path.starts_with(part));
        if !has_rules || is_for_tests(&path) {
            continue;
        }
        for used in uses_of_first_container(&path, &product_code(&text)) {
            let is_listed = FIRST_CONTAINER.iter().any(|(start, allowed)| {
                path.starts_with(start) && allowed.split(' ').any(|one| used.starts_with(one))
            });
            if !is_listed {
                problems.push(format!("{path}: read all containers of the task (STYLE.md), or add a row to FIRST_CONTAINER: {used:.60}"));
            }
        }
    }
    fail_with(&problems);
}

#[test]
fn the_decision_of_a_deploy_asks_no_daemon_and_no_disk() {
    let forbidden = "asyncfn .await Client< crate::calls tokio:: tonic:: Frontend fs:: files:: env:: ::now() \
        .exists() .is_dir() .is_file() .canonicalize() .metadata()";
    let mut problems = Vec::new();
    for (path, text) in sources_in("clients/client/src/stack/decide/") {
        let code = product_code(&text);
        for word in forbidden.split(' ') {
            if !is_for_tests(&path) && code.contains(word) {
                problems.push(format!("{path}: replace `{word}` with a `ViewQuestion`"));
            }
        }
    }
    fail_with(&problems);
}

#[test]
fn the_product_asks_for_a_rule_of_a_task_and_not_for_its_dialect() {
    let asks = |(path, text): &(String, String)| {
        !is_for_tests(path) && path != "model/src/spec/life.rs" && product_code(text).contains(".life()")
    };
    let found = sources().into_iter().filter(asks);
    fail_with(&Vec::from_iter(
        found.map(|(path, _)| format!("{path}: ask `TaskSpec::rules`")),
    ));
}

#[test]
fn files_are_named_after_an_idea() {
    let vague = [
        "utils.rs",
        "util.rs",
        "common.rs",
        "helpers.rs",
        "misc.rs",
        "part2.rs",
    ];
    let problems: Vec<_> = sources()
        .iter()
        .filter(|(p, _)| vague.iter().any(|v| p.ends_with(&format!("/{v}"))))
        .map(|(p, _)| format!("{p}: name the idea it holds"))
        .collect();
    fail_with(&problems);
}

#[test]
fn every_invariant_is_registered() {
    let table = std::fs::read_to_string(root().join("tests/simulator/invariants/mod.rs"))
        .expect("the table of invariants");
    let mut problems = Vec::new();
    for (path, _) in sources_in("tests/simulator/invariants/")
        .iter()
        .filter(|(p, _)| !p.ends_with("mod.rs"))
    {
        let name = path
            .trim_start_matches("tests/simulator/invariants/")
            .trim_end_matches(".rs");
        if !table.contains(&format!("mod {name};")) || !table.contains(&format!("{name}::")) {
            problems.push(format!(
                "{path}: not in the table of tests/simulator/invariants/mod.rs"
            ));
        }
    }
    fail_with(&problems);
}

/// Cargo does not look for tests beside an `all.rs`, so a file that it does not name would never run.
#[test]
fn every_file_of_tests_is_in_its_program() {
    let (sources, mut problems) = (sources(), Vec::new());
    for (program, modules) in sources.iter().filter(|(p, _)| p.ends_with("/all.rs")) {
        let folder = program.trim_end_matches("all.rs");
        let names = (sources.iter()).filter_map(|(p, _)| p.strip_prefix(folder)?.strip_suffix(".rs"));
        for name in names.filter(|name| !name.contains('/') && !["all", "lib"].contains(name)) {
            if !modules.contains(&format!("mod {name};")) {
                problems.push(format!("{program}: add `mod {name};`"));
            }
        }
    }
    fail_with(&problems);
}

/// Cargo does not look for tests and benches outside the folder of their crate.
#[test]
fn every_test_and_bench_of_the_program_is_a_target() {
    let manifest = std::fs::read_to_string(root().join("rswarm/Cargo.toml")).expect("the manifest");
    let mut problems = Vec::new();
    for folder in ["tests/program/", "tests/benches/"] {
        for (path, _) in sources_in(folder) {
            if !path[folder.len()..].contains('/') && !manifest.contains(&format!("\"../{path}\"")) {
                problems.push(format!("{path}: add it to rswarm/Cargo.toml"));
            }
        }
    }
    fail_with(&problems);
}

#[test]
fn the_top_level_has_at_most_14_folders() {
    let folders: Vec<_> = std::fs::read_dir(root())
        .expect("the workspace can be read")
        .map(|entry| entry.expect("an entry can be read"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name != "target" && !name.starts_with('.'))
        .collect();
    assert!(
        folders.len() <= 14,
        "put the new folder inside the part that it belongs to: {folders:?}"
    );
}

/// Prints files with more than 600 lines. This is only a recommendation, so the test never fails.
#[test]
fn long_files_are_printed() {
    for (path, text) in sources() {
        let lines = text.lines().count();
        if lines > 600 {
            println!("{path}: {lines} lines");
        }
    }
}

/// Debug assertions are off in the other crates, so their checks would not run.
#[test]
fn each_crate_with_unsafe_code_or_debug_assertions_has_them_switched_on() {
    let (profiles, sources) = (include_str!("../../Cargo.toml"), sources());
    let top = root().canonicalize().expect("the workspace exists");
    let mut problems = Vec::new();
    for package in packages() {
        let line = format!(
            "\n{}.debug-assertions = true",
            package["name"].as_str().expect("a name")
        );
        let folder = Path::new(package["manifest_path"].as_str().expect("a path")).with_file_name("src");
        for (path, text) in sources
            .iter()
            .filter(|(path, _)| top.join(path).starts_with(&folder))
        {
            if (text.contains("debug_assert") || text.contains("// SAFETY:")) && !profiles.contains(&line) {
                problems.push(format!("{path}: add this to [profile.dev.package]:{line}"));
            }
        }
    }
    fail_with(&problems);
}
