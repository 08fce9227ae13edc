//! Names of images, which clients send in two parts.

use model::spec::ImageRef;

/// Joins the parameters for a name and its tag. The tag may also be a digest. It replaces the tag in the name.
pub(super) fn join(name: &str, tag: &str) -> String {
    if name.is_empty() || tag.is_empty() {
        return name.to_owned();
    }
    let parts = ImageRef::parse(name);
    if tag.contains(':') && !tag.contains('@') {
        return format!("{}@{tag}", parts.name);
    }
    match parts.digest {
        Some(digest) => format!("{}:{tag}@{digest}", parts.name),
        None => format!("{}:{tag}", parts.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_tag_are_joined() {
        for (name, tag, wanted) in [
            ("", "", ""),
            ("", "1", ""),
            ("nginx", "", "nginx"),
            ("nginx:1", "", "nginx:1"),
            ("nginx", "1", "nginx:1"),
            ("nginx:1", "2", "nginx:2"),
            ("r.io:5000/a/b", "1", "r.io:5000/a/b:1"),
            ("nginx:1", "sha256:00", "nginx@sha256:00"),
            ("nginx", "1@sha256:00", "nginx:1@sha256:00"),
            ("nginx@sha256:00", "1", "nginx:1@sha256:00"),
        ] {
            assert_eq!(join(name, tag), wanted, "{name} {tag}");
        }
    }
}
