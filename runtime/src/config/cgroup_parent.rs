//! Reads the cgroup that a user has chosen as the parent of a container's cgroup.

/// Maximum length of the parent in bytes. Paths of cgroups are much shorter, and it also limits their depth.
const LENGTH_MAX: usize = 1_024;

/// Returns the parent as a path relative to the root of each hierarchy. The name of a systemd slice, such as
/// `shop-web.slice`, means the folder that systemd uses for it: `shop.slice/shop-web.slice`.
///
/// # Errors
/// A sentence that names the parent.
pub(crate) fn path(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
        .collect();
    if text.len() > LENGTH_MAX || text.contains(char::is_control) || parts.contains(&"..") {
        return Err(format!(
            "the cgroup parent \"{:.200}\" is not valid: write a path such as /shop/web, without \"..\" and with at most {LENGTH_MAX} bytes",
            text.escape_debug().to_string()
        ));
    }
    Ok(
        match text.strip_suffix(".slice").filter(|_| !text.contains('/')) {
            None => parts.join("/"),
            Some("-") => String::new(),
            Some(name) => {
                let ends = name.match_indices('-').map(|(at, _)| at).chain([name.len()]);
                let slices: Vec<String> = ends.map(|end| format!("{}.slice", &name[..end])).collect();
                slices.join("/")
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_stays_inside_the_hierarchy() {
        for (text, wanted) in [
            ("/shop/web", Some("shop/web")),
            ("shop//./web/", Some("shop/web")),
            ("/", Some("")),
            ("shop-web.slice", Some("shop.slice/shop-web.slice")),
            ("/shop-web.slice", Some("shop-web.slice")),
            ("-.slice", Some("")),
            ("..", None),
            ("/shop/../../etc", None),
            ("a\nb", None),
            (&"a".repeat(LENGTH_MAX + 1), None),
        ] {
            assert_eq!(path(text).ok().as_deref(), wanted, "{text}");
        }
    }
}
