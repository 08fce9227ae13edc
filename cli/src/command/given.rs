//! Applies options that the user may have left out.

/// Replaces a value if an option was given.
pub(super) fn set<T>(from: &Option<T>, into: &mut T)
where
    T: Clone,
{
    if let Some(value) = from {
        into.clone_from(value);
    }
}
