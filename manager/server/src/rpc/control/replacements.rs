//! The calls that replace a secret, a config, or the login of a stack for a registry.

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
            confine: &|spec| access::confine(state, &rights, None, spec),
        };
        admit::replace_file(state, &replacement, now, ids)
    });
    let (admitted, _) = written.await?;
    Ok(Response::new(wire::ReplaceFileReply {
        services: admitted.changes.into_iter().map(|change| change.name).collect(),
        warnings: admitted.warnings,
    }))
}

fn login_secret(request: &wire::StoreRegistryLoginRequest) -> Result<SecretSpec, Status> {
    check_name("stack", &request.stack).map_err(|why| Status::invalid_argument(why.to_string()))?;
    let image = format!("{}/image", request.registry);
    let image = ImageRef::parse(&image);
    // Docker Hub would get the password for a host without a dot or a port.
    if image.registry() != request.registry {
        return Err(Status::invalid_argument(
            "no image can name this registry: write it as HOST.DOMAIN or HOST:PORT",
        ));
    }
    if request.username.is_empty() || request.password.is_empty() {
        return Err(Status::invalid_argument(
            "a login needs a username and a password",
        ));
    }
    let login = RegistryAuth {
        username: request.username.clone(),
        password: request.password.clone(),
        ..RegistryAuth::default()
    };
    let name = image.login_secret_of(&request.stack);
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
        origin.naming(Kind::Stack, [&request.stack]),
    );
    let written = manager.write(origin, move |state, now, ids| {
        Sight::new(state, &rights).require(Role::Deploy, Some(&request.stack))?;
        admit::level::has(state, model::Level::ACCESS, "the registry logins of stacks")?;
        admit::renew_login(state, secret.clone(), now, ids)
    });
    Ok(super::updated(written.await?))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            };
            let name = login_secret(&request).ok().map(|secret| secret.name);
            assert_eq!(name.as_deref(), wanted, "{stack} {registry}");
        }
    }
}
