//! The calls that replace a secret, a config, or the login for a registry.

use manager_core::access::{self, Sight};
use manager_core::{Kind, admit};
use model::access::Role;
use model::spec::{ImageRef, SecretSpec, check_name};
use proto::control as wire;
use proto::host::RegistryAuth;
use tonic::{Request, Response, Status};

use crate::node::Manager;
use crate::rpc::RpcResult;
use crate::rpc::writes::RequestOrigin;

pub(super) async fn file(
    manager: &Manager,
    request: Request<wire::ReplaceFileRequest>,
) -> RpcResult<wire::ReplaceFileReply> {
    let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
    let Some(kind @ (Kind::Secret | Kind::Config)) = request.kind().in_model() else {
        return Err(Status::invalid_argument(
            "only a secret or a config can be replaced",
        ));
    };
    let (rights, origin) = (origin.rights.clone(), origin.naming(kind, [&request.reference]));
    let written = manager.write(origin, move |state, now, ids| {
        let reference = Sight::new(state, &rights).target(kind, &request.reference, Role::Deploy)?;
        let replacement = admit::FileReplacement {
            kind,
            reference: &reference,
            version: super::expected(request.version),
            data: request.data.as_deref(),
            rights: &rights,
            confine: &|spec| access::confine(state, &rights, None, spec).map(drop),
        };
        admit::replace_file(state, &replacement, now, ids)
    });
    let (admitted, version) = written.await?;
    let unchanged =
        (admitted.changes.iter()).filter(|change| change.verdict == admit::StackVerdict::Unchanged);
    Ok(Response::new(wire::ReplaceFileReply {
        unchanged: unchanged.map(|change| change.name.clone()).collect(),
        version,
        decided_at_ms: admitted.decided_at.0,
        services: admitted.changes.into_iter().map(|change| change.name).collect(),
        warnings: admitted.warnings,
    }))
}

/// Absent: the login is that of the cluster. A forgotten name must not mean that.
fn stack_of(request: &wire::StoreRegistryLoginRequest) -> Option<&str> {
    (!request.is_for_cluster).then_some(request.stack.as_str())
}

fn login_secret(request: &wire::StoreRegistryLoginRequest) -> Result<SecretSpec, Status> {
    if let Some(stack) = stack_of(request) {
        check_name("stack", stack).map_err(|why| Status::invalid_argument(why.to_string()))?;
    }
    let image = format!("{}/image", request.registry);
    let image = ImageRef::parse(&image);
    // Docker Hub would get the password for a host without a dot or a port.
    if image.registry() != request.registry {
        return Err(Status::invalid_argument(
            "no image can name this registry: write it as HOST.DOMAIN or HOST:PORT",
        ));
    }
    if request.password.is_empty() && request.identity_token.is_empty() && request.registry_token.is_empty() {
        return Err(Status::invalid_argument("a login needs a password or a token"));
    }
    let login = RegistryAuth {
        username: request.username.clone(),
        password: request.password.clone(),
        identity_token: request.identity_token.clone(),
        registry_token: request.registry_token.clone(),
    };
    let name = stack_of(request).map_or_else(|| image.login_secret(), |stack| image.login_secret_of(stack));
    Ok(SecretSpec {
        data: proto::stored_login::encode(&login, &name, &image),
        name,
        ..SecretSpec::default()
    })
}

pub(super) async fn login(
    manager: &Manager,
    request: Request<wire::StoreRegistryLoginRequest>,
) -> RpcResult<wire::UpdateReply> {
    let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
    let secret = login_secret(&request)?;
    let (rights, origin) = (
        origin.rights.clone(),
        origin.naming(Kind::Stack, (!request.is_for_cluster).then_some(&request.stack)),
    );
    let written = manager.write(origin, move |state, now, ids| {
        Sight::new(state, &rights).require(Role::Deploy, stack_of(&request))?;
        admit::renew_login(state, secret.clone(), now, ids)
    });
    Ok(super::updated(written.await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_of_the_cluster_keeps_its_tokens() {
        let request = wire::StoreRegistryLoginRequest {
            is_for_cluster: true,
            registry: "r.test".into(),
            identity_token: "i".into(),
            registry_token: "r".into(),
            ..Default::default()
        };
        let secret = login_secret(&request).unwrap();
        let login = proto::stored_login::decode(&secret.data, "r.test/a")
            .unwrap()
            .unwrap();
        assert_eq!(
            [secret.name, login.identity_token, login.registry_token],
            ["registry-login.r.test", "i", "r"]
        );
    }

    #[test]
    fn a_login_is_stored_only_for_the_stack_and_the_registry_that_were_named() {
        for (stack, registry, password, wanted) in [
            (
                "shop",
                "r.test:5000",
                "p",
                Some("shop_registry-login.r.test_5000"),
            ),
            ("shop", "docker.io", "p", Some("shop_registry-login.docker.io")),
            ("shop", "intranet", "p", None),
            ("shop", "r.test", "", None),
            ("", "r.test", "p", None),
        ] {
            let request = wire::StoreRegistryLoginRequest {
                stack: stack.into(),
                registry: registry.into(),
                username: "u".into(),
                password: password.into(),
                ..Default::default()
            };
            let name = login_secret(&request).ok().map(|secret| secret.name);
            assert_eq!(name.as_deref(), wanted, "{stack} {registry}");
        }
    }
}
