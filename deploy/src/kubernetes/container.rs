//! Rewrites the process of a container: command, privileges, probes and hooks.

use super::field::Field;
use super::resources;
use crate::node::YamlNode;

/// The keys of a container, without its variables and mounts. `pod` is the spec of its pod.
pub(super) fn read(container: Field<'_>, pod: Field<'_>) -> YamlNode {
    let mut node = YamlNode::mapping(container.at());
    let out = &mut node;
    let (image, policy) = (
        container.get("image").required(),
        container.get("imagePullPolicy"),
    );
    // After a problem, any name avoids a second message.
    out.put("image", image.at(), image.text().unwrap_or("missing"));
    let name = image.or_empty().rsplit('/').next().unwrap_or_default();
    let is_latest = !name.contains(':') || name.ends_with(":latest");
    match policy.word(&["IfNotPresent", "Always", "Never"]) {
        "IfNotPresent" if is_latest && policy.is_empty() => out.put("pull_policy", image.at(), "always"),
        "IfNotPresent" => {}
        word => out.put("pull_policy", policy.at(), &word.to_lowercase()),
    }
    container.get("command").texts_to(out, "entrypoint");
    container.get("args").texts_to(out, "command");
    container.get("workingDir").copy_to(out, "working_dir");
    container.get("tty").flag_to(out, "tty", "true");
    container.get("stdin").flag_to(out, "stdin_open", "true");
    pod.get("terminationGracePeriodSeconds")
        .seconds_to(out, "stop_grace_period", 30);
    pod.get("hostPID").flag_to(out, "pid", "host");
    pod.get("hostIPC").flag_to(out, "ipc", "host");
    security(container.get("securityContext"), pod.get("securityContext"), out);
    resources::write(container, out);
    // A manifest cannot ask for open files, and the default of 1,024 is too few for a database. The hard limit is the default one.
    out.put("ulimits.nofile.soft", container.at(), "65536");
    out.put("ulimits.nofile.hard", container.at(), "524288");
    lifecycle(container.get("lifecycle"), out);
    for (key, path) in [
        ("livenessProbe", "healthcheck"),
        ("readinessProbe", "readiness"),
        ("startupProbe", "startup"),
    ] {
        let field = container.get(key);
        if !field.is_empty() {
            probe(field, container, path == "readiness", out.child(path, field.at()));
            // A probe over the network is cheap, and early failures do not count.
            if path != "healthcheck" && !field.get("exec").is_set() {
                out.put_pair(path, field.at(), "start_interval", "200ms");
            }
        }
    }
    // Kubernetes never runs the check of the image.
    let liveness = if out.get("healthcheck").is_some() {
        "healthcheck.assume_healthy"
    } else {
        "healthcheck.disable"
    };
    out.put(liveness, container.at(), "true");
    node
}

fn security<'a>(own: Field<'a>, of_pod: Field<'a>, out: &mut YamlNode) {
    let inherited = |key| {
        let (own, of_pod) = (own.get(key), of_pod.get(key));
        if own.is_empty() {
            return of_pod;
        }
        of_pod.accept();
        own
    };
    for (key, path) in [("runAsUser", "user"), ("runAsGroup", "primary_group")] {
        let field = inherited(key);
        if let Some(id) = field.number() {
            out.put(path, field.at(), &id.to_string());
        }
    }
    for gid in of_pod
        .get("supplementalGroups")
        .items()
        .into_iter()
        .filter_map(Field::number)
    {
        out.push_text("group_add", of_pod.at(), &gid.to_string());
    }
    if !of_pod.get("fsGroup").is_empty() {
        of_pod.get("fsGroup").number_to(out, "fs_group", 0);
    }
    inherited("runAsNonRoot").flag_to(out, "non_root", "true");
    own.get("privileged").flag_to(out, "privileged", "true");
    own.get("readOnlyRootFilesystem")
        .flag_to(out, "read_only", "true");
    own.get("capabilities").get("add").texts_to(out, "cap_add");
    own.get("capabilities").get("drop").texts_to(out, "cap_drop");
    let mut option = |text: &str| out.push_text("security_opt", own.at(), text);
    if own.get("allowPrivilegeEscalation").flag() == Some(false) {
        option("no-new-privileges");
    }
    if inherited("seccompProfile")
        .get("type")
        .word(&["RuntimeDefault", "Unconfined"])
        == "Unconfined"
    {
        option("seccomp=unconfined");
    }
    let apparmor = inherited("appArmorProfile");
    match apparmor
        .get("type")
        .word(&["RuntimeDefault", "Unconfined", "Localhost"])
    {
        "Unconfined" => option("apparmor=unconfined"),
        "Localhost" => option(&format!(
            "apparmor={}",
            apparmor.get("localhostProfile").required().or_empty()
        )),
        _ => {}
    }
}

fn lifecycle(hooks: Field<'_>, out: &mut YamlNode) {
    hooks.get("stopSignal").copy_to(out, "stop_signal");
    for (key, path) in [("postStart", "post_start"), ("preStop", "pre_stop")] {
        let (hook, mut node) = (hooks.get(key), YamlNode::mapping(hooks.at()));
        hook.get("exec").get("command").texts_to(&mut node, "command");
        if let Some(seconds) = hook.get("sleep").get("seconds").number() {
            hook.get("sleep").warn("needs the program sleep in the image");
            node.put("command", hook.at(), &format!("sleep {seconds}"));
        }
        if !node.entries().is_empty() {
            out.push(path, node);
        }
    }
}

fn probe(probe: Field<'_>, container: Field<'_>, is_readiness: bool, out: &mut YamlNode) {
    let at = probe.at();
    let handlers = ["exec", "httpGet", "tcpSocket", "grpc"].map(|key| probe.get(key));
    if handlers.iter().filter(|handler| handler.is_set()).count() != 1 {
        probe.problem("needs exactly one of exec, httpGet, tcpSocket and grpc");
    }
    let [exec, http, tcp, grpc] = handlers;
    if exec.is_set() {
        out.push_text("test", at, "CMD");
        exec.get("command").required().texts_to(out, "test");
    }
    for (handler, path) in [(http, "http.port"), (tcp, "tcp"), (grpc, "grpc.port")] {
        if handler.is_set() {
            // After a problem, any port avoids a second message.
            out.put(
                path,
                handler.at(),
                &port(handler.get("port").required(), container)
                    .unwrap_or(1)
                    .to_string(),
            );
        }
    }
    grpc.get("service").copy_to(out, "grpc.service");
    if http.is_set() {
        let path = http.get("path").or_empty();
        out.put(
            "http.path",
            http.at(),
            &format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        );
        if http.get("scheme").word(&["HTTP", "HTTPS"]) == "HTTPS" {
            out.put("http.scheme", http.at(), "https");
        }
        for header in http.get("httpHeaders").items() {
            out.push(
                "http.headers",
                YamlNode::of(
                    header.at(),
                    &["name", "value"].map(|key| (key, header.get(key).or_empty())),
                ),
            );
        }
    }
    // Kubernetes takes 0 for the default.
    let number = |key, default| probe.get(key).number().filter(|n| *n > 0).unwrap_or(default);
    for (key, path, default) in [
        ("initialDelaySeconds", "delay", 0),
        ("periodSeconds", "interval", 10),
        ("timeoutSeconds", "timeout", 1),
    ] {
        out.put(path, at, &format!("{}s", number(key, default)));
    }
    out.put("retries", at, &number("failureThreshold", 3).to_string());
    match number("successThreshold", 1) {
        1 => {}
        n if is_readiness => out.put("successes", at, &n.to_string()),
        _ => probe.get("successThreshold").problem("must be 1 for this probe"),
    }
}

/// A port that is given by its number or its name.
fn port(field: Field<'_>, container: Field<'_>) -> Option<u16> {
    let name = field.text()?;
    let mut ports = container.get("ports").items().into_iter();
    let named = ports.find(|port| port.get("name").text() == Some(name));
    if named.is_none() && !name.parse::<u32>().is_ok_and(|number| number > 0) {
        field.problem(&format!(
            "the container has no port {name}: add it to ports, or write its number"
        ));
        return None;
    }
    named.map_or(field, |port| port.get("containerPort")).port()
}
