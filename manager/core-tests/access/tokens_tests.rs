//! Tests of tokens, invitations and the settings of the port for users.

use std::time::Duration;

use manager_core::access::tokens::{INVITED_LIFETIME, PER_HOLDER_MAX, TOKENS_MAX};
use manager_core::access::{
    Sight, TokenOrder, TokenRotation, accept_invitation, api_url, authenticate, certificate_token,
    command_line_token, follow, issue_token, lasting, log_out, newest_secrets, note_uses, ordered_token,
    replace_secret, revoke_tokens, roles, rotate_token, update_api,
};
use manager_core::admit::{self, Admitted, Refusal, Revival};
use manager_core::state::{Scratch, State, follow_id};
use model::object::{
    AccessEntry, Follow, FollowReport, FollowedRepository, NodeDescription, NodeIdentity, Subject, Token,
    TokenDigest, TokenKind,
};
use model::spec::{PortSpec, Protocol, PublishMode, Route, ServiceSpec};
use model::{AccessId, NodeId, Timestamp};

use crate::orchestrate::tests::{Sim, spec};

const NOW: Timestamp = Timestamp(1_900_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn digest(number: usize) -> TokenDigest {
    let mut digest = TokenDigest([7; 32]);
    digest.0[..8].copy_from_slice(&(number as u64).to_le_bytes());
    digest
}

fn id(number: usize) -> AccessId {
    digest(number).id()
}

fn order(name: &str) -> TokenOrder {
    TokenOrder {
        name: name.into(),
        grants: vec!["deploy:shop".into()],
        ..TokenOrder::default()
    }
}

fn token(number: usize, name: &str, kind: TokenKind) -> Token {
    Token {
        digest: digest(number),
        kind,
        ..ordered_token(&order(name), NOW).unwrap()
    }
}

fn cluster(tokens: &[Token]) -> Sim {
    let mut sim = Sim::new(1);
    sim.admit(update_api(&sim.state, Some("prod.example.com"), None));
    for token in tokens {
        sim.admit(issue_token(&sim.state, token.clone(), NOW));
    }
    sim
}

/// Asserts that there is no refusal if `wanted` is empty, and otherwise that it has these words.
#[track_caller]
fn assert_says<T>(answer: Result<T, Refusal>, wanted: &str) {
    let said = answer
        .err()
        .map(|refusal| refusal.to_string())
        .unwrap_or_default();
    assert!(
        said.contains(wanted) && said.is_empty() == wanted.is_empty(),
        "wanted {wanted:?}, got {said:?}"
    );
}

/// Which of the tokens with the numbers below 10 give rights.
fn valid(sim: &Sim, now: Timestamp) -> Vec<usize> {
    (0..10)
        .filter(|n| authenticate(&sim.state, &digest(*n), now).is_ok())
        .collect()
}

#[test]
fn only_an_ordered_grant_for_an_unknown_stack_gets_a_warning() {
    let sim = cluster(&[]);
    for (grant, kind, count) in [
        ("read:shpo", TokenKind::Created, 1),
        ("read:shpo", TokenKind::Invitation, 1),
        ("read:shpo", TokenKind::Session, 0),
        ("read:*", TokenKind::Created, 0),
    ] {
        let mut token = token(1, "ci", kind);
        token.grants = vec![grant.parse().unwrap()];
        let warnings = issue_token(&sim.state, token, NOW).unwrap().warnings;
        assert_eq!(warnings.len(), count, "{grant} {kind:?}: {warnings:?}");
    }
}

#[test]
fn an_order_needs_a_plain_name_a_grant_and_an_end() {
    for (name, grants, days, is_invitation, wanted) in [
        ("ann@example.com", "read:* deploy:shop", 3650, false, ""),
        ("", "admin", 0, false, "cannot be the name"),
        ("corp:ann", "admin", 0, false, "cannot be the name"),
        ("a\u{1b}[2J", "admin", 0, false, "\"a\\u{1b}[2J\" cannot"),
        (&"a".repeat(65), "admin", 0, false, "cannot be the name"),
        ("ci", "", 0, false, "needs 1 to 100 grants"),
        ("ci", &"admin ".repeat(101), 0, false, "needs 1 to 100 grants"),
        ("ci", "owner:shop", 0, false, "there is no role"),
        ("ci", "admin", 3651, false, "between 1s and 3650d"),
        ("ann", "admin", 8, true, "between 1s and 7d"),
    ] {
        let order = TokenOrder {
            grants: grants.split_whitespace().map(Into::into).collect(),
            lifetime: DAY * days,
            is_invitation,
            ..order(name)
        };
        assert_says(ordered_token(&order, NOW), wanted);
    }
}

#[test]
fn only_the_whole_digest_of_a_living_token_gives_rights() {
    let unbound = Token {
        grants: Vec::new(),
        bindings: vec![AccessId(9)],
        ..token(3, "bob", TokenKind::Session)
    };
    let sim = cluster(&[
        token(1, "ci", TokenKind::Created),
        token(2, "ann", TokenKind::Invitation),
        unbound,
    ]);
    let mut half = digest(1);
    half.0[31] = 0;
    for (digest, age, wanted) in [
        (digest(1), DAY * 89, ""),
        (
            digest(1),
            DAY * 90,
            "the token of ci expired at 2030-06-15 17:46 UTC",
        ),
        (half, HOUR, "E_TOKEN_UNKNOWN"),
        (digest(2), HOUR, "E_INVITATION"),
        (digest(3), HOUR, "the grants of bob were removed"),
    ] {
        assert_says(authenticate(&sim.state, &digest, NOW + age), wanted);
    }
}

#[test]
fn a_created_token_has_its_name_alone_until_it_ends() {
    use TokenKind::{Created, Invitation, Session};
    for (old, new, age, wanted, left) in [
        (Created, Created, HOUR, "is taken", 1),
        (Created, Invitation, HOUR, "is taken", 1),
        (Session, Created, HOUR, "is taken", 1),
        (Created, Created, DAY * 90, "", 1),
        (Invitation, Invitation, HOUR, "", 1),
        (Session, Invitation, HOUR, "", 2),
    ] {
        let mut sim = cluster(&[token(1, "ann", old)]);
        let expires_at = NOW + DAY * 100;
        let answer = issue_token(
            &sim.state,
            Token {
                expires_at,
                ..token(2, "ann", new)
            },
            NOW + age,
        );
        assert_says(answer.map(|admitted| sim.commit(admitted.txn)), wanted);
        assert_eq!(sim.state.token_count(), left, "{old:?} {new:?}");
    }
}

#[test]
fn ended_tokens_go_with_the_next_new_one() {
    for (age, left) in [(DAY * 90, 3), (DAY * 91, 2), (DAY * 97, 1)] {
        let mut sim = cluster(&[
            token(1, "ci", TokenKind::Created),
            token(2, "ann", TokenKind::Session),
        ]);
        let new = Token {
            expires_at: NOW + DAY * 100,
            ..token(3, "bob", TokenKind::Session)
        };
        sim.admit(issue_token(&sim.state, new, NOW + age));
        assert_eq!(sim.state.token_count(), left, "{age:?}");
    }
}

#[test]
fn the_tokens_of_one_holder_and_of_the_cluster_are_bounded() {
    let login = |n: usize| Token {
        expires_at: NOW + HOUR * u32::try_from(n + 1).unwrap(),
        ..token(n, "ann", TokenKind::Session)
    };
    let sim = cluster(&(0..=PER_HOLDER_MAX).map(login).collect::<Vec<_>>());
    assert_eq!(
        (sim.state.token_count(), valid(&sim, NOW)[0]),
        (PER_HOLDER_MAX, 1)
    );

    let record = sim.state.access(id(1)).unwrap();
    let copy = |n| {
        let id = AccessId(n as u128 + 2);
        model::object::Object::Access(
            model::object::Access {
                id,
                ..(**record).clone()
            }
            .into(),
        )
    };
    let full = State::from_objects(
        1,
        sim.state.objects().chain((PER_HOLDER_MAX..TOKENS_MAX).map(copy)),
    );
    assert_says(
        issue_token(&full, token(0, "ci", TokenKind::Created), NOW),
        "which is the maximum",
    );
}

#[test]
fn an_invitation_gives_one_token_once() {
    let invitation = Token {
        expires_at: NOW + DAY,
        ..token(1, "ann", TokenKind::Invitation)
    };
    let mut sim = cluster(&[invitation, token(2, "ci", TokenKind::Created)]);
    let accept = |sim: &Sim, of, new, now| {
        accept_invitation(&sim.state, &digest(of), (TokenKind::Session, digest(new)), now)
    };
    assert_says(accept(&sim, 1, 3, NOW + DAY), "E_INVITATION");
    assert_says(accept(&sim, 2, 3, NOW), "E_INVITATION");
    sim.admit(accept(&sim, 1, 3, NOW));
    assert_says(accept(&sim, 1, 4, NOW), "E_INVITATION");
    assert_eq!(valid(&sim, NOW + DAY * 2), [2, 3]);
    assert_eq!(valid(&sim, NOW + INVITED_LIFETIME), [2]);
}

#[test]
fn a_certificate_ends_with_its_login_and_a_command_line_outlives_its_browser() {
    let subject = Some(Subject {
        provider: "corp".into(),
        id: "1".into(),
    });
    let session = Token {
        subject,
        expires_at: NOW + HOUR,
        ..token(1, "ann", TokenKind::Session)
    };
    let mut sim = cluster(&[session, token(5, "ci", TokenKind::Created)]);
    type Derive = fn(&State, AccessId, Timestamp) -> Result<Token, Refusal>;
    let line: [(usize, Derive, usize); 4] = [
        (1, command_line_token, 2),
        (2, certificate_token, 3),
        (2, command_line_token, 4),
        (5, certificate_token, 6),
    ];
    for (from, derive, new) in line {
        let now = NOW + Duration::from_secs(new as u64);
        let draft = derive(&sim.state, id(from), now).unwrap();
        sim.admit(issue_token(
            &sim.state,
            Token {
                digest: digest(new),
                ..draft
            },
            now,
        ));
    }
    assert_eq!(
        sim.state.token(id(4)).unwrap().expires_at,
        sim.state.token(id(2)).unwrap().expires_at
    );
    assert_eq!(valid(&sim, NOW + HOUR * 2), [2, 3, 4, 5, 6]);
    for (ending, left) in [(1, &[2, 3, 4, 5, 6][..]), (5, &[2, 3, 4, 5, 6]), (2, &[5, 6])] {
        sim.admit(Ok(log_out(&sim.state, id(ending), NOW)));
        assert_eq!(
            (valid(&sim, NOW), sim.state.token_count()),
            (left.to_vec(), left.len())
        );
    }
}

#[test]
fn a_revocation_ends_all_tokens_of_a_name_or_one_by_its_id_or_none() {
    let tokens = [(1, "ann"), (2, "ann"), (3, "bob")].map(|(n, name)| token(n, name, TokenKind::Session));
    let (whole, common) = (id(2).to_string(), id(2).to_string()[..1].to_owned());
    for (references, wanted, left) in [
        (&["ann"][..], "", &[3][..]),
        (&[&whole[..12], "bob"], "", &[1]),
        (&["ann", "cy"], "token cy not found", &[1, 2, 3]),
        (&[""], "not found", &[1, 2, 3]),
        (&[&common], "give more of the ID", &[1, 2, 3]),
    ] {
        let mut sim = cluster(&tokens);
        let references: Vec<String> = references.iter().map(|text| (*text).into()).collect();
        assert_says(
            revoke_tokens(&sim.state, &references).map(|a| sim.commit(a.txn)),
            wanted,
        );
        assert_eq!(valid(&sim, NOW), left);
    }
}

#[test]
fn a_use_is_written_once_an_hour_and_a_used_token_keeps_its_secret() {
    let mut sim = cluster(&[token(1, "ci", TokenKind::Created)]);
    sim.admit(replace_secret(&sim.state, id(1), digest(2), NOW));
    assert_eq!(valid(&sim, NOW), [2]);
    for (minutes, is_written) in [(0, true), (59, false), (60, true)] {
        let Admitted { txn, .. } = note_uses(&sim.state, &[id(1), id(2)], NOW + HOUR / 60 * minutes);
        assert_eq!(!txn.is_empty(), is_written, "{minutes}");
        sim.commit(txn);
    }
    for earlier in [1, 2] {
        assert_says(
            replace_secret(&sim.state, id(earlier), digest(3), NOW),
            "cannot be shown again",
        );
    }
}

#[test]
fn a_restored_backup_has_no_token_but_a_surviving_manager_keeps_them() {
    for (keep_nodes, left) in [(false, 0), (true, 1)] {
        let mut sim = cluster(&[token(1, "ci", TokenKind::Created)]);
        let revival = Revival {
            node: NodeId(1),
            identity: NodeIdentity::default(),
            description: NodeDescription::default(),
            keep_nodes,
        };
        sim.admit(admit::revive(&sim.state, &revival, sim.now));
        assert_eq!((sim.state.token_count(), sim.state.api().is_some()), (left, true));
    }
}

#[test]
fn the_api_host_is_one_name_that_no_route_has() {
    let routed = |host: &str| ServiceSpec {
        routes: vec![Route {
            host: host.into(),
            port: 80,
            ..Route::default()
        }],
        ..spec("a", 1)
    };
    let mut sim = cluster(&[]);
    for (host, wanted) in [
        ("prod.example.com", "their logins"),
        ("*.example.com", "their logins"),
        ("*.prod.example.com", ""),
    ] {
        assert_says(
            admit::create_service(&sim.state, routed(host), sim.now, &mut sim.ids),
            wanted,
        );
    }
    sim.create(routed("*.apps.test"));
    for (host, port, wanted) in [
        (Some("Other.Test."), None, Ok(Some("https://other.test:2378"))),
        (Some("[fd00::1]"), Some(443), Ok(Some("https://[fd00::1]"))),
        (None, Some(8443), Ok(Some("https://prod.example.com:8443"))),
        (Some(""), None, Ok(None)),
        (Some(""), Some(1), Err("needs a host name")),
        (None, Some(65_536), Err("not between")),
        (Some("a.apps.test"), None, Err("has a route for *.apps.test")),
        (Some("*.test"), None, Err("wildcard")),
        (Some("a.test:2378"), None, Err("--api-port")),
        (Some("a b"), None, Err("not a DNS name")),
    ] {
        let (answer, mut after) = (update_api(&sim.state, host, port), cluster(&[]));
        match wanted {
            Ok(url) => {
                after.admit(answer);
                assert_eq!(api_url(&after.state).as_deref(), url);
            }
            Err(words) => assert_says(answer, words),
        }
    }
}

#[test]
fn an_invitation_needs_the_port_for_users() {
    let sim = Sim::new(1);
    assert_says(
        issue_token(&sim.state, token(1, "ann", TokenKind::Invitation), NOW),
        "--api-host",
    );
}

#[test]
fn no_service_publishes_the_port_for_users() {
    let publishing = |published| {
        let mut spec = spec("a", 1);
        spec.endpoint.ports.push(PortSpec {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published,
            mode: PublishMode::Ingress,
            host_ip: String::new(),
            proxy: false,
        });
        spec
    };
    let mut sim = cluster(&[]);
    let created = admit::create_service(&sim.state, publishing(2378), sim.now, &mut sim.ids);
    assert_says(created, "used by the rswarm daemon");
    sim.create(publishing(8443));
    assert_says(update_api(&sim.state, None, Some(8443)), "service web publishes");
}

#[test]
fn a_receiver_outlasts_the_login_of_its_author_but_not_the_role() {
    type Row = (&'static str, fn(&State) -> Result<Admitted, Refusal>, bool);
    #[rustfmt::skip]
    let rows: [Row; 5] = [
        ("a logout", |state| Ok(log_out(state, id(1), NOW)), true),
        ("the removal of ended tokens", |state| issue_token(state, Token { expires_at: NOW + DAY * 900, ..token(2, "bob", TokenKind::Session) }, NOW + DAY * 800), true),
        ("a later login", |state| issue_token(state, Token { expires_at: NOW + DAY * 900, ..token(2, "ann", TokenKind::Session) }, NOW + DAY * 800), true),
        ("a later login with less", |state| {
            let grants = vec!["read:shop".parse().unwrap()];
            issue_token(state, Token { expires_at: NOW + DAY * 900, grants, ..token(2, "ann", TokenKind::Session) }, NOW + DAY * 800)
        }, false),
        ("a revocation", |state| revoke_tokens(state, &["ann".into()]), false),
    ];
    for (name, change, lasts) in rows {
        let mut sim = cluster(&[token(1, "ann", TokenKind::Session)]);
        let mut receiver = model::notify::Receiver {
            name: "team".into(),
            stack: Some("shop".into()),
            address: model::object::Confidential("https://chat.test/a".into()),
            ..Default::default()
        };
        receiver.owner.token = Some(id(1));
        let rights = roles(&sim.state, id(1)).unwrap();
        sim.admit(manager_core::notify::admission::create(
            Sight::new(&sim.state, &rights),
            receiver,
            false,
            NOW,
        ));
        let warnings = sim.admit(change(&sim.state)).warnings;
        assert_eq!(
            manager_core::notify::callable(&sim.state).count(),
            usize::from(lasts),
            "{name}"
        );
        assert_eq!(
            warnings.iter().any(|text| text.contains("shop/team")),
            !lasts,
            "{name}"
        );
        assert!(
            authenticate(
                &sim.state,
                &digest(1),
                if name == "a logout" { NOW } else { NOW + DAY * 800 }
            )
            .is_err(),
            "{name}"
        );
    }
}

fn rotation(sim: &Sim, keep_old: Duration) -> TokenRotation {
    TokenRotation {
        reference: "ci".into(),
        keep_old,
        log_time: sim.now,
        ..TokenRotation::default()
    }
}

/// The token `ci` with the number 1, and its certificate with the number 2.
fn with_certificate() -> Sim {
    let certificate = Token {
        parent: Some(id(1)),
        ..token(2, "ci", TokenKind::Certificate)
    };
    cluster(&[token(1, "ci", TokenKind::Created), certificate])
}

#[test]
fn a_rotation_ends_the_earlier_secrets_and_never_extends_one() {
    let mut sim = with_certificate();
    let warnings = sim
        .admit(rotate_token(&sim.state, &rotation(&sim, HOUR), digest(3), NOW))
        .warnings;
    assert!(warnings[0].contains("Docker contexts"), "{warnings:?}");
    sim.admit(rotate_token(&sim.state, &rotation(&sim, DAY), digest(4), NOW));
    assert_eq!(valid(&sim, NOW), [1, 2, 3, 4]);
    assert_eq!(valid(&sim, NOW + HOUR), [3, 4]);
    assert_eq!(valid(&sim, NOW + DAY * 89), [4]);
    assert!(valid(&sim, NOW + DAY * 91).is_empty());
    assert_eq!(newest_secrets(&sim.state)["ci"].0, id(4));
    sim.admit(rotate_token(
        &sim.state,
        &rotation(&sim, Duration::ZERO),
        digest(5),
        NOW,
    ));
    assert_eq!((valid(&sim, NOW), sim.state.token_count()), (vec![5], 1));
}

#[test]
fn a_rotation_takes_only_a_created_token_and_locks_nobody_out() {
    let mut sim = with_certificate();
    sim.admit(issue_token(&sim.state, token(3, "ann", TokenKind::Session), NOW));
    for (reference, keep_hours, days, caller, wanted) in [
        ("ci", 0, 0, 3, ""),
        (id(1).to_string().as_str(), 168, 0, 1, ""),
        ("ci", 0, 0, 1, "lock you out"),
        ("ci", 0, 0, 2, "lock you out"),
        ("ci", 169, 0, 3, "at most 7d"),
        ("ci", 24, 1, 3, "shorter than"),
        ("ci", 0, 3651, 3, "between 1s and 3650d"),
        ("ann", 1, 0, 1, "is a login"),
        ("no-one", 0, 0, 1, "not found"),
    ] {
        let mut order = rotation(&sim, HOUR * keep_hours);
        (order.reference, order.lifetime, order.by.token) = (reference.into(), DAY * days, Some(id(caller)));
        assert_says(rotate_token(&sim.state, &order, digest(4), NOW), wanted);
    }
}

#[test]
fn a_receiver_outlasts_a_rotation_and_ends_with_the_new_id() {
    let mut sim = cluster(&[token(1, "ci", TokenKind::Created)]);
    let mut receiver = model::notify::Receiver {
        name: "team".into(),
        stack: Some("shop".into()),
        address: model::object::Confidential("https://chat.test/a".into()),
        ..Default::default()
    };
    receiver.owner.token = Some(id(1));
    let rights = roles(&sim.state, id(1)).unwrap();
    sim.admit(manager_core::notify::admission::create(
        Sight::new(&sim.state, &rights),
        receiver,
        false,
        NOW,
    ));
    let rotated = sim.admit(rotate_token(
        &sim.state,
        &rotation(&sim, Duration::ZERO),
        digest(2),
        NOW,
    ));
    assert!(rotated.warnings[0].contains("goes on (receiver shop/team)"));
    // The first answer was lost.
    sim.admit(replace_secret(&sim.state, id(2), digest(3), NOW));
    assert_eq!(valid(&sim, NOW), [3]);
    assert_eq!(roles(&sim.state, id(3)).unwrap().0, rights.0);
    assert_eq!(manager_core::notify::callable(&sim.state).count(), 1);
    assert!(manager_core::access::tokens::is_same_token(
        &sim.state,
        Some(id(1)),
        Some(id(3))
    ));
    assert!(!manager_core::access::tokens::is_same_token(
        &sim.state,
        None,
        Some(id(9))
    ));
    sim.admit(revoke_tokens(&sim.state, &[id(3).to_string()]));
    assert_eq!(manager_core::notify::callable(&sim.state).count(), 0);
}

/// The token with this number makes `shop` follow its repository.
fn follows(sim: &mut Sim, number: usize, repository: FollowedRepository) {
    let mut wanted = Follow {
        name: "shop".into(),
        repository: Some(FollowedRepository {
            url: "https://git.test/shop".into(),
            ..repository
        }),
        interval: HOUR,
        ..Follow::default()
    };
    wanted.owner.token = Some(id(number));
    let rights = roles(&sim.state, id(number)).unwrap();
    sim.admit(follow::follow_stack(Sight::new(&sim.state, &rights), wanted));
}

fn rotates(sim: &mut Sim, number: usize) -> String {
    let rotated = rotate_token(&sim.state, &rotation(sim, Duration::ZERO), digest(number), NOW);
    sim.admit(rotated).warnings.join("; ")
}

#[test]
fn old_and_new_branches_deploy_after_rotations_until_the_token_is_revoked() {
    let mut sim = cluster(&[token(1, "ci", TokenKind::Created)]);
    follows(
        &mut sim,
        1,
        FollowedRepository {
            branches: "*".into(),
            ..FollowedRepository::default()
        },
    );
    let working = |state: &State| {
        state
            .follows()
            .filter(|own| lasting::of_following(state, own).is_some())
            .count()
    };
    for (number, branches) in [(2, "a"), (3, "a b")] {
        let list = FollowReport::Branches(branches.split(' ').map(str::to_owned).collect());
        let txn = follow::report(&sim.state, sim.state.follow(false, "shop").unwrap(), &list).txn;
        sim.commit(txn);
        let said = rotates(&mut sim, number);
        assert!(said.contains("shop") && !said.contains("shop-a"), "{said}");
        assert_eq!((valid(&sim, NOW).len(), working(&sim.state)), (1, number));
        let new = roles(&sim.state, id(number)).unwrap();
        assert!(new.has(model::access::Role::Deploy, Some("shop-a")));
    }
    sim.admit(revoke_tokens(&sim.state, &[id(3).to_string()]));
    assert_eq!(working(&sim.state), 0);
}

#[test]
fn a_rotation_keeps_the_author_to_whom_a_following_may_return() {
    let mut sim = cluster(&[token(1, "ci", TokenKind::Created)]);
    follows(&mut sim, 1, FollowedRepository::default());
    let mut proven = sim.state.follow(false, "shop").unwrap().clone();
    proven.deployed = "c1".into();
    let mut scratch = Scratch::new(&sim.state);
    scratch.put(
        sim.state
            .access_with(follow_id(false, "shop"), AccessEntry::Follow(Box::new(proven))),
    );
    sim.commit(scratch.into_txn());
    rotates(&mut sim, 2);
    follows(
        &mut sim,
        2,
        FollowedRepository {
            reference: "typo".into(),
            ..FollowedRepository::default()
        },
    );
    rotates(&mut sim, 3);
    assert!(roles(&sim.state, id(1)).is_ok());
}
