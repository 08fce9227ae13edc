//! Tests of the user that a call names: after another manager has forwarded it, and when a client repeats it.

use manager_server::ListenerKind;
use proto::authz::User;
use proto::control::control_client::ControlClient;
use proto::{control, types};
use tonic::Code;
use tower::Layer;

use super::{Node, USER};

fn new_config(name: &str, metadata: &[(&'static str, &str)]) -> tonic::Request<control::CreateRequest> {
    let spec = control::spec::Spec::Config(types::ConfigSpec {
        name: name.into(),
        labels: [(model::spec::STACK_LABEL.into(), name[..4].into())].into(),
        data: "text".into(),
        ..types::ConfigSpec::default()
    });
    let mut request = tonic::Request::new(control::CreateRequest {
        spec: Some(control::Spec { spec: Some(spec) }),
        no_resolve_image: false,
    });
    for (key, value) in metadata {
        request.metadata_mut().insert(*key, value.parse().unwrap());
    }
    request
}

/// Makes a token that deploys the stack `shop`.
async fn new_token(node: &Node, name: &str) -> model::object::TokenDigest {
    let services = (node.manager.gateway(ListenerKind::Socket)).layer(node.manager.socket_services());
    let request = control::CreateTokenRequest {
        name: name.into(),
        grants: vec!["deploy:shop".into()],
        ..control::CreateTokenRequest::default()
    };
    let made = control::tokens_client::TokensClient::new(services)
        .create_token(request)
        .await;
    proto::token::digest_of(&made.unwrap().into_inner().token).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_call_has_the_rights_that_the_leader_knows_of_its_user() {
    const CLIENT: &str = "rswarm-client";
    let mut node = Node::init().await;
    let known = format!("192.0.2.1 {}", new_token(&node, "ci").await.id());
    let unknown = format!("192.0.2.1 {}", model::AccessId(7));
    let manager = node.joined(true).await;
    let mut control = ControlClient::new(manager.channel(&node).await.unwrap());
    for (name, metadata, wanted) in [
        ("shop_a", vec![], Code::PermissionDenied),
        ("shop_b", vec![(CLIENT, "192.0.2.1")], Code::PermissionDenied),
        ("shop_c", vec![(CLIENT, &unknown)], Code::Unauthenticated),
        ("shop_d", vec![(CLIENT, &known)], Code::Ok),
        (
            "blog_a",
            vec![(CLIENT, &known), (USER, "root@h9")],
            Code::PermissionDenied,
        ),
        ("blog_b", vec![(USER, "root@h9")], Code::Ok),
    ] {
        let answer = control.create(new_config(name, &metadata)).await;
        assert_eq!(
            answer.map_or_else(|status| status.code(), |_| Code::Ok),
            wanted,
            "{name}"
        );
    }
    // A call to a host must name its user too.
    let mut host = proto::host::host_client::HostClient::new(manager.channel(&node).await.unwrap());
    let answer = host.disk_use(proto::host::DiskUseRequest {}).await;
    assert_eq!(answer.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stored_answer_to_a_request_goes_only_to_its_token() {
    let node = Node::init().await;
    let services = (node.manager.gateway(ListenerKind::Api)).layer(node.manager.socket_services());
    let (first, second) = (new_token(&node, "first").await, new_token(&node, "second").await);
    let mut answers = Vec::new();
    for token in [Some(first), Some(first), Some(second), None] {
        let mut request = new_config("shop_a", &[(manager_server::REQUEST, "abc")]);
        let address = [192, 0, 2, 1].into();
        if token.is_some() {
            request.extensions_mut().insert(User::Visitor { token, address });
        }
        let answer = ControlClient::new(services.clone()).create(request).await;
        answers.push(
            answer
                .map(|reply| reply.into_inner().id)
                .map_err(|status| status.code()),
        );
    }
    assert!(answers[0].is_ok() && answers[0] == answers[1], "{answers:?}");
    assert_eq!(
        answers[2..],
        [Err(Code::AlreadyExists), Err(Code::Unauthenticated)]
    );
}
