//! A worker whose only manager has a new address.

use std::time::{Duration, Instant};

use manager_server::{Manager, ManagerConfig};
use proto::control::control_client::ControlClient;
use proto::control::{InitClusterRequest, JoinClusterRequest};
use tonic::Code;
use tonic::transport::Channel;

use super::site::serve_port;
use crate::common;

pub(super) async fn host(name: &str) -> (Manager, ControlClient<Channel>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let config = ManagerConfig {
        data_dir: dir.path().to_path_buf(),
        hostname: name.into(),
    };
    let manager = Manager::open(config).await.unwrap();
    let (channel, _) = common::serve(&manager, &dir.path().join("sock")).await;
    (manager, ControlClient::new(channel), dir)
}

/// Makes a cluster, and returns the request to join it.
pub(super) async fn init(manager: &Manager, mut control: ControlClient<Channel>) -> JoinClusterRequest {
    let request = InitClusterRequest {
        listen_addr: "127.0.0.1:0".into(),
        ..InitClusterRequest::default()
    };
    let made = control.init_cluster(request).await.unwrap().into_inner();
    serve_port(manager);
    JoinClusterRequest {
        managers: vec![made.address],
        token: made.token,
        listen_addr: "127.0.0.1:0".into(),
        ..JoinClusterRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_gives_a_lost_worker_only_the_address_of_its_own_manager() {
    let (ours, control, _ours) = host("ours").await;
    let own = init(&ours, control).await;
    let (theirs, control, _theirs) = host("theirs").await;
    let foreign = init(&theirs, control).await;
    let (worker, mut control, _worker) = host("worker").await;
    let joined = control.join_cluster(own.clone()).await.unwrap().into_inner();
    let refusal = control.join_cluster(own.clone()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "it reaches its manager");

    // Another host has got the address that the worker knows.
    let (keychain, before) = (worker.keychain(), worker.keychain().addresses());
    let stale = vec![(ours.node_id(), foreign.managers[0].clone())];
    keychain.set_managers(stale.clone(), before.epoch).unwrap();
    for (token, at, code) in [
        (&foreign, &foreign, Code::FailedPrecondition),
        (&foreign, &own, Code::FailedPrecondition),
        (&own, &foreign, Code::Unavailable),
    ] {
        let request = JoinClusterRequest {
            managers: at.managers.clone(),
            ..token.clone()
        };
        assert_eq!(control.join_cluster(request).await.unwrap_err().code(), code);
        assert_eq!(keychain.addresses().managers, stale);
    }
    let again = control.join_cluster(own).await.unwrap().into_inner();
    assert_eq!(again.node_id, joined.node_id);
    assert_eq!(keychain.addresses().managers, before.managers);
    ours.close().await;
    theirs.close().await;
}

/// Makes a manager wait for an address that this host lacks. Its listener stays.
fn lose_address(manager: &Manager) {
    manager.keychain().set_address("203.0.113.77:2377").unwrap();
    manager.keychain().renew_address().unwrap();
    assert!(manager.keychain().address_problem().is_some());
}

async fn until_whole_cluster(manager: &Manager, wanted: bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while manager.keychain().is_whole_cluster() != wanted {
        assert!(Instant::now() < deadline, "it never became {wanted}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_waits_for_its_address_counts_the_nodes_and_refuses_joins() {
    let (manager, control, _manager) = host("manager").await;
    let join = init(&manager, control).await;
    let (worker, mut control, _worker) = host("worker").await;
    lose_address(&manager);
    until_whole_cluster(&manager, true).await;
    let refusal = control.join_cluster(join.clone()).await.unwrap_err();
    assert!(refusal.message().contains("waits for its address"), "{refusal}");

    // The address is back, but no agent has looked, so the count goes on.
    manager.keychain().set_address(&join.managers[0]).unwrap();
    control.join_cluster(join.clone()).await.unwrap();
    until_whole_cluster(&manager, false).await;

    lose_address(&manager);
    worker
        .keychain()
        .set_manager(manager.node_id(), "127.0.0.1:0")
        .unwrap();
    let refusal = control.join_cluster(join).await.unwrap_err();
    assert!(refusal.message().contains("would stay down"), "{refusal}");
    manager.close().await;
}
