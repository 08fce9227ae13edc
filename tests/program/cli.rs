//! The binary as an operator meets it without a daemon: help, wrong usage, exit codes.

use std::process::{Command, Output};

fn rswarm(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_rswarm"))
        .args(args)
        .env_remove("RSWARM_SOCKET")
        .output()
        .expect("it runs")
}

#[test]
fn help_names_the_commands_and_the_exit_codes() {
    let out = rswarm(&["--help"]);
    let text = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success());
    for word in ["Common Commands:", "swarm", "secret", "demo", "3 paused"] {
        assert!(text.contains(word), "{word} in:\n{text}");
    }
}

#[test]
fn the_short_help_has_the_common_options_and_the_long_help_all() {
    for (flag, is_short) in [("-h", true), ("--help", false)] {
        let out = rswarm(&["stack", "deploy", flag]);
        let text = String::from_utf8_lossy(&out.stdout);
        assert!(out.status.success() && text.contains("--prune"), "{text}");
        assert_eq!(
            text.contains("\nExample: rswarm stack deploy "),
            is_short,
            "{text}"
        );
        assert_ne!(text.contains("--set-json"), is_short, "{text}");
    }
}

#[test]
fn without_a_daemon_a_command_says_what_to_do() {
    let out = rswarm(&["--socket", "/nonexistent/rswarm.sock", "service", "ls"]);
    let text = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1));
    assert!(
        text.contains("rswarm daemon") && text.contains("/nonexistent/rswarm.sock"),
        "{text}"
    );
    assert!(!text.contains("panicked"));
}

#[test]
fn wrong_usage_has_a_code_of_its_own() {
    for line in [
        "service nosuch",
        "--nosuch",
        "service create",
        "stack deploy shop",
        "stack deploy -c shop.yml",
        "stack config",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(rswarm(&words).status.code(), Some(125), "{line}");
    }
}

#[test]
fn a_wrong_value_is_wrong_usage_and_its_flag_is_named() {
    for (line, flag, hint) in [
        ("service create --mode repliated x", "--mode", "global-job"),
        (
            "service create --restart-condition always x",
            "--restart-condition",
            "on-failure",
        ),
        (
            "service create --rollback-failure-action rollback x",
            "--rollback-failure-action",
            "continue",
        ),
        (
            "service create --update-order first x",
            "--update-order",
            "stop-first",
        ),
        ("service create --endpoint-mode vpi x", "--endpoint-mode", "dnsrr"),
        (
            "service create --restart-delay 5 x",
            "--restart-delay",
            "such as 1m30s",
        ),
        (
            "service create --limit-memory 5x x",
            "--limit-memory",
            "such as 64m",
        ),
        (
            "service create --memory-swap -2 x",
            "--memory-swap",
            "such as 64m",
        ),
        (
            "service create --reserve-cpu half x",
            "--reserve-cpu",
            "such as 0.5",
        ),
        (
            "service create --publish 80/tpc x",
            "--publish",
            "use tcp, udp or sctp",
        ),
        ("service create --health-tcp 0 x", "--health-tcp", "1 to 65535"),
        (
            "service create --on-disconnect stop x",
            "--on-disconnect",
            "stop-after=30s",
        ),
        ("service update --publish-rm x web", "--publish-rm", "8080:80/tcp"),
        ("node update --availability off h1", "--availability", "drain"),
        ("node update --role boss h1", "--role", "manager"),
        ("swarm join-token boss", "<worker|manager>", "manager"),
        (
            "swarm init --dispatcher-heartbeat 1",
            "--dispatcher-heartbeat",
            "is not a duration",
        ),
        ("logs --tail some web.1", "--tail", "all"),
        ("logs --since yesterday web.1", "--since", "write 10m"),
        ("build --progress loud .", "--progress", "plain"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let out = rswarm(&words);
        let text = String::from_utf8_lossy(&out.stderr);
        assert_eq!(out.status.code(), Some(125), "{line}: {text}");
        assert!(text.contains(flag) && text.contains(hint), "{line}: {text}");
    }
}

#[test]
fn words_that_docker_users_write_are_known() {
    for line in [
        "service create --update-order start-first --restart-condition any --endpoint-mode dnsrr --memory-swap -1 x",
        "service create --mode global-job --restart-window 0 --limit-cpu .5 --limit-memory 1.5GB -p 53:53/UDP x",
        "service logs --tail -1 web",
        "build --progress rawjson --network bridge .",
        "node update --availability=drain --role worker h1",
    ] {
        let line = line.replace("--tail -1", "--tail=-1");
        let words = ["-H", "/nonexistent/rswarm.sock"]
            .into_iter()
            .chain(line.split(' '));
        let out = rswarm(&words.collect::<Vec<_>>());
        // It was read, and there is no daemon to ask.
        let text = String::from_utf8_lossy(&out.stderr);
        assert_eq!(out.status.code(), Some(1), "{line}: {text}");
    }
}

#[test]
fn stack_files_are_checked_before_anything_is_asked_of_the_daemon() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("bad.yml");
    std::fs::write(&file, "services:\n  web:\n    imgae: x\n    ports: [x]\n").expect("written");
    let path = file.display().to_string();
    let out = rswarm(&["stack", "deploy", "-c", &path, "shop"]);
    let text = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1));
    for part in [
        format!("{path}:3:5: services.web.imgae: there is no such key; did you mean image?"),
        format!("{path}:4:13: services.web.ports[0]"),
    ] {
        assert!(text.contains(&part), "{part} in:\n{text}");
    }
    let out = rswarm(&["stack", "deploy", "-c", "/nonexistent.yml", "shop"]);
    let text = String::from_utf8_lossy(&out.stderr);
    assert!(text.contains("read /nonexistent.yml"), "{text}");
}

#[test]
fn a_file_beyond_its_bound_is_refused_and_not_cut() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("stack.yml");
    std::fs::write(&file, "services: {web: {image: x, env_file: big.env}}").expect("written");
    let line = "A=aaaaaaaaaaaaaaaaaaaaaaaaaaaaa\n";
    std::fs::write(
        dir.path().join("big.env"),
        line.repeat((4 << 20) / line.len() + 1),
    )
    .expect("written");
    let out = rswarm(&["stack", "deploy", "-c", &file.display().to_string(), "shop"]);
    let text = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1));
    assert!(text.contains("it has more than 4194304 bytes"), "{text}");
}

#[test]
fn stack_config_prints_the_long_form() {
    let shop = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop/stack.yml");
    let out = rswarm(&["stack", "config", "-c", shop]);
    let text = String::from_utf8_lossy(&out.stdout);
    assert!(out.status.success());
    for part in ["image: shop/web:v1", "published: 18080", "monitor: 200ms"] {
        assert!(text.contains(part), "{part} in:\n{text}");
    }
    let out = rswarm(&["stack", "config", "--skip-interpolation", "-c", shop]);
    assert!(String::from_utf8_lossy(&out.stdout).contains("shop/web:${VERSION:-v1}"));
}

#[test]
fn compose_config_prints_what_compose_prints() {
    let case = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/cases/default-network");
    let record = std::fs::read_to_string(format!("{case}/config.txt")).expect("the case has a record");
    let file = format!("{case}/compose.yaml");
    let printed = |words: &[&str]| {
        let out = rswarm(&[&["compose", "-p", "st", "-f", &file, "config"], words].concat());
        String::from_utf8_lossy(&out.stdout).into_owned()
    };
    let (yaml, json) = (printed(&[]), printed(&["--format", "json"]));
    assert_eq!(
        format!("=== default-network: config\n{yaml}=== default-network: config --format json\n{json}\n"),
        record
    );
}

#[test]
fn the_binary_is_static() {
    let out = Command::new("ldd").arg(env!("CARGO_BIN_EXE_rswarm")).output();
    let out = out.expect("this test needs ldd");
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&out.stdout),
        String::from_utf8_lossy(&out.stderr)
    );
    assert!(
        text.contains("not a dynamic") || text.contains("statically linked"),
        "{text}"
    );
}

#[test]
fn a_secret_that_is_too_large_is_refused_with_its_true_size() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("big");
    std::fs::write(&file, vec![0; 600_000]).expect("written");
    let out = rswarm(&["secret", "create", "big", &file.display().to_string()]);
    let text = String::from_utf8_lossy(&out.stderr);
    assert!(
        text.contains("has 600000 bytes, but a secret can have at most 511999"),
        "{text}"
    );
}
