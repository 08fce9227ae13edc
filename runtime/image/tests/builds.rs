//! Builds with a real store. The test itself executes the commands of `RUN`.

#[path = "../../../tests/program/common/git_server.rs"]
mod git_server;

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use causes::AnyError;
use git_server::GitServer;
use image::{
    BuildCommand, BuildEvent, BuildHost, BuildRequest, BuildSecret, BuildSource, ContextFile, ImageStore,
};

/// A store and a build context in a temporary folder.
struct Bed {
    dir: tempfile::TempDir,
    store: ImageStore,
    host: Fake,
}

/// Executes commands of three words: `write PATH TEXT`, `delete PATH`, `link PATH TARGET`, `fail CODE`.
#[derive(Default)]
struct Fake {
    runs: Mutex<Vec<String>>,
    /// The environment and the sockets of SSH agents of the last command.
    agents: Mutex<Vec<String>>,
    events: Mutex<Vec<String>>,
}

impl BuildHost for Fake {
    fn event(&self, event: &BuildEvent) {
        self.events.lock().expect("events").push(event.to_string());
    }

    fn network_files(&self, _: image::BuildNetwork, _: &[(String, String)]) -> Vec<(String, String)> {
        vec![("/etc/resolv.conf".into(), "nameserver x\n".into())]
    }

    fn run(&self, command: &BuildCommand, output: &mut dyn FnMut(&str)) -> Result<i32, AnyError> {
        let line = command.argv.last().expect("a command").clone();
        self.runs.lock().expect("runs").push(line.clone());
        let agents = command.mounts.iter().filter_map(|mount| match &mount.source {
            BuildSource::SshAgent { id, mode, .. } => Some(format!("{id} at {} {mode:o}", mount.target)),
            _ => None,
        });
        let variable = command.env.iter().filter(|entry| entry.starts_with("SSH_"));
        *self.agents.lock().expect("agents") = variable.cloned().chain(agents).collect();
        fs::create_dir(&command.changes).expect("a folder");
        // Like the runtime, this creates the mount points in the upper folder.
        for file in &command.files {
            let path = command.changes.join(file.target.trim_start_matches('/'));
            fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
            fs::write(path, "").expect("a file");
        }
        for part in line.split(';') {
            let words: Vec<&str> = part.split_whitespace().collect();
            let path = |i: usize| command.changes.join(words[i].trim_start_matches('/'));
            match words[0] {
                "write" => {
                    fs::create_dir_all(path(1).parent().expect("a folder")).expect("folders");
                    fs::write(path(1), words[2]).expect("a file");
                }
                "delete" => {
                    fs::create_dir_all(path(1).parent().expect("a folder")).expect("folders");
                    let kind = rustix::fs::FileType::CharacterDevice;
                    let none = rustix::fs::Mode::empty();
                    rustix::fs::mknodat(rustix::fs::CWD, path(1), kind, none, 0).expect("a whiteout");
                }
                "link" => {
                    let _ = fs::remove_dir_all(path(1));
                    symlink(words[2], path(1)).expect("a link");
                }
                "fail" => {
                    output("it went wrong\n");
                    return Ok(words[1].parse().expect("a code"));
                }
                other => panic!("{other}"),
            }
        }
        Ok(0)
    }
}

impl Bed {
    fn new() -> Self {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().expect("a folder");
        let store = ImageStore::open(&dir.path().join("store")).expect("a store");
        fs::create_dir(dir.path().join("context")).expect("a folder");
        let bed = Self {
            dir,
            store,
            host: Fake::default(),
        };
        bed.file("app", "#!")
            .file("conf/a.txt", "A")
            .file("conf/b.txt", "B")
            .file("conf/c.md", "C");
        bed
    }

    fn context(&self) -> PathBuf {
        self.dir.path().join("context")
    }

    fn file(&self, name: &str, text: &str) -> &Self {
        let path = self.context().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
        fs::write(&path, text).expect("a file");
        // All files get the same time, as after a checkout that preserves times.
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_700_000_000);
        fs::File::open(&path)
            .and_then(|f| f.set_modified(time))
            .expect("a time");
        self
    }

    fn tar(folder: &Path) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        tar.follow_symlinks(false);
        tar.append_dir_all(".", folder).expect("a tar");
        tar.into_inner().expect("a tar")
    }

    fn try_build(
        &self,
        dockerfile: &str,
        change: impl FnOnce(&mut BuildRequest),
    ) -> Result<Built<'_>, String> {
        let mut request = BuildRequest {
            dockerfile_text: Some(dockerfile.to_owned()),
            ..BuildRequest::default()
        };
        change(&mut request);
        let context = Self::tar(&self.context());
        let id = self
            .store
            .build(&context[..], &request, &self.host)
            .map_err(|e| e.to_string())?;
        Ok(Built { bed: self, id })
    }

    fn build(&self, dockerfile: &str) -> Built<'_> {
        self.try_build(dockerfile, |_| {})
            .unwrap_or_else(|e| panic!("{dockerfile}: {e}"))
    }

    fn runs(&self) -> usize {
        self.host.runs.lock().expect("runs").len()
    }

    /// Creates an image from a folder that `fill` fills.
    fn import(&self, name: &str, fill: impl FnOnce(&Path)) {
        let root = self.dir.path().join("root");
        fs::create_dir(&root).expect("a folder");
        fill(&root);
        self.store
            .import(
                &Self::tar(&root)[..],
                &image::ImportRequest {
                    reference: Some(name.into()),
                    ..image::ImportRequest::default()
                },
            )
            .expect("an image");
        fs::remove_dir_all(root).expect("removed");
    }
}

struct Built<'a> {
    bed: &'a Bed,
    id: String,
}

impl Built<'_> {
    /// Finds a file in the topmost layer that has it, without following links.
    fn find(&self, path: &str) -> Option<(PathBuf, fs::Metadata)> {
        let image = self.bed.store.resolve(&self.id).expect("the image");
        let mut found = image.layers.iter().map(|l| l.join(path.trim_start_matches('/')));
        let path = found.find(|p| fs::symlink_metadata(p).is_ok())?;
        let meta = fs::symlink_metadata(&path).expect("a file");
        (!meta.file_type().is_char_device()).then_some((path, meta))
    }

    fn text(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.find(path)?.0).ok()
    }

    fn layers(&self) -> usize {
        self.bed.store.resolve(&self.id).expect("the image").layers.len()
    }
}

#[test]
fn files_go_where_docker_puts_them() {
    let bed = Bed::new();
    bed.file("x/y/z", "Z").file("[odd]", "O");
    symlink("conf", bed.context().join("current")).expect("a link");
    symlink("conf/a.txt", bed.context().join("NEWEST")).expect("a link");
    for (instruction, there, missing) in [
        ("COPY app /bin", &["/bin"][..], &["/bin/app"][..]),
        ("COPY app /bin/", &["/bin/app"], &[]),
        ("COPY conf /etc", &["/etc/a.txt", "/etc/b.txt"], &["/etc/conf"]),
        (
            "COPY conf/*.txt /etc/",
            &["/etc/a.txt", "/etc/b.txt"],
            &["/etc/c.md"],
        ),
        (
            "COPY c?nf/[ab].txt /etc/",
            &["/etc/a.txt", "/etc/b.txt"],
            &["/etc/c.md"],
        ),
        ("COPY **/z /d/", &["/d/z"], &[]),
        ("COPY [[]odd] /d/", &["/d/[odd]"], &[]),
        ("COPY app conf /d/", &["/d/app", "/d/a.txt"], &["/d/conf"]),
        ("COPY --exclude=*.md conf /d/", &["/d/a.txt"], &["/d/c.md"]),
        (
            "COPY --parents conf/a.txt x/y /d/",
            &["/d/conf/a.txt", "/d/x/y/z"],
            &["/d/conf/b.txt"],
        ),
        ("COPY --parents x/./y/z /d/", &["/d/y/z"], &["/d/x"]),
        ("COPY current /d", &["/d/a.txt"], &[]),
        ("COPY NEWEST /d/", &["/d/NEWEST"], &[]),
        ("WORKDIR /w\nCOPY app .", &["/w/app"], &[]),
        ("COPY <<a.sh /d/\nx\na.sh", &["/d/a.sh"], &[]),
    ] {
        let built = bed.build(&format!("FROM scratch\n{instruction}"));
        for path in there {
            assert!(built.find(path).is_some(), "{instruction}: {path} is missing");
        }
        for path in missing {
            assert!(built.find(path).is_none(), "{instruction}: {path} is there");
        }
    }
    assert_eq!(
        bed.build("FROM scratch\nCOPY NEWEST /v").text("/v").as_deref(),
        Some("A")
    );
    for (instruction, want) in [
        ("COPY none /", "\"none\" does not exist"),
        ("COPY ../../etc/passwd /x", "does not exist in the build context"),
        ("COPY app /a\nCOPY conf /a", "/a is a file in the image"),
        ("COPY --chown=nobody app /", "the user \"nobody\" does not exist"),
    ] {
        let got = bed
            .try_build(&format!("FROM scratch\n{instruction}"), |_| {})
            .err()
            .expect(instruction);
        assert!(got.contains(want), "{instruction}: {got}");
    }
}

#[test]
fn owners_and_modes_are_applied_as_requested() {
    let bed = Bed::new();
    bed.import("base", |root| {
        fs::create_dir(root.join("etc")).expect("a folder");
        fs::write(root.join("etc/passwd"), "root:x:0:0::/:\napp:x:7:8::/:\n").expect("users");
        fs::write(root.join("etc/group"), "www:x:33:\n").expect("groups");
    });
    let built = bed.build(
        "FROM base AS one\nCOPY --chown=app app /a\nCOPY --chown=app:www --chmod=4750 app /b\nCOPY --chown=5 app /c\nCOPY --chmod=u=rwX,go= conf /d\nUSER app\nWORKDIR /home/app\n\
         FROM base\nCOPY --from=one /b /d /home /copied/",
    );
    let meta = |path: &str| {
        let (_, meta) = built.find(path).unwrap_or_else(|| panic!("{path}"));
        (meta.uid(), meta.gid(), meta.permissions().mode() & 0o7777)
    };
    assert_eq!(meta("/copied/b"), (7, 33, 0o4750));
    assert_eq!(meta("/copied/a.txt"), (0, 0, 0o600));
    assert_eq!(meta("/copied/app"), (7, 8, 0o755));
    let one = bed
        .try_build(
            "FROM base\nCOPY --chown=app app /a\nCOPY --chown=5 app /c",
            |_| {},
        )
        .expect("it builds");
    assert_eq!(one.find("/a").map(|(_, m)| (m.uid(), m.gid())), Some((7, 8)));
    assert_eq!(one.find("/c").map(|(_, m)| (m.uid(), m.gid())), Some((5, 5)));
}

#[test]
fn a_new_target_folder_does_not_get_the_mode_of_the_source() {
    let bed = Bed::new();
    fs::set_permissions(bed.context().join("conf"), fs::Permissions::from_mode(0o700)).expect("a mode");
    let built = bed
        .build("FROM scratch\nCOPY conf /a\nCOPY --chown=5 conf/ /b/\nCOPY --chmod=750 conf /c\nCOPY . /d");
    for (path, want) in [
        ("/a", (0, 0o755)),
        ("/b", (5, 0o755)),
        ("/c", (0, 0o750)),
        ("/d/conf", (0, 0o700)),
    ] {
        let (_, meta) = built.find(path).expect(path);
        assert_eq!((meta.uid(), meta.mode() & 0o7777), want, "{path}");
    }
}

#[test]
fn links_of_the_image_are_followed_inside_it() {
    let bed = Bed::new();
    let outside = bed.dir.path().join("outside");
    fs::create_dir(&outside).expect("a folder");
    bed.import("distro", |root| {
        fs::create_dir_all(root.join("usr/bin")).expect("folders");
        fs::write(root.join("usr/bin/sh"), "sh").expect("a file");
        symlink("usr/bin", root.join("bin")).expect("a link");
        symlink(&outside, root.join("escape")).expect("a link");
    });
    bed.file("tree/bin/start", "S");
    for instruction in [
        "COPY tree/bin/start /bin/",
        "COPY tree /",
        "COPY tree/bin /bin",
        "ADD tree /",
    ] {
        let built = bed.build(&format!("FROM distro\n{instruction}"));
        assert_eq!(
            built.text("/usr/bin/start").as_deref(),
            Some("S"),
            "{instruction}"
        );
        assert!(
            built.find("/bin").is_some_and(|(_, m)| m.is_symlink()),
            "{instruction}"
        );
    }
    bed.file("t/escape/y", "Y").file("t/escape/z", "Z");
    for text in [
        "COPY app /escape/x",
        "COPY t /",
        "COPY --exclude=escape --exclude=!escape/y t /",
        "COPY <<a /escape/\nx\na",
        "WORKDIR /escape/w",
        "ADD --chown=7 t/escape /escape",
    ] {
        bed.build(&format!("FROM distro\n{text}"));
    }
    let name = outside.join("named");
    bed.build(&format!(
        "FROM distro\nCOPY <<\"{0}\" /d/\nx\n{0}",
        name.display()
    ));
    assert_eq!(fs::read_dir(&outside).expect("outside").count(), 0);
    // A command replaces the folder of a mount with a link.
    fs::write(outside.join("resolv.conf"), "").expect("an empty file of the host");
    let built = bed.build(&format!("FROM distro\nRUN link /etc {}", outside.display()));
    assert!(built.find("/etc").is_some_and(|(_, m)| m.is_symlink()));
    assert!(outside.join("resolv.conf").exists());
}

#[test]
fn archives_are_unpacked_by_add_only() {
    let bed = Bed::new();
    let inner = bed.dir.path().join("inner");
    fs::create_dir_all(inner.join("etc")).expect("folders");
    fs::write(inner.join("etc/x"), "X").expect("a file");
    std::os::unix::fs::chown(inner.join("etc/x"), Some(9), Some(9)).expect("an owner");
    let tar = Bed::tar(&inner);
    fs::write(bed.context().join("plain"), &tar).expect("a tar");
    fs::write(
        bed.context().join("packed.tgz"),
        zstd::encode_all(&tar[..], 1).expect("zstd"),
    )
    .expect("a tar");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&tar).expect("gzip");
    fs::write(bed.context().join("gz"), gzip.finish().expect("gzip")).expect("a tar");
    bed.file("broken.tar", "no archive");
    for name in ["plain", "packed.tgz", "gz"] {
        let built = bed.build(&format!("FROM scratch\nADD {name} /srv/\nCOPY {name} /copy/"));
        assert_eq!(built.text("/srv/etc/x").as_deref(), Some("X"), "{name}");
        assert_eq!(built.find("/srv/etc/x").map(|(_, m)| m.uid()), Some(9), "{name}");
        assert!(built.find(&format!("/copy/{name}")).is_some(), "{name}");
    }
    let built = bed.build("FROM scratch\nADD broken.tar /srv/\nADD --unpack=false plain /srv/");
    assert!(built.find("/srv/broken.tar").is_some() && built.find("/srv/plain").is_some());
}

#[test]
fn a_step_runs_again_only_if_its_inputs_changed() {
    let bed = Bed::new();
    let text = "FROM scratch\nCOPY conf /conf\nRUN write /made one\nCOPY app /app\nRUN write /last two";
    let first = bed.build(text).id;
    assert_eq!(bed.runs(), 2);
    assert_eq!(bed.build(text).id, first, "again");
    let now = std::time::SystemTime::now();
    fs::File::open(bed.context().join("conf/a.txt"))
        .and_then(|f| f.set_modified(now))
        .expect("a time");
    assert_eq!(bed.build(text).id, first, "a file with another time");
    assert_eq!(bed.runs(), 2);
    bed.file("app", "#!2");
    assert_ne!(bed.build(text).id, first);
    assert_eq!(bed.runs(), 3, "only what comes after the change");
    bed.file("conf/b.txt", "changed");
    bed.build(text);
    assert_eq!(bed.runs(), 5, "one file among several");
    bed.try_build(text, |r| r.no_cache = true).expect("it builds");
    assert_eq!(bed.runs(), 7);
    let secret = |text: &'static str| {
        move |r: &mut BuildRequest| {
            r.secrets.insert("k".into(), BuildSecret(text.into()));
        }
    };
    let text = "FROM scratch\nRUN --mount=type=secret,id=k write /x y";
    let one = bed.try_build(text, secret("hidden")).expect("it builds");
    assert!(
        one.find("/run").is_none() && one.find("/etc").is_none(),
        "places of mounts stay out"
    );
    bed.try_build(text, secret("other")).expect("it builds");
    assert_eq!(bed.runs(), 8, "another secret changes nothing");
}

#[test]
fn commands_reach_the_ssh_agents_that_the_user_offers() {
    let bed = Bed::new();
    let offer = |r: &mut BuildRequest| r.ssh_agents = ["default".to_owned(), "work".to_owned()].into();
    let agents = || bed.host.agents.lock().expect("agents").clone();
    let text =
        "FROM scratch\nRUN --mount=type=ssh --mount=type=ssh,id=work,target=/work,mode=0666 write /x y";
    bed.try_build(text, offer).expect("it builds");
    let wanted = [
        "SSH_AUTH_SOCK=/run/buildkit/ssh_agent.0",
        "default at /run/buildkit/ssh_agent.0 600",
        "work at /work 666",
    ];
    assert_eq!(agents(), wanted);
    bed.build("FROM scratch\nRUN --mount=type=ssh write /y y");
    assert_eq!(agents(), [""; 0], "a step without an agent runs all the same");
    let text = "FROM scratch\nENV SSH_AUTH_SOCK=/own\nRUN --mount=type=ssh,required write /z y";
    let error = bed.try_build(text, |_| {}).err().expect("no agent");
    assert!(error.contains("pass it with --ssh default"), "{error}");
    bed.try_build(text, offer).expect("it builds");
    assert_eq!(agents()[0], "SSH_AUTH_SOCK=/own");
}

#[test]
fn files_of_a_repository_are_added() {
    let bed = Bed::new();
    let server = GitServer::start(bed.dir.path()).expect("this test needs git");
    let (address, first) = (format!("{}/shop", server.address), server.first.as_str());
    let built = bed.build(&format!(
        "FROM scratch\nADD {address} /all\nADD {address}#v1:web /old/"
    ));
    assert!(built.find("/all/web/page").is_some() && built.find("/old/page").is_some());
    assert!(built.find("/all/lib/code").is_some(), "a submodule");
    for history in ["/all/.git", "/all/lib/.git"] {
        assert!(built.find(history).is_none(), "{history}");
    }
    let by_commit = format!("FROM scratch\nADD --checksum={first} {address}#{first} /");
    assert!(bed.build(&by_commit).find("/web/page").is_some());
    for (add, reason) in [
        (format!("{address}#none /"), "no branch, tag or commit none"),
        (format!("{address}#:none /"), "it has no folder none"),
        (
            format!("--checksum={first} {address} /"),
            "the commit of the repository is",
        ),
        (
            format!("{}/other /", server.address),
            "cannot fetch the repository",
        ),
    ] {
        let error = bed.try_build(&format!("FROM scratch\nADD {add}"), |_| {}).err();
        assert!(
            error.as_ref().is_some_and(|e| e.contains(reason)),
            "{add}: {error:?}"
        );
    }
}

#[test]
fn the_same_files_and_time_give_the_same_image_on_every_host() {
    let (one, two) = (Bed::new(), Bed::new());
    let text = "FROM scratch\nWORKDIR /srv\nCOPY conf/*.txt ./conf/\nCOPY <<a /b/c/\nx\na\nCMD [\"x\"]";
    for bed in [&one, &two] {
        // The folder itself keeps the time of its last change.
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_700_000_000);
        fs::File::open(bed.context().join("conf"))
            .and_then(|f| f.set_modified(time))
            .expect("a time");
    }
    let build = |bed: &Bed| {
        let dated = |r: &mut BuildRequest| {
            drop(
                r.build_args
                    .insert("SOURCE_DATE_EPOCH".into(), "1700000000".into()),
            )
        };
        bed.try_build(text, dated).expect("it builds").id
    };
    assert_eq!(build(&one), build(&two));
    let (_, history) = one.store.history(&build(&one)).expect("a history");
    let times: Vec<u64> = history.iter().map(|e| e.created_ms).collect();
    assert_eq!(times, [1_700_000_000_000; 4]);
}

#[test]
fn an_image_is_as_old_as_its_newest_step() {
    let bed = Bed::new();
    let before = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970");
    // The files are several years old.
    let built = bed.build("FROM scratch\nENV A=1\nWORKDIR /srv\nCOPY app .\nCMD [\"x\"]");
    let (_, history) = bed.store.history(&built.id).expect("a history");
    assert_eq!(history.len(), 4);
    for entry in &history {
        assert!(
            u128::from(entry.created_ms) + 1000 >= before.as_millis(),
            "{entry:?}"
        );
    }
    let (_, folder) = built.find("/srv").expect("the working directory");
    assert!(folder.mtime() >= 1_700_000_000, "{}", folder.mtime());
}

#[test]
fn a_pull_build_checks_the_registry_for_a_newer_base() {
    let bed = Bed::new();
    bed.import("own:1", |root| fs::write(root.join("x"), "x").expect("a file"));
    let newest = |r: &mut BuildRequest| r.pull = true;
    bed.try_build("FROM own:1", newest)
        .expect("only this host has it");
    let id = bed.store.resolve("own:1").expect("an image").id;
    let pulled = format!("own@sha256:{}", "a".repeat(64));
    bed.store
        .add_name(&id, &pulled.parse().expect("a name"))
        .expect("a name by digest");
    bed.try_build("FROM own:1", |_| {}).expect("nobody is asked");
    let problem = bed
        .try_build("FROM own:1", newest)
        .err()
        .expect("it came from a registry");
    assert!(problem.contains("not found on this node"), "{problem}");
}

#[test]
fn a_layer_built_here_is_packed_when_another_host_asks() {
    let (one, two) = (Bed::new(), Bed::new());
    one.build("FROM scratch\nCOPY conf /conf\nCOPY app /app\nRUN write /made one;delete /conf/a.txt");
    let image =
        one.build("FROM scratch\nCOPY conf /conf\nCOPY app /app\nRUN write /made one;delete /conf/a.txt");
    let blobs = || {
        fs::read_dir(one.dir.path().join("store/blobs"))
            .expect("blobs")
            .count()
    };
    assert_eq!(blobs(), 0);
    let mut saved = Vec::new();
    let own = image::Platform::host();
    one.store
        .save(std::slice::from_ref(&image.id), Some(&own), &mut saved)
        .expect("an archive");
    assert!(!saved.is_empty());
    let offer = one.store.offer(&image.id).expect("an offer");
    assert_eq!((offer.layers.len(), blobs()), (3, 3));
    for layer in &offer.layers {
        let (packed, bytes) = one.store.open_blob(&layer.diff_id).expect("a packed layer");
        assert_eq!(bytes, layer.bytes);
        two.store
            .add_fetched_layer(packed, &layer.diff_id)
            .expect("the layer that was named");
    }
}

#[test]
fn the_error_of_a_failed_command_has_its_last_lines() {
    let bed = Bed::new();
    let text = "FROM scratch\nRUN write /a b\nRUN fail 7\nRUN write /c d";
    let got = bed
        .try_build(text, |r| r.tags = vec!["x:1".into()])
        .err()
        .expect("it fails");
    for part in ["Dockerfile:3:1: RUN fail 7", "exit code 7", "it went wrong"] {
        assert!(got.contains(part), "{part}: {got}");
    }
    assert!(bed.store.resolve("x:1").is_err());
    let left = fs::read_dir(bed.dir.path().join("store/tmp"))
        .expect("work in progress")
        .count();
    assert_eq!(left, 0);
    assert!(bed.try_build(text, |_| {}).is_err());
    assert_eq!(
        bed.runs(),
        3,
        "what was done before the failure is not done again"
    );
}

#[test]
fn stages_are_built_side_by_side_and_their_history_is_kept() {
    let bed = Bed::new();
    let built = bed.build(
        "FROM scratch AS a\nRUN write /a 1\nFROM scratch AS b\nRUN write /b 2\nFROM a\nENV X=1\nCOPY --from=b /b /b\nRUN --mount=from=b,target=/m write /c 3\nCMD [\"x\"]",
    );
    assert_eq!(
        ["/a", "/b", "/c"].map(|p| built.text(p).unwrap_or_default()),
        ["1", "2", "3"]
    );
    assert_eq!(built.layers(), 3);
    let events = bed.host.events.lock().expect("events").join("\n");
    for part in [
        "[a 2/2] RUN write /a 1",
        "[stage-2 2/3] COPY --from=b /b /b",
        "exporting to image",
    ] {
        assert!(events.contains(part), "{part}:\n{events}");
    }
}

#[test]
fn dockerignore_applies_also_to_a_client_that_sends_all_files() {
    let bed = Bed::new();
    bed.file(".dockerignore", "*.env\nconf\n!conf/a.txt")
        .file("key.env", "secret")
        .file("Dockerfile", "FROM scratch\nCOPY . /all");
    let built = bed
        .try_build("", |r| r.dockerfile_text = None)
        .expect("it builds");
    assert!(built.find("/all/app").is_some() && built.find("/all/conf/a.txt").is_some());
    assert!(built.find("/all/key.env").is_none() && built.find("/all/conf/b.txt").is_none());
}

#[test]
fn onbuild_instructions_of_the_base_are_executed() {
    let bed = Bed::new();
    bed.try_build(
        "FROM scratch\nONBUILD COPY app /from-base\nONBUILD RUN write /x y",
        |r| r.tags = vec!["on:build".into()],
    )
    .expect("it builds");
    let built = bed.build("FROM on:build");
    assert!(built.find("/from-base").is_some() && built.find("/x").is_some());
}

#[test]
fn a_config_alone_is_an_image() {
    let bed = Bed::new();
    let built = bed.build("FROM scratch\nCMD [\"x\"]");
    assert_eq!(built.layers(), 1);
    let config = bed.store.resolve(&built.id).expect("the image").config;
    assert!(config.env[0].starts_with("PATH=/usr/local/sbin"));
}

#[test]
fn pruning_forgets_steps_and_keeps_images() {
    let bed = Bed::new();
    let text = "FROM scratch AS a\nRUN write /a 1\nFROM scratch\nCOPY --from=a /a /b";
    let built = bed.build(text);
    let layers = || {
        fs::read_dir(bed.dir.path().join("store/layers"))
            .expect("layers")
            .count()
    };
    assert_eq!(layers(), 2);
    assert_eq!(
        bed.store.prune_builds().expect("pruned"),
        1,
        "the layer of the first stage"
    );
    assert_eq!((layers(), built.text("/b").as_deref()), (1, Some("1")));
    bed.build(text);
    assert_eq!(bed.runs(), 2);
}

#[test]
fn copied_folders_keep_their_times() {
    let bed = Bed::new();
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    let folder = fs::File::open(bed.context().join("conf")).expect("a folder");
    folder.set_modified(time).expect("a time");
    let built = bed.build("FROM scratch\nCOPY . /all/");
    let (_, meta) = built.find("/all/conf").expect("there");
    assert_eq!(meta.modified().expect("a time"), time);
}

#[test]
fn a_folder_without_a_time_is_unpacked() {
    let bed = Bed::new();
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_path("conf").expect("a name");
    header.set_mode(0o755);
    header.set_size(0);
    header.as_old_mut().mtime = *b"            ";
    header.set_cksum();
    let mut tar = tar::Builder::new(Vec::new());
    tar.append(&header, std::io::empty()).expect("an entry");
    let request = BuildRequest {
        dockerfile_text: Some("FROM scratch\nCOPY conf /conf/".into()),
        ..BuildRequest::default()
    };
    let context = tar.into_inner().expect("a tar");
    bed.store.build(&context[..], &request, &bed.host).expect("built");
}

#[test]
fn steps_outlive_the_image_they_were_made_for() {
    let bed = Bed::new();
    let text = "FROM scratch\nCOPY app /app\nRUN write /made x";
    let first = bed.build(text).id;
    bed.store.remove(&first, true, &|_| false).expect("removed");
    assert_eq!((bed.build(text).id, bed.runs()), (first, 1));
    let all = image::PruneRequest {
        all: true,
        ..image::PruneRequest::default()
    };
    bed.store
        .prune(&all, &std::collections::BTreeSet::new())
        .expect("pruned");
    bed.build(text);
    assert_eq!(bed.runs(), 1);
    // If the disk is nearly full, they are removed.
    bed.store
        .prune(&all, &std::collections::BTreeSet::new())
        .expect("pruned");
    assert!(bed.store.expire_builds(std::time::Duration::ZERO) > 0);
    bed.build(text);
    assert_eq!(bed.runs(), 2);
}

/// A file of the client: path, type and stamp.
enum Content {
    Text(&'static str),
    Link(&'static str),
    Folder,
}

type ClientFile = (&'static str, Content, u64);

/// Builds an image from the files of a client as the command line does; returns the image and the sent files.
fn build_from<'b>(bed: &'b Bed, files: &[ClientFile]) -> Result<(Built<'b>, Vec<&'static str>), String> {
    let listed = files.iter().map(|(path, content, stamp)| ContextFile {
        path: path.into(),
        is_folder: matches!(content, Content::Folder),
        stamp: *stamp,
    });
    let compared = bed.store.compare_context("a client", listed.collect());
    let (context, wanted) = compared.map_err(|e| e.to_string())?;
    let mut tar = tar::Builder::new(Vec::new());
    let mut sent = Vec::new();
    for ((path, content, _), _) in files.iter().zip(wanted).filter(|(_, wanted)| *wanted) {
        sent.push(*path);
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(0);
        match content {
            Content::Text(text) => {
                header.set_size(text.len() as u64);
                tar.append_data(&mut header, path, text.as_bytes())
            }
            Content::Link(target) => {
                header.set_entry_type(tar::EntryType::Symlink);
                tar.append_link(&mut header, path, target)
            }
            Content::Folder => {
                header.set_entry_type(tar::EntryType::Directory);
                tar.append_data(&mut header, path, std::io::empty())
            }
        }
        .expect("an entry");
    }
    let request = BuildRequest {
        dockerfile_text: Some("FROM scratch\nCOPY . /".into()),
        context,
        ..BuildRequest::default()
    };
    let tar = tar.into_inner().expect("a tar");
    let id = bed.store.build(&tar[..], &request, &bed.host);
    let id = id.map_err(|e| format!("{e}: {:?}", std::error::Error::source(&e)))?;
    Ok((Built { bed, id }, sent))
}

#[test]
fn only_changed_files_of_a_context_are_sent_again() {
    use Content::{Folder, Link, Text};
    let bed = Bed::new();
    let first = [
        ("a", Text("1"), 1),
        ("d", Folder, 2),
        ("d/x", Text("x"), 3),
        ("d/y", Text("y"), 4),
        ("link", Link("a"), 5),
        ("new", Text("n"), 0),
    ];
    let (one, sent) = build_from(&bed, &first).expect("built");
    assert_eq!(sent, ["a", "d", "d/x", "d/y", "link", "new"]);
    let (again, sent) = build_from(&bed, &first).expect("built");
    assert_eq!((sent, &again.id), (vec!["new"], &one.id));

    // One file changed, one was removed, a folder became a file, and a link became a folder.
    let (changed, sent) = build_from(
        &bed,
        &[
            ("a", Text("2"), 10),
            ("d", Folder, 2),
            ("d/y", Text("y"), 4),
            ("link", Folder, 11),
            ("link/z", Text("z"), 12),
            ("new", Text("n"), 13),
        ],
    )
    .expect("built");
    // The folder is sent for its times.
    assert_eq!(sent, ["a", "d", "link", "link/z", "new"]);
    assert_eq!(
        (changed.text("a"), changed.text("link/z")),
        (Some("2".into()), Some("z".into()))
    );
    assert_eq!(
        (changed.text("d/x"), changed.text("d/y")),
        (None, Some("y".into()))
    );
    let (_, sent) = build_from(&bed, &[("a", Text("2"), 10), ("d", Text("file"), 14)]).expect("built");
    assert_eq!(sent, ["d"]);

    // A folder that is no longer listed, except for one file in it.
    let folder = [("k", Folder, 1), ("k/a", Text("a"), 2), ("k/b", Text("b"), 3)];
    build_from(&bed, &folder).expect("built");
    let (kept, sent) = build_from(&bed, &[("k/b", Text("b"), 3)]).expect("built");
    assert_eq!(
        (sent, kept.text("k/a"), kept.text("k/b")),
        (vec![], None, Some("b".into()))
    );
    let (none, _) = build_from(&bed, &[("a", Text("2"), 10)]).expect("built");
    assert!(
        none.find("k").is_none(),
        "the folder was there for that file only"
    );

    // An interrupted upload: the missing files are requested again.
    let file = || ContextFile {
        path: "late".into(),
        is_folder: false,
        stamp: 20,
    };
    let (context, wanted) = bed
        .store
        .compare_context("a client", vec![file()])
        .expect("compared");
    assert_eq!(wanted, [true]);
    let request = BuildRequest {
        dockerfile_text: Some("FROM scratch".into()),
        context,
        ..BuildRequest::default()
    };
    let nothing = tar::Builder::new(Vec::new()).into_inner().expect("a tar");
    bed.store.build(&nothing[..], &request, &bed.host).expect("built");
    let (_, wanted) = bed
        .store
        .compare_context("a client", vec![file()])
        .expect("compared");
    assert_eq!(wanted, [true]);
    build_from(&bed, &[("a", Text("2"), 10)]).expect("built");

    // A concurrent second build has its own files.
    let file = || {
        vec![ContextFile {
            path: "a".into(),
            is_folder: false,
            stamp: 10,
        }]
    };
    let compare = || bed.store.compare_context("a client", file()).expect("compared").1;
    assert_eq!((compare(), compare()), (vec![false], vec![true]));
}

#[test]
fn a_context_cannot_access_files_outside_of_it() {
    use Content::{Link, Text};
    let bed = Bed::new();
    let outside = Path::new("/tmp").join(format!("context-outside-{}", std::process::id()));
    fs::create_dir_all(&outside).expect("a folder");
    fs::write(outside.join("victim"), "whole").expect("a file");
    let target: &'static str = outside.display().to_string().leak();
    build_from(&bed, &[("l", Link(target), 1)]).expect("built");
    let through = build_from(&bed, &[("l", Link(target), 1), ("l/victim", Text("gone"), 2)]);
    assert!(through.is_err(), "a file below a link");
    assert!(build_from(&bed, &[("../victim", Text("gone"), 3)]).is_err());
    assert_eq!(
        fs::read_to_string(outside.join("victim")).expect("there"),
        "whole"
    );
    fs::remove_dir_all(outside).expect("removed");
}

#[test]
fn a_repeated_build_repairs_a_damaged_config() {
    let bed = Bed::new();
    let dockerfile = "FROM scratch\nCOPY app /app";
    let id = bed.build(dockerfile).id;
    let path = bed.dir.path().join("store/images").join(&id[7..]);
    fs::write(&path, "{").expect("written");
    assert_eq!(bed.build(dockerfile).id, id);
    assert_eq!(image::id_of(&fs::read(&path).expect("the config")), id);
}

#[test]
fn a_cache_scope_shares_nothing_and_goes_alone() {
    let bed = Bed::new();
    let runs_after = |scope: u64| {
        let text = "FROM scratch\nRUN --mount=type=cache,target=/c write /a 1";
        bed.try_build(text, |request| request.cache_scope = scope)
            .expect("a build");
        bed.runs()
    };
    let folders = || {
        let entries = fs::read_dir(bed.dir.path().join("store/build-cache"));
        entries.expect("a folder").count()
    };
    assert_eq!([0, 7, 8, 7, 0].map(runs_after), [1, 2, 3, 3, 3]);
    assert_eq!(
        (Vec::from_iter(bed.store.build_scopes()), folders()),
        (vec![7, 8], 3)
    );
    bed.store.prune_build_scopes(|scope| scope == 7).expect("a prune");
    assert_eq!(
        (Vec::from_iter(bed.store.build_scopes()), folders()),
        (vec![8], 2)
    );
    assert_eq!([0, 8, 7].map(runs_after), [3, 3, 4]);
}

#[test]
fn a_build_with_a_cache_scope_reads_only_the_images_that_its_dockerfile_names() {
    let bed = Bed::new();
    for (name, line) in [
        ("other", "COPY app /"),
        ("base", "ONBUILD COPY --from=other /app /"),
    ] {
        bed.try_build(&format!("FROM scratch\n{line}"), |request| {
            request.tags.push(name.into())
        })
        .expect("a build");
    }
    bed.build("FROM base");
    let error = |text: &str| bed.try_build(text, |request| request.cache_scope = 7).err();
    assert_eq!(error("FROM other"), None);
    assert!(error("FROM base").is_some_and(|text| text.contains("adds the image other")));
}
