//! The content of a secret with the login for a registry.
//!
//! A long name of such a secret has only a short hash of its registry, which another host can have too. Then the content names the
//! registry, in a field that older releases skip.

use model::spec::ImageRef;
use prost::Message;

use crate::host::RegistryAuth;

/// The field that follows those of [`RegistryAuth`].
#[derive(Message)]
struct LoginScope {
    #[prost(string, tag = "1000")]
    registry: String,
}

/// The content of the secret `name`, for the registry of `image`.
pub fn encode(login: &RegistryAuth, name: &str, image: &ImageRef<'_>) -> Vec<u8> {
    let mut data = login.encode_to_vec();
    if !name.ends_with(&image.login_secret()) {
        let registry = image.registry().to_ascii_lowercase();
        data.extend(LoginScope { registry }.encode_to_vec());
    }
    data
}

/// The login in a secret that was found by its name; `None` if it is for another registry than that of `image`.
///
/// # Errors
/// The content is no login.
pub fn decode(data: &[u8], image: &str) -> Result<Option<RegistryAuth>, prost::DecodeError> {
    let (login, registry) = (RegistryAuth::decode(data)?, LoginScope::decode(data)?.registry);
    let fits = registry.is_empty() || registry.eq_ignore_ascii_case(ImageRef::parse(image).registry());
    Ok(fits.then_some(login))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_under_a_hashed_name_serves_only_its_registry() {
        let login = RegistryAuth {
            password: "p".into(),
            ..RegistryAuth::default()
        };
        let image = ImageRef::parse("registry.test/a");
        let stored = |stack: &str| encode(&login, &image.login_secret_of(stack), &image);
        let (plain, hashed) = (stored("shop"), stored(&"s".repeat(36)));
        assert_eq!(plain, login.encode_to_vec());
        for (data, asked, wanted) in [
            (&plain, "registry.test/b", true),
            (&hashed, "Registry.test/b", true),
            (&hashed, "other.test/a", false),
        ] {
            assert_eq!(decode(data, asked).unwrap().is_some(), wanted, "{asked}");
        }
    }
}
