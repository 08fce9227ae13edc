//! Endpoints about services.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use model::object::{Config, Network, Object, Secret};
use model::spec::{ContainerSpec, ImageRef};
use proto::control::{
    AwaitResultReply, AwaitResultRequest, Outcome, RollbackServiceRequest, Spec, UpdateRequest, spec,
};
use proto::types::{self, Kind};
use serde_json::{Value, json};

use crate::cluster::service_texts::ServiceTexts;
use crate::daemon::Daemon;
use client::api_version::Version;

use crate::error::ApiError;
use crate::http::body::json_text;
use crate::http::request::{JsonBody, Params, Path};
use crate::http::uninterrupted::uninterrupted;
use crate::images;
use client::spec::Names;

/// `GET /services`.
pub(crate) async fn list(
    Extension(daemon): Extension<Daemon>,
    Extension(texts): Extension<ServiceTexts>,
    params: Params,
) -> Result<Response, ApiError> {
    let mut networks = None;
    let mut stand_in = None;
    let mut all = String::from("[");
    for object in daemon.list_wire(Kind::Service, params.filters()?).await? {
        let Some(types::object::Object::Service(service)) = object.object else {
            continue;
        };
        let (counts, tally) = (
            service.status.unwrap_or_default(),
            service.tally.unwrap_or_default(),
        );
        if all.len() > 1 {
            all.push(',');
        }
        let lacks_address = service.vips.is_empty() && !service.ports.is_empty();
        let mut text = texts.get(service, &daemon, &mut networks).await?;
        if lacks_address {
            if stand_in.is_none() {
                stand_in = Some(daemon.info().await.unwrap_or_default().node_address);
            }
            if let Some(shown) = stand_in
                .as_deref()
                .and_then(|node| with_node_address(&text, node))
            {
                text = shown.to_string().into();
            }
        }
        all.push_str(&text);
        if params.is_set("status") {
            let status = json!({
                "RunningTasks": counts.running, "DesiredTasks": counts.desired, "CompletedTasks": tally.completed,
            });
            // Another field of the service.
            all.pop();
            all.push_str(&format!(",\"ServiceStatus\":{status}}}"));
        }
    }
    all.push(']');
    Ok(json_text(all))
}

/// A service of the routing mesh with the address of a node in place of a virtual one. Prometheus joins it with the published port, which
/// works. Traefik would join it with the target port, but skips it because it names no network.
fn with_node_address(service: &str, node: &str) -> Option<Value> {
    let address = node.parse::<SocketAddr>().ok()?.ip();
    let mut shown: Value = serde_json::from_str(service).ok()?;
    let ports = shown["Endpoint"]["Ports"].as_array()?;
    let is_in_mesh = ports
        .iter()
        .any(|port| port["PublishMode"] == "ingress" && port["HostIP"].is_null());
    let prefix = if address.is_ipv4() { 32 } else { 128 };
    shown["Endpoint"]["VirtualIPs"] = json!([{"NetworkID": "", "Addr": format!("{address}/{prefix}")}]);
    is_in_mesh.then_some(shown)
}

/// Whether a client gets the image of a service without the digest. Docker adds none to a name that came without one, and Terraform compares
/// that name. The docker command needs the digest: a bare name in its update asks for the newest image.
fn hides_digest(service: &types::Service, headers: &HeaderMap) -> bool {
    let is_bare = |spec: &types::ServiceSpec| spec.renews_image && spec.unsent != 0;
    service.spec.as_ref().is_some_and(is_bare) && !super::swarm::is_docker_command(headers)
}

/// Longest wait of an inspection for the leader, which may be away.
const REPORT_LIMIT: std::time::Duration = std::time::Duration::from_secs(2);

/// A service whose waiting rollout is shown as paused, if the leader's report says that it has failed, as behind a failed migration.
/// Docker's client knows no other end of its wait.
fn paused_by(report: &AwaitResultReply, service: &str) -> Option<String> {
    let cause = report
        .services
        .first()
        .filter(|_| report.outcome() == Outcome::Failed)?;
    let mut shown: Value = serde_json::from_str(service).ok()?;
    let status = shown
        .get_mut("UpdateStatus")
        .filter(|status| status["State"] == "updating")?;
    status["State"] = "paused".into();
    status["Message"] = cause.text.as_str().into();
    Some(shown.to_string())
}

/// A service that was just read, in the JSON of Docker.
async fn answer(
    daemon: &Daemon,
    service: &model::object::Service,
    with_defaults: bool,
) -> Result<Value, ApiError> {
    let joined = service.endpoint.vips.iter().map(|(network, _)| *network);
    let networks = daemon.after_read().networks_among(joined).await?;
    Ok(client::docker_answer::service(service, &networks, with_defaults))
}

/// `GET /services/{id}`.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Extension(texts): Extension<ServiceTexts>,
    Path(id): Path,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    match daemon.get_wire(Kind::Service, &id).await?.object {
        Some(types::object::Object::Service(service)) if params.is_set("insertDefaults") => {
            let shown = answer(&daemon, &service.try_into()?, true).await?;
            Ok(json_text(shown.to_string()))
        }
        Some(types::object::Object::Service(service)) if hides_digest(&service, &headers) => {
            let service = model::object::Service::try_from(service)?;
            let mut shown = answer(&daemon, &service, false).await?;
            shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] =
                ImageRef::shown(&service.spec.task.container.image).into();
            Ok(json_text(shown.to_string()))
        }
        Some(types::object::Object::Service(service)) => {
            let waiting = service.update.as_ref().filter(|update| update.waiting);
            let request = waiting.map(|update| AwaitResultRequest {
                services: vec![service.id.clone()],
                decided_at_ms: update.started_at_ms,
                ..AwaitResultRequest::default()
            });
            let shown = texts.get(service, &daemon, &mut None).await?.to_string();
            // Without a report, the client sees the rollout as it is stored, and asks again.
            let report = match request {
                Some(request) => tokio::time::timeout(REPORT_LIMIT, daemon.control().await_result(request))
                    .await
                    .ok()
                    .and_then(Result::ok),
                None => None,
            };
            let paused = report.and_then(|report| paused_by(report.get_ref(), &shown));
            Ok(json_text(paused.unwrap_or(shown)))
        }
        _ => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("service {id} not found"),
        )),
    }
}

/// The objects that a spec may name.
#[derive(Default)]
struct Known {
    networks: Vec<Arc<Network>>,
    secrets: Vec<Arc<Secret>>,
    configs: Vec<Arc<Config>>,
}

impl Known {
    fn names(&self) -> Names<'_> {
        Names {
            networks: &self.networks,
            secrets: &self.secrets,
            configs: &self.configs,
        }
    }
}

/// Whether a field with this name has a value anywhere in a request. As in Go, the case of names does not matter.
fn has_field(request: &Value, name: &str) -> bool {
    let is_given = |value: &Value| !(value.is_null() || value.as_array().is_some_and(Vec::is_empty));
    match request {
        Value::Object(fields) => (fields.iter()).any(|(field, value)| {
            field.eq_ignore_ascii_case(name) && is_given(value) || has_field(value, name)
        }),
        Value::Array(values) => values.iter().any(|value| has_field(value, name)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Fetches the objects that the spec of a service refers to. Most services refer to none.
async fn known(daemon: &Daemon, spec: &Value) -> Result<Known, ApiError> {
    let mut known = Known::default();
    for (kind, fields) in [
        (Kind::Network, &["Networks"][..]),
        (Kind::Secret, &["Secrets"]),
        (Kind::Config, &["Configs", "CredentialSpec"]),
    ] {
        if !fields.iter().any(|field| has_field(spec, field)) {
            continue;
        }
        let all_versions = (kind != Kind::Network).then(|| proto::control::Filter {
            key: "versions".into(),
            value: "all".into(),
        });
        let text = spec.to_string();
        for object in daemon.list_wire(kind, Vec::from_iter(all_versions)).await? {
            let object = Object::try_from(object)?;
            // A service may still use an earlier version of a secret or config, but only by its id.
            if object.is_earlier() && !text.contains(&object.key().id_text()) {
                continue;
            }
            match object {
                Object::Network(network) => known.networks.push(network),
                Object::Secret(secret) => known.secrets.push(secret),
                Object::Config(config) => known.configs.push(config),
                _ => {}
            }
        }
    }
    Ok(known)
}

/// Keeps the login that came with a service in the cluster, because all nodes need it to fetch the image.
async fn share_login(
    daemon: &Daemon,
    headers: &HeaderMap,
    spec: &mut model::spec::ServiceSpec,
) -> Result<(), ApiError> {
    let Some(login) = images::login(headers) else {
        return Ok(());
    };
    let (daemon, mut own) = (daemon.clone(), spec.clone());
    let shared = async move {
        // Docker's clients know only this image, so the login is for its registry.
        let image = own.task.container.image.clone();
        client::images::share_login(&daemon, &mut own, &image, &login)
            .await
            .map(|()| own)
    };
    *spec = uninterrupted(shared).await?;
    Ok(())
}

/// The first version of the API with the seccomp filter, the AppArmor profile and `NoNewPrivileges` of a service.
const PROFILES_OF_SERVICES: Version = Version(1, 44);
/// The first version of the API with `OomScoreAdj` of a service.
const OOM_SCORE_OF_SERVICES: Version = Version(1, 46);

/// Keeps the settings that a client drops from an update because its version of the API does not have them.
fn keep_newer_settings(api: Version, old: &ContainerSpec, new: &mut ContainerSpec) {
    if api < PROFILES_OF_SERVICES {
        new.options.seccomp.clone_from(&old.options.seccomp);
        new.options.apparmor.clone_from(&old.options.apparmor);
        new.no_new_privileges |= old.no_new_privileges;
    }
    if api < OOM_SCORE_OF_SERVICES && new.oom_score_adj == 0 {
        new.oom_score_adj = old.oom_score_adj;
    }
}

/// `POST /services/create`.
pub(crate) async fn create(
    Extension(daemon): Extension<Daemon>,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let mut wanted = client::spec::service(&body, None, &known(&daemon, &body).await?.names())?;
    let renewal =
        client::images::renew(&daemon, None, &mut wanted, images::login(&headers), true, false).await?;
    share_login(&daemon, &headers, &mut wanted).await?;
    let of_ports = client::stack::port_warnings(&daemon, &wanted, &[]).await;
    let mut reply = daemon.create(spec::Spec::Service((&wanted).into())).await?;
    reply.warnings.extend(of_ports);
    reply.warnings.extend(renewal.warning);
    reply.warnings.extend(wanted.task.log.warning());
    let warnings = Some(reply.warnings).filter(|all| !all.is_empty());
    let shown = json!({"ID": reply.id, "Warnings": warnings});
    Ok((StatusCode::CREATED, Json(shown)))
}

/// `POST /services/{id}/update`: a new spec, or the previous one with `rollback=previous`.
pub(crate) async fn update(
    Extension(daemon): Extension<Daemon>,
    Extension(api): Extension<Version>,
    Path(id): Path,
    params: Params,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    let version = params.version()?;
    let reply = if params.text("rollback") == "previous" {
        let request = RollbackServiceRequest {
            reference: id,
            version,
            revision: 0,
        };
        daemon
            .reply(daemon.control().rollback_service(request).await)
            .await?
    } else {
        let stored = daemon.service(&id).await?;
        let mut wanted =
            client::spec::service(&body, Some(&stored.spec), &known(&daemon, &body).await?.names())?;
        keep_newer_settings(api, &stored.spec.task.container, &mut wanted.task.container);
        let login = images::login(&headers);
        // The docker command sends a bare name if its own lookup fails. That names no stack, so it gets no stored login.
        let echoes = super::swarm::is_docker_command(&headers);
        let renewal =
            client::images::renew(&daemon, Some(&*stored.spec), &mut wanted, login, true, echoes).await?;
        let of_companions = client::images::renew_companions(&daemon, &stored.spec, &mut wanted).await?;
        share_login(&daemon, &headers, &mut wanted).await?;
        let spec = spec::Spec::Service((&wanted).into());
        let request = UpdateRequest {
            reference: stored.id.to_string(),
            version,
            spec: Some(Spec { spec: Some(spec) }),
            no_resolve_image: wanted.task.container.image == stored.spec.task.container.image,
            image_for_new_tasks: renewal.for_new_tasks,
        };
        let mut reply = daemon.reply(daemon.control().update(request).await).await?;
        reply.warnings.extend(renewal.warning);
        reply.warnings.extend(of_companions);
        let of_ports = client::stack::port_warnings(&daemon, &wanted, std::slice::from_ref(&stored)).await;
        reply.warnings.extend(of_ports);
        reply.warnings.extend(wanted.task.log.warning());
        reply
    };
    let warnings = Some(reply.warnings).filter(|all| !all.is_empty());
    Ok(Json(json!({ "Warnings": warnings })))
}

/// `DELETE /services/{id}`.
pub(crate) async fn remove(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<StatusCode, ApiError> {
    daemon.remove(Kind::Service, id, false).await?;
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_behind_a_failed_migration_is_shown_as_paused() {
        let service = r#"{"UpdateStatus":{"Message":"waits","State":"updating"}}"#;
        let paused = json!({"UpdateStatus": {"Message": "why", "State": "paused"}});
        for (outcome, wanted) in [(Outcome::Failed, Some(paused)), (Outcome::Running, None)] {
            let mut report = AwaitResultReply::default();
            report.set_outcome(outcome);
            report.services.push(proto::control::ServiceOutcome {
                text: "why".into(),
                ..Default::default()
            });
            let shown = paused_by(&report, service).map(|text| serde_json::from_str::<Value>(&text).unwrap());
            assert_eq!(shown, wanted);
        }
    }

    #[test]
    fn only_a_library_reads_a_bare_name_back_without_its_digest() {
        for (renews_image, unsent, agent, is_hidden) in [
            (true, 1, "Go-http-client/1.1", true),
            (true, 1, "Docker-Client/28.3.1", false),
            (false, 1, "Go-http-client/1.1", false),
            (true, 0, "Go-http-client/1.1", false),
        ] {
            let mut service = types::Service::default();
            let spec = service.spec.get_or_insert_default();
            (spec.renews_image, spec.unsent) = (renews_image, unsent);
            let mut headers = HeaderMap::new();
            headers.insert("user-agent", axum::http::HeaderValue::from_static(agent));
            assert_eq!(
                hides_digest(&service, &headers),
                is_hidden,
                "{renews_image} {unsent} {agent}"
            );
        }
    }

    #[test]
    fn an_update_keeps_the_settings_that_its_client_does_not_know() {
        let spec = |(no_new_privileges, oom_score_adj)| ContainerSpec {
            no_new_privileges,
            oom_score_adj,
            ..ContainerSpec::default()
        };
        for (minor, stored, sent, wanted) in [
            (43, (true, 500), (false, 0), (true, 500)),
            (44, (true, 500), (false, 0), (false, 500)),
            (45, (true, 500), (false, 0), (false, 500)),
            (46, (true, 500), (false, 0), (false, 0)),
            (41, (false, 500), (true, 7), (true, 7)),
        ] {
            let mut new = spec(sent);
            keep_newer_settings(Version(1, minor), &spec(stored), &mut new);
            assert_eq!(new, spec(wanted), "1.{minor}");
        }
    }
}
