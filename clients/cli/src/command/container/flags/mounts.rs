//! Options for the files of a container: volumes, folders of the node and file systems in memory.

use deploy::grammar;
use model::spec::{ImageMount, Mount, MountKind, TmpfsMount};

use super::Draft;
use crate::caller::Caller;
use crate::client::Fail;
use crate::command::network::pairs;

// Options for the files of a container.
#[derive(clap::Args, Default)]
pub(super) struct MountFlags {
    /// Mount a volume, or a folder of the node, into the container (repeatable); without a source, a new anonymous volume. OPTIONS are ro,
    /// nocopy or a propagation such as rslave, with commas between them
    #[arg(long, short, value_name = "[VOLUME|PATH:]TARGET[:OPTIONS]")]
    volume: Vec<String>,
    /// Attach a mount to the container, as --mount of `rswarm service create`; type=image mounts the files of an image read-only, or
    /// only its image-subpath=PATH (repeatable)
    #[arg(long, value_name = "type=TYPE,source=SOURCE,target=PATH")]
    mount: Vec<String>,
    /// Mount a file system in memory into the container (repeatable). OPTIONS are size=BYTES [default: no limit], mode=OCTAL
    /// [default: 1777], uid=NUMBER, gid=NUMBER, exec and ro, with commas between them
    #[arg(long, value_name = "PATH[:OPTIONS]")]
    tmpfs: Vec<String>,
    /// Mount the volumes of another container too (repeatable)
    #[arg(long, value_name = "CONTAINER[:ro]")]
    volumes_from: Vec<String>,
    /// Create the volumes of --volume with this driver [default: local]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "DRIVER")]
    volume_driver: String,
    /// Mount the container's root file system as read-only
    #[arg(long)]
    read_only: bool,
    /// Limit the disk space for the container's own files and log: size=BYTES, such as size=2g (repeatable) [default: no limit]
    #[arg(long, value_name = "size=BYTES")]
    storage_opt: Vec<String>,
}

impl MountFlags {
    pub(super) fn apply(&self, draft: &mut Draft, caller: &Caller<'_>) -> Result<(), Fail> {
        let mounts = &mut draft.task.container.mounts;
        for text in &self.mount {
            if let Some(mount) = image_mount(text)? {
                draft.task.container.options.image_mounts.push(mount);
                continue;
            }
            let mut mount = grammar::parse_mount(text)?;
            if let MountKind::Bind { source, .. } = &mut mount.kind
                && source.starts_with('.')
            {
                *source = caller.absolute(source);
            }
            mounts.push(mount);
        }
        // As in Docker, a repeated --volume counts once, and the last --tmpfs for a path counts.
        let mut anonymous = Vec::new();
        for (at, text) in self.volume.iter().enumerate() {
            let mount = volume(text, &self.volume_driver, caller)?;
            if matches!(&mount.kind, MountKind::Volume { name, .. } if name.is_empty()) {
                anonymous.push(mount);
            } else if !self.volume[..at].contains(text) {
                mounts.push(mount);
            }
        }
        let mut in_memory: Vec<Mount> = Vec::new();
        for text in &self.tmpfs {
            let mount = tmpfs(text)?;
            in_memory.retain(|earlier| earlier.target != mount.target);
            in_memory.push(mount);
        }
        mounts.extend(in_memory);
        for mount in anonymous {
            client::spec::add_anonymous_volume(mount, mounts, &draft.task.container.options.image_mounts);
        }
        for text in &self.volumes_from {
            let access = text.split_once(':').map_or("rw", |(_, access)| access);
            if text.starts_with(':') || text.is_empty() || !["ro", "rw", "z", "Z"].contains(&access) {
                return Err(Fail::new(format!("--volumes-from {text}: write CONTAINER[:ro]")));
            }
        }
        draft
            .task
            .container
            .options
            .volumes_from
            .clone_from(&self.volumes_from);
        draft.task.container.read_only = self.read_only;
        for (key, value) in pairs(&self.storage_opt) {
            if key != "size" {
                return Err(Fail::new(format!(
                    "--storage-opt {key}: the only storage option is size=BYTES"
                )));
            }
            let size = value
                .parse()
                .map_err(|e| Fail::new(format!("--storage-opt size: {e}")))?;
            draft.task.resources.limits.disk = size;
        }
        Ok(())
    }
}

/// Parses `type=image,source=IMAGE,target=PATH[,image-subpath=PATH]`. Returns `None` for a mount of another type.
fn image_mount(text: &str) -> Result<Option<ImageMount>, Fail> {
    let fields = grammar::fields(text);
    if !fields
        .iter()
        .any(|(key, value)| key == "type" && value == "image")
    {
        return Ok(None);
    }
    let to_error = |why: &str| Fail::new(format!("--mount {text}: {why}"));
    let mut mount = ImageMount::default();
    for (key, value) in fields {
        match key.as_str() {
            // As in Docker, the mount is read-only with any value.
            "type" | "readonly" | "ro" => {}
            "source" | "src" => mount.image = value,
            "target" | "destination" | "dst" => mount.target = value,
            "image-subpath" => mount.subpath = value,
            other => return Err(to_error(&format!("an image mount has no option {other}"))),
        }
    }
    if mount.image.is_empty() || !mount.target.starts_with('/') {
        return Err(to_error("write type=image,source=IMAGE,target=/PATH"));
    }
    Ok(Some(mount))
}

/// Parses `[NAME-OR-PATH:]TARGET[:OPTIONS]`. As in Docker, a path of the node may be relative, and the path of an anonymous volume may lack
/// its first slash.
pub(crate) fn volume(text: &str, driver: &str, caller: &Caller<'_>) -> Result<Mount, Fail> {
    let parse = |text: &str| client::spec::bind(text, driver).map_err(|e| Fail::new(e.to_string()));
    match text.split_once(':') {
        Some((relative, rest)) if relative.starts_with('.') => {
            // The working folder may have a colon in its path, so it is not part of the parsed text.
            let mut mount = parse(&format!("/{relative}:{rest}"))?;
            if let model::spec::MountKind::Bind { source, .. } = &mut mount.kind {
                *source = caller.absolute(relative);
            }
            Ok(mount)
        }
        None if !text.starts_with(['/', '.']) => parse(&format!("/{text}")),
        Some(_) | None => parse(text),
    }
}

/// Parses `PATH[:OPTIONS]` of a file system in memory.
fn tmpfs(text: &str) -> Result<Mount, Fail> {
    let to_error = |why: &str| Fail::new(format!("--tmpfs {text}: {why}"));
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    if !target.starts_with('/') {
        return Err(to_error("the path begins with /"));
    }
    let (tmpfs, read_only) = TmpfsMount::parse(options).map_err(|why| to_error(&why.0))?;
    Ok(Mount {
        kind: MountKind::Tmpfs(tmpfs),
        target: target.to_owned(),
        read_only,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_source_can_be_in_a_folder_with_a_colon() {
        let caller = Caller {
            variable: &|_| None,
            file: &|_| Ok(String::new()),
            folder: "/run-10:30".into(),
        };
        let mount = volume("./a:/b:ro", "", &caller).unwrap();
        assert!(
            matches!(&mount.kind, model::spec::MountKind::Bind { source, .. } if source == "/run-10:30/a")
        );
        assert!(mount.read_only && mount.target == "/b");
    }
}
