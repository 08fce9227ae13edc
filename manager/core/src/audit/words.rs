//! The words of the command line for requests and for kinds of objects.

use model::audit::AuditedObject;
use model::object::{AccessEntry, Object, UpdateState};

/// The command of all ways to log in.
pub(super) const LOGIN: &str = "auth login";

/// The command that calls each rpc. `*` stands for the kind of the object.
const COMMANDS: &[(&str, &str)] = &[
    ("Create", "* create"),
    ("Update", "* update"),
    ("Remove", "* rm"),
    ("ReplaceFile", "* replace"),
    ("StoreRegistryLogin", "login --stack"),
    ("List", "* ls"),
    ("Get", "* inspect"),
    ("Watch", "events"),
    ("ScaleServices", "service scale"),
    ("RollbackService", "service rollback"),
    ("PreviewChange", "node drain, service rollback"),
    ("RebalanceService", "service rebalance"),
    ("SteerRollout", "service pause|resume|promote|abort"),
    ("SwitchServices", "compose start|stop|restart"),
    ("RunJob", "service run"),
    ("ServiceHistory", "service history"),
    ("AwaitResult", "service create|update|scale, stack deploy"),
    ("ServiceWhy", "service why"),
    ("DeployStack", "stack deploy"),
    ("RemoveStacks", "stack rm"),
    ("RollbackStack", "stack rollback"),
    ("StackHistory", "stack history"),
    ("CompareCopies", "compose exec"),
    ("GetRelease", "stack passwords|values|deploy|diff"),
    ("GetStackSource", "stack source"),
    ("CompareStack", "stack diff"),
    ("PlanStack", "stack diff"),
    ("RehomeVolume", "volume adopt|reset"),
    ("DescribeVolumes", "volume inspect"),
    ("VolumeHistory", "volume history"),
    ("MoveVolume", "volume move"),
    ("PromoteVolume", "volume promote"),
    ("SnapshotVolume", "volume snapshot"),
    ("BackUpVolume", "volume backup"),
    ("VerifyVolume", "volume verify"),
    ("RestoreVolume", "volume restore"),
    ("RemoveSnapshot", "volume snapshot --rm"),
    ("UpdateVolume", "volume update"),
    ("RenewCertificate", "route renew"),
    ("RouteLogs", "route logs"),
    ("RebootNodes", "node reboot"),
    ("CancelReboots", "node reboot --cancel"),
    ("GetReboots", "node reboot"),
    ("InitCluster", "swarm init"),
    ("JoinCluster", "swarm join"),
    ("Issue", "swarm join"),
    ("LeaveCluster", "swarm leave"),
    ("UpdateCluster", "swarm update"),
    ("UpdateAcme", "swarm update"),
    ("UpdateApi", "swarm update"),
    ("JoinToken", "swarm join-token"),
    ("Unlock", "swarm unlock"),
    ("UnlockKey", "swarm unlock-key"),
    ("RotateAuthority", "swarm ca"),
    ("Backup", "swarm backup"),
    ("RestoreCluster", "swarm restore"),
    ("CreateToken", "token create"),
    ("RotateToken", "token rotate"),
    ("RevokeTokens", "token revoke"),
    ("ListAccess", "token ls"),
    ("AcceptInvitation", LOGIN),
    ("FinishLogin", LOGIN),
    ("ApproveDeviceLogin", LOGIN),
    ("PollDeviceLogin", LOGIN),
    ("ExchangeIdToken", LOGIN),
    ("LogOut", "auth logout"),
    ("SignClientKey", "auth docker-context"),
    ("PutProvider", "issuer add"),
    ("RemoveProviders", "issuer rm"),
    ("AddBinding", "grant add"),
    ("RemoveBindings", "grant rm"),
    ("UpdatePolicy", "policy allow|deny|enforce|quota"),
    ("CreateReceiver", "notify create"),
    ("RemoveReceiver", "notify rm"),
    ("ListReceivers", "notify ls"),
    ("TestReceiver", "notify test"),
    ("AddSilences", "notify silence"),
    ("EndSilences", "notify unsilence"),
    ("FollowStack", "stack follow"),
    ("SteerFollow", "follow poll|pause|resume"),
    ("ListFollows", "follow ls"),
    ("AgeRecipient", "follow recipient"),
    ("ClaimStack", "stack deploy --expires"),
    ("GetInfo", "info"),
    ("WhoAmI", "auth status"),
    ("ListClusterVolumes", "volume ls"),
    ("ListVolumes", "volume ls"),
    ("ListRoutes", "route ls"),
    ("InspectProxy", "route check"),
    ("ListPolicies", "policy ls"),
    ("ListProblems", "status"),
    ("GetCapacity", "capacity"),
    ("UsageHistory", "console"),
    ("ListLoginProviders", LOGIN),
    ("BeginLogin", LOGIN),
    ("BeginDeviceLogin", LOGIN),
    ("ListContainers", "container ls"),
    ("FindContainer", "container inspect"),
    ("InspectContainer", "container inspect"),
    ("WaitContainer", "container wait"),
    ("ContainerChanges", "container diff"),
    ("Stats", "stats"),
    ("Top", "top"),
    ("Events", "events"),
    ("InspectExec", "exec"),
    ("ResizeTerminal", "exec"),
    ("ListImages", "image ls"),
    ("InspectImage", "image inspect"),
    ("ImageHistory", "image history"),
    ("ResolveImage", "image resolve"),
    ("SearchImages", "search"),
    ("CheckLogin", "login"),
    ("CompareContext", "image build"),
    ("ForwardSshAgent", "image build"),
    ("DiskUse", "system df"),
    ("ListHostNetworks", "network ls"),
    ("ListAudit", "audit"),
    ("Exec", "exec"),
    ("CreateExec", "exec"),
    ("Debug", "debug"),
    ("ForwardPort", "port-forward"),
    ("CopyFrom", "cp from"),
    ("CopyTo", "cp to"),
    ("Logs", "logs"),
    ("CreateContainer", "container create"),
    ("ChangeContainer", "container change"),
    ("RemoveContainer", "container rm"),
    ("CommitContainer", "container commit"),
    ("BuildImage", "image build"),
    ("LoadImage", "image load"),
    ("SaveImages", "image save"),
    ("ImportImage", "image import"),
    ("PullImage", "image pull"),
    ("PushImage", "image push"),
    ("TagImage", "image tag"),
    ("RemoveImages", "image rm"),
    ("PruneImages", "image prune"),
    ("PruneBuilds", "builder prune"),
    ("Prune", "prune"),
    ("CreateVolume", "volume create"),
    ("InspectDocker", "migrate compose"),
    ("ImportVolumes", "migrate compose|volume"),
    ("MakeFolders", "up"),
    ("RemoveVolumes", "volume rm"),
    ("CreateHostNetwork", "network create"),
    ("RemoveHostNetwork", "network rm"),
    ("ConnectContainer", "network connect"),
    ("DisconnectContainer", "network disconnect"),
];

/// The command for the rpc at `path`. An rpc without a command of its own keeps its name.
pub(super) fn action(path: &str, objects: &[AuditedObject]) -> String {
    let rpc = path.rsplit('/').next().unwrap_or_default();
    let known = COMMANDS.iter().find(|(name, _)| *name == rpc);
    let command = known.map_or(rpc, |(_, command)| command);
    let has = |kind: &str| objects.iter().any(|object| object.kind == kind);
    if rpc == "CreateToken" && has("invitation") {
        return "user invite".into();
    }
    let Some(verb) = command.strip_prefix("* ") else {
        return command.into();
    };
    // A new version of a secret changes services, and a change of a service can store the login of a registry.
    let kinds = ["node", "network", "config", "secret", "service"];
    let is_meant = |kind: &&str| {
        let mut of_kind = objects.iter().filter(|object| object.kind == *kind);
        of_kind.any(|object| !object.name.contains(model::spec::LOGIN_PREFIX))
    };
    let first = objects.first().map(|object| object.kind.as_str());
    match kinds.into_iter().find(is_meant).or(first) {
        Some(kind) => format!("{kind} {verb}"),
        None => verb.into(),
    }
}

/// Several commands share some rpcs. This is the one that changes an object from one version to the other.
pub(super) fn exact_command(path: &str, versions: &[Option<Object>; 2]) -> Option<&'static str> {
    match (path.rsplit('/').next()?, versions) {
        ("UpdatePolicy", _) => policy_command(versions),
        ("SteerFollow", [_, None]) => Some("stack unfollow"),
        ("SteerFollow", [Some(Object::Access(old)), Some(Object::Access(new))]) => Some(
            match [old.entry.follow()?, new.entry.follow()?].map(|follow| follow.paused.is_empty()) {
                [_, false] => "follow pause",
                [false, true] => "follow resume",
                [true, true] => "follow poll",
            },
        ),
        ("SwitchServices", [Some(Object::Service(old)), Some(Object::Service(new))]) => {
            if old.spec.task.force_update != new.spec.task.force_update {
                Some("service restart")
            } else if new.is_stopped {
                Some("compose stop")
            } else {
                Some("compose start")
            }
        }
        ("RehomeVolume", [_, Some(Object::Volume(new))]) => {
            Some(new.home.map_or("volume reset", |_| "volume adopt"))
        }
        ("MoveVolume", [Some(Object::Volume(old)), Some(Object::Volume(new))]) => {
            (old.upkeep.handover.is_some() || new.upkeep.way_back.is_some()).then_some("volume move --cancel")
        }
        ("BackUpVolume", [Some(Object::Volume(old)), Some(Object::Volume(new))]) => {
            (new.upkeep.orders.len() < old.upkeep.orders.len()).then_some("volume backup --cancel")
        }
        ("VerifyVolume", [Some(Object::Volume(old)), Some(Object::Volume(new))]) => {
            (new.upkeep.orders.len() < old.upkeep.orders.len()).then_some("volume verify --cancel")
        }
        ("SteerRollout", [Some(Object::Service(old)), Some(Object::Service(new))]) => {
            let (was, is) = (old.update.as_ref()?, new.update.as_ref()?);
            Some(if old.spec_version != new.spec_version {
                "service abort"
            } else if old.unbudgeted_version != new.unbudgeted_version {
                "service resume --ignore-budget"
            } else if matches!(is.state, UpdateState::Paused | UpdateState::RollbackPaused) {
                "service pause"
            } else if is.promoted && !was.promoted {
                "service promote"
            } else {
                "service resume"
            })
        }
        _ => None,
    }
}

fn policy_command(versions: &[Option<Object>; 2]) -> Option<&'static str> {
    let [old, new] = versions.each_ref().map(|version| {
        if let Some(Object::Access(access)) = version
            && let AccessEntry::Policy(policy) = &access.entry
        {
            return Some(policy.clone());
        }
        None
    });
    old.as_ref().or(new.as_ref())?;
    let [old, new] = [old, new].map(Option::unwrap_or_default);
    Some(if old.quota != new.quota {
        "policy quota"
    } else if old.allowed == new.allowed {
        "policy enforce"
    } else if new.allowed.iter().all(|one| old.allowed.contains(one)) {
        "policy deny"
    } else {
        "policy allow"
    })
}

/// The kind of an object, as the command line calls it.
pub(super) fn kind(object: &Object) -> &'static str {
    let Object::Access(access) = object else {
        return match object.key().parts() {
            Some((kind, _)) if !matches!(object, Object::Issuers(_)) => kind.as_str(),
            Some(_) | None => "swarm",
        };
    };
    match &access.entry {
        AccessEntry::Api(_) | AccessEntry::AgeSeed(_) => "swarm",
        AccessEntry::Follow(_) => "following",
        AccessEntry::ImageName(_) => "image",
        AccessEntry::Transient(_) => "stack",
        AccessEntry::Token(token) if token.kind == model::object::TokenKind::Invitation => "invitation",
        AccessEntry::Token(_) | AccessEntry::Spent(_) => "token",
        AccessEntry::Receiver(_) => "receiver",
        AccessEntry::Silence(_) => "silence",
        AccessEntry::Provider(_) => "issuer",
        AccessEntry::Binding(_) => "grant",
        AccessEntry::Problem(_) => "problem",
        AccessEntry::Policy(_) => "policy",
    }
}
