//! A credential helper that fails becomes a problem of the cluster.

use std::time::{Duration, Instant};

use model::problem::LoginRenewal;
use proto::control::ListProblemsRequest;
use proto::control::problems_client::ProblemsClient;

use super::moved::{host, init};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reported_failures_of_a_renewal_are_a_problem_until_it_succeeds() {
    let (manager, control, dir) = host("manager").await;
    init(&manager, control).await;
    let socket = dir.path().join("sock");
    let mut client = ProblemsClient::new(proto::channel::connect(&socket).await.unwrap());
    let renewal = LoginRenewal {
        registry: "registry.test".into(),
        ..LoginRenewal::default()
    };
    for failures in [Some(2), None] {
        manager.follower().report_renewal(&renewal, failures);
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let reply = client.list_problems(ListProblemsRequest::default()).await;
            let all = reply.map(|reply| reply.into_inner().problems);
            if all.is_ok_and(|all| all.iter().any(|p| p.kind == "login_not_renewed") == failures.is_some()) {
                break;
            }
            assert!(Instant::now() < deadline, "{failures:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    manager.close().await;
}
