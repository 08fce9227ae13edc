//! Versions of the Docker Engine API.

/// A version of the API, such as 1.43.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32);

impl Version {
    /// The oldest version that clients may ask for. Traefik and old scripts still use it.
    pub const MIN: Self = Self(1, 24);
    /// The newest version that clients may ask for.
    pub const MAX: Self = Self(1, 51);
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}
