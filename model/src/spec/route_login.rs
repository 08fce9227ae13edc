//! The objects that the login of a route names.

use super::{LoginAddress, RouteAuth, ServiceSpec};

impl RouteAuth {
    /// Name of the secret with the users of a basic login.
    pub fn secret(&self) -> Option<&str> {
        match self {
            Self::Basic { secret } => Some(secret),
            Self::Forward { .. } | Self::Named { .. } => None,
        }
    }

    /// The address of a forward login with a valid URL.
    pub fn address(&self) -> Option<LoginAddress<'_>> {
        match self {
            Self::Forward { url, .. } => LoginAddress::parse(url),
            Self::Basic { .. } | Self::Named { .. } => None,
        }
    }

    /// The name of the login that stands in its place.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Named { name } => Some(name),
            Self::Basic { .. } | Self::Forward { .. } => None,
        }
    }
}

impl ServiceSpec {
    /// The names of the logins that the routes of the service use. A name may come twice.
    pub fn used_logins(&self) -> impl Iterator<Item = &str> {
        self.routes.iter().filter_map(|route| route.auth.as_ref()?.name())
    }

    /// The names of the secrets with the users of its basic logins, in routes and in [`ServiceSpec::logins`].
    pub fn secrets_with_users(&self) -> impl Iterator<Item = &str> {
        (self.routes.iter().filter_map(|route| route.users_secret())).chain(self.secrets_of_logins())
    }

    /// The names of the secrets of [`ServiceSpec::logins`].
    pub fn secrets_of_logins(&self) -> impl Iterator<Item = &str> {
        self.logins.values().filter_map(RouteAuth::secret)
    }
}
