//! Logins to registries. They are in Docker's configuration file, or in the credential helper that the file names.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::credential_helper::{self, HelperError, call, key};
use client::images::registry;
use proto::host::RegistryAuth;
use serde_json::{Map, Value, json};

use crate::client::Fail;

/// The user's configuration file of Docker.
pub(crate) struct DockerConfig {
    path: PathBuf,
    content: Map<String, Value>,
}

/// Returns the home folder of the user. Without `HOME` it reads `/etc/passwd` itself, because glibc would load libraries
/// of the host for that.
fn home_folder() -> Option<PathBuf> {
    if let Some(home) = std::env::var_os("HOME").filter(|home| !home.is_empty()) {
        return Some(home.into());
    }
    let user = rustix::process::getuid().as_raw().to_string();
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let own = users.lines().find(|line| line.split(':').nth(2) == Some(&user))?;
    own.split(':').nth(5).map(PathBuf::from)
}

impl DockerConfig {
    /// Reads the configuration file. A missing file counts as empty.
    pub(crate) fn read() -> Result<Self, Fail> {
        let folder = match std::env::var_os("DOCKER_CONFIG").filter(|f| !f.is_empty()) {
            Some(folder) => PathBuf::from(folder),
            None => home_folder()
                .unwrap_or_else(|| PathBuf::from("/"))
                .join(".docker"),
        };
        Self::at(folder.join("config.json"))
    }

    fn at(path: PathBuf) -> Result<Self, Fail> {
        let to_error =
            |problem: String| Fail::new(format!("read the logins in {}: {problem}", path.display()));
        let content = match crate::settings_file::read_text(&path) {
            Ok(text) => {
                if text.trim_ascii().is_empty() {
                    Map::new()
                } else {
                    serde_json::from_str(&text).map_err(|e| to_error(e.to_string()))?
                }
            }
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Map::new(),
            Err(e) => return Err(to_error(e.to_string())),
        };
        Ok(Self { path, content })
    }

    /// Returns the credential helper for a registry: NAME if its program is `docker-credential-NAME`.
    fn helper(&self, registry: &str) -> Option<&str> {
        let own = self
            .content
            .get("credHelpers")
            .and_then(|h| h.get(key(registry)).or_else(|| h.get(registry)));
        let helper = own.or_else(|| self.content.get("credsStore"))?.as_str()?;
        (!helper.is_empty()).then_some(helper)
    }

    /// Returns the login for a registry; absent if the user has not logged in.
    pub(crate) async fn find(&self, registry: &str) -> Result<Option<RegistryAuth>, Fail> {
        if let Some(helper) = self.helper(registry) {
            return Ok(credential_helper::login(helper, registry).await?);
        }
        let auths = self.content.get("auths").and_then(Value::as_object);
        // Old files have URLs instead of the names of registries.
        let entry = auths.and_then(|all| {
            let exact = all.get(key(registry));
            exact.or_else(|| {
                all.iter()
                    .find(|(name, _)| self::registry(name) == registry)
                    .map(|(_, v)| v)
            })
        });
        entry.map_or(Ok(None), |entry| self.entry(registry, entry))
    }

    /// Reads the login of a registry from its entry in the file.
    fn entry(&self, registry: &str, entry: &Value) -> Result<Option<RegistryAuth>, Fail> {
        let field = |name: &str| {
            entry
                .get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let mut auth = RegistryAuth {
            username: field("username"),
            password: field("password"),
            identity_token: field("identitytoken"),
            registry_token: field("registrytoken"),
        };
        let encoded = field("auth");
        if !encoded.is_empty() {
            let to_error = || {
                Fail::new(format!(
                    "the login for {registry} in {} cannot be read: log in again with `rswarm login {registry}`",
                    self.path.display()
                ))
            };
            let text = STANDARD.decode(encoded.trim()).map_err(|_| to_error())?;
            let text = String::from_utf8(text).map_err(|_| to_error())?;
            let (username, password) = text.split_once(':').ok_or_else(to_error)?;
            auth.username = username.to_owned();
            auth.password = password.trim_end_matches('\0').to_owned();
        }
        Ok((auth != RegistryAuth::default()).then_some(auth))
    }

    /// Stores a login. Returns the path of the file if it contains the password unencrypted, for a warning.
    pub(crate) async fn store(
        &mut self,
        registry: &str,
        username: &str,
        password: &str,
    ) -> Result<Option<&Path>, Fail> {
        if let Some(helper) = self.helper(registry) {
            let entry = json!({"ServerURL": key(registry), "Username": username, "Secret": password});
            call(helper, "store", entry.to_string().as_bytes()).await?;
            // The file lists all registries with a login, even if a helper has the password.
            self.auths().insert(key(registry).to_owned(), json!({}));
            self.write()?;
            return Ok(None);
        }
        let encoded = STANDARD.encode(format!("{username}:{password}"));
        self.auths()
            .insert(key(registry).to_owned(), json!({"auth": encoded}));
        self.write()?;
        Ok(Some(&self.path))
    }

    /// Removes a login. Returns whether there was one.
    pub(crate) async fn remove(&mut self, registry: &str) -> Result<bool, Fail> {
        let mut known = false;
        if let Some(helper) = self.helper(registry) {
            known = call(helper, "get", key(registry).as_bytes()).await?.is_some();
            if known {
                call(helper, "erase", key(registry).as_bytes()).await?;
            }
        }
        let before = self.auths().len();
        self.auths().retain(|name, _| self::registry(name) != registry);
        if self.auths().len() < before {
            known = true;
            self.write()?;
        }
        Ok(known)
    }

    fn auths(&mut self) -> &mut Map<String, Value> {
        let auths = self.content.entry("auths").or_insert_with(|| json!({}));
        if !auths.is_object() {
            *auths = json!({});
        }
        auths.as_object_mut().expect("it was made one above")
    }

    /// Replaces the file atomically. Other settings in it stay unchanged.
    fn write(&self) -> Result<(), Fail> {
        // Tools that manage settings may have made the file a symbolic link. Replace its target, not the link.
        let target = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        let write = || -> std::io::Result<()> {
            let folder = target.parent().unwrap_or(Path::new("/"));
            fs::create_dir_all(folder)?;
            let temporary = folder.join(format!(".config.json.{}", std::process::id()));
            let text = serde_json::to_vec_pretty(&self.content)?;
            files::replace(
                &target,
                temporary,
                files::PRIVATE,
                &text,
                files::AfterPowerCut::OldOrNew,
            )
        };
        write().map_err(|e| Fail::new(format!("write the login to {}: {e}", target.display())))
    }
}

impl From<HelperError> for Fail {
    fn from(error: HelperError) -> Self {
        Self::new(format!("{error}. Docker's configuration file names this helper"))
    }
}

#[cfg(test)]
mod tests {
    use client::images::HUB;

    use super::*;

    #[tokio::test]
    async fn logins_have_dockers_format_and_other_settings_stay() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.json");
        let auth = STANDARD.encode("me:a:b\0");
        let text = format!(
            "\u{feff}{{\"detachKeys\":\"ctrl-x\",\"auths\":{{\"https://old.example/v1/\":{{\"auth\":\"{auth}\"}},\
             \"https://index.docker.io/v1/\":{{\"identitytoken\":\"t\"}},\"bad.example\":{{\"auth\":\"%\"}}}}}}"
        );
        fs::write(&path, text).unwrap();
        let mut config = DockerConfig::at(path.clone()).unwrap();
        let old = config.find("old.example").await.unwrap().unwrap();
        assert_eq!((old.username.as_str(), old.password.as_str()), ("me", "a:b"));
        assert_eq!(config.find(HUB).await.unwrap().unwrap().identity_token, "t");
        assert!(config.find("none.example").await.unwrap().is_none());
        assert!(config.find("bad.example").await.is_err());
        config.store("new.example:5000", "you", "pass").await.unwrap();
        let mut again = DockerConfig::at(path.clone()).unwrap();
        assert_eq!(again.content["detachKeys"], "ctrl-x");
        assert_eq!(
            again.find("new.example:5000").await.unwrap().unwrap().password,
            "pass"
        );
        assert!(again.remove("old.example").await.unwrap());
        assert!(!again.remove("old.example").await.unwrap());
        assert!(
            DockerConfig::at(path)
                .unwrap()
                .find("old.example")
                .await
                .unwrap()
                .is_none()
        );
    }
}
