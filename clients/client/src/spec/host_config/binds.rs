//! Mounts in the short form `SOURCE:TARGET[:OPTIONS]`, which Docker calls binds.

use model::spec::{Mount, MountKind};

use crate::spec::SpecError;

/// Words of Docker Desktop about the speed of a mount, and labels of SELinux, which rswarm does not use.
const WITHOUT_EFFECT: [&str; 5] = ["consistent", "cached", "delegated", "z", "Z"];
const PROPAGATION: [&str; 6] = ["rprivate", "private", "rshared", "shared", "rslave", "slave"];

/// The options of a mount.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    read_only: bool,
    no_copy: bool,
    propagation: String,
}

/// Reads options such as `ro,rslave`; `None` if the text has an unknown option, or several that contradict each other.
fn options(text: &str) -> Option<Options> {
    let mut options = Options::default();
    let (mut access, mut labels) = (0, 0);
    for word in text.split(',') {
        match word {
            "ro" | "rw" => {
                access += 1;
                options.read_only = word == "ro";
            }
            "nocopy" => options.no_copy = true,
            _ if PROPAGATION.contains(&word) && options.propagation.is_empty() => {
                options.propagation = word.into()
            }
            _ if WITHOUT_EFFECT.contains(&word) => labels += u32::from(word.eq_ignore_ascii_case("z")),
            _ => return None,
        }
    }
    (access < 2 && labels < 2).then_some(options)
}

/// Reads one bind. A source that begins with a slash is a path of the host, which is created if it is missing; any other source is the
/// name of a volume with this driver. A target alone means an anonymous volume.
pub fn read(text: &str, driver: &str) -> Result<Mount, SpecError> {
    let invalid = |why: &str| SpecError::Invalid(format!("invalid volume specification: '{text}': {why}"));
    let parts: Vec<&str> = text.splitn(4, ':').collect();
    let (source, target, mode) = match parts.as_slice() {
        [target] => ("", *target, ""),
        [target, mode] if options(mode).is_some() => ("", *target, *mode),
        [source, target] if !source.is_empty() => (*source, *target, ""),
        [source, target, mode] if !source.is_empty() => (*source, *target, *mode),
        _ => return Err(invalid("write SOURCE:TARGET or SOURCE:TARGET:OPTIONS")),
    };
    let options = match mode {
        "" => Options::default(),
        mode => options(mode).ok_or_else(|| invalid(&format!("invalid mode: {mode}")))?,
    };
    let target =
        clean(target).ok_or_else(|| invalid("the path in the container must be absolute, and not /"))?;
    let is_path = source.starts_with('/');
    if is_path && options.no_copy {
        return Err(invalid(
            "nocopy is for volumes, because a path of the host gets no copy of files",
        ));
    }
    if !is_path && !options.propagation.is_empty() {
        return Err(invalid("the propagation is for paths of the host"));
    }
    if !is_path && source.contains('/') {
        return Err(invalid(
            "the name of a volume has no slash: if you mean a path of the host, write it in full",
        ));
    }
    let kind = if is_path {
        MountKind::Bind {
            source: source.to_owned(),
            propagation: options.propagation,
            non_recursive: false,
            create_source: true,
        }
    } else {
        volume(source, driver, options.no_copy)
    };
    Ok(Mount {
        kind,
        target,
        read_only: options.read_only,
    })
}

/// A volume; without a name an anonymous one.
pub(super) fn volume(name: &str, driver: &str, no_copy: bool) -> MountKind {
    MountKind::Volume {
        name: name.to_owned(),
        no_copy,
        subpath: String::new(),
        driver: driver.to_owned(),
        options: [].into(),
        labels: [].into(),
    }
}

/// An absolute path without slashes at its end; `None` for all other texts, and for the root.
pub(super) fn clean(path: &str) -> Option<String> {
    let path = path.trim_end_matches('/');
    path.starts_with('/').then(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_are_read_as_in_docker() {
        let bind = |propagation: &str| MountKind::Bind {
            source: "/srv".into(),
            propagation: propagation.into(),
            non_recursive: false,
            create_source: true,
        };
        let volume = |name: &str, no_copy| volume(name, "nfs", no_copy);
        for (text, kind, read_only) in [
            ("/srv:/data", bind(""), false),
            ("/srv:/data/:rw", bind(""), false),
            ("/srv:/data:ro", bind(""), true),
            ("/srv:/data:rslave,ro,z", bind("rslave"), true),
            ("/srv:/data:cached,Z", bind(""), false),
            ("shop:/data", volume("shop", false), false),
            ("shop:/data:nocopy,ro", volume("shop", true), true),
            ("/data", volume("", false), false),
            ("/data:ro", volume("", false), true),
        ] {
            let target = "/data".to_owned();
            let wanted = Mount {
                kind,
                target,
                read_only,
            };
            assert_eq!(read(text, "nfs"), Ok(wanted), "{text}");
        }
        for (text, why) in [
            ("", "must be absolute"),
            (":/data", "write SOURCE:TARGET"),
            ("/a:/b:ro:rw", "write SOURCE:TARGET"),
            ("/a:b", "must be absolute"),
            ("/a:/", "must be absolute"),
            ("/a:/b:rx", "invalid mode: rx"),
            ("/a:/b:ro,rw", "invalid mode: ro,rw"),
            ("/a:/b:z,Z", "invalid mode: z,Z"),
            ("/a:/b:shared,slave", "invalid mode"),
            ("/a:/b:nocopy", "nocopy is for volumes"),
            ("a:/b:rshared", "propagation is for paths"),
            ("./a:/b", "write it in full"),
        ] {
            let error = read(text, "").expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
