//! Rows of Traefik's settings, and the routes that they become.

use deploy::{
    Files, FolderEntry, Problem, Project, ProjectNode, ReadError, Source, StackEnvironment, TraefikInputs,
};
use model::spec::Reading;
use serde_json::{Value, json};

/// A machine with these paths and texts. The files in `/named` are given as Traefik's configuration.
struct ListedFiles<'a>(&'a [(&'a str, &'a str)]);

impl Files for ListedFiles<'_> {
    fn read(&self, path: &str, _: usize) -> Result<Vec<u8>, ReadError> {
        let found = self.0.iter().find(|file| file.0 == path);
        found
            .map(|file| file.1.as_bytes().to_vec())
            .ok_or(ReadError::Missing)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        if !path.starts_with("/src/endless") {
            return Err(ReadError::IsNoFolder);
        }
        Ok(vec![FolderEntry {
            name: "a".into(),
            kind: deploy::EntryKind::Folder,
            mode: 0,
            uid: 0,
            gid: 0,
        }])
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

fn loaded(text: String, files: &dyn Files) -> deploy::Compose {
    let name = "stack.yml".into();
    let project = Project {
        reading: Reading::Swarm,
        sources: &[Source { name, text }],
        folder: "/src",
        home: "/home",
        vars: &|_| None,
        interpolate: true,
        profiles: &deploy::ChosenProfiles::default(),
        files,
    };
    deploy::load(&project).unwrap()
}

/// Converts a service `app` with the router `r` for `a.test`, beside the service `traefik` if that is not empty. Labels are separated
/// by `; `, and `r.`, `m.` and `s.` abbreviate their keys. The labels after `deploy` are `deploy.labels`, and those after `sso` belong to a second service.
/// Returns the service and the warnings, or null and the problems.
fn converted(labels: &str, traefik: &str, files: &[(&str, &str)]) -> (Value, String) {
    let mut all = Vec::new();
    if !labels.starts_with("tcp") && !labels.starts_with("frontend") {
        all.push("traefik.http.routers.r.rule=Host(`a.test`)".to_owned());
    }
    if labels.starts_with("m.") {
        all.push("traefik.http.routers.r.middlewares=m".to_owned());
    }
    for label in labels.replace('$', "$$").split_terminator("; ") {
        all.push(match label.split_once('.') {
            Some(("r" | "q", _)) => format!("traefik.http.routers.{label}"),
            Some(("m" | "n", _)) => format!("traefik.http.middlewares.{label}"),
            Some(("s", rest)) => format!("traefik.http.services.s.loadbalancer.{rest}"),
            _ => format!("traefik.{label}"),
        });
    }
    let mut services = all.split(|label| label == "traefik.sso");
    let mut places = services.next().unwrap().split(|label| label == "traefik.deploy");
    let mut app = json!({"image": "x", "labels": places.next()});
    if let Some(labels) = places.next() {
        app["deploy"] = json!({"labels": labels});
    }
    let mut text = format!("services:\n  app: {app}\n");
    if let Some(labels) = services.next() {
        text.push_str(&format!("  sso: {}\n", json!({"image": "x", "labels": labels})));
    }
    if !traefik.is_empty() {
        text.push_str(&format!("  traefik: {{image: traefik, {traefik}}}\n"));
    }
    let named = files.iter().filter(|file| file.0.starts_with("/named"));
    let paths: Vec<String> = named.map(|file| file.0.to_owned()).collect();
    let (folder, home, files) = ("/src", "/home", &ListedFiles(files));
    let vars: deploy::Vars<'_> = &|_| None;
    let mut compose = loaded(text, files);
    let lines = |all: &[Problem]| Vec::from_iter(all.iter().map(Problem::to_string)).join("\n");
    if let Err(problems) = compose.replace_traefik(&TraefikInputs {
        paths: &paths,
        folder,
        home,
        vars,
        files,
    }) {
        return (Value::Null, lines(&problems));
    }
    let from = StackEnvironment {
        folder,
        home,
        vars,
        files,
        stored: &[],
        node: ProjectNode::Unknown,
    };
    compose.convert("st", &from).expect(labels);
    let output: Value = serde_yaml::from_str(&compose.to_yaml()).unwrap();
    (output["services"]["app"].clone(), lines(compose.warnings()))
}

/// `wanted` is `refused: TEXT`, or the routes without the host `a.test` and the usual timeout. After ` # ` may follow a part of a warning.
fn check(labels: &str, traefik: &str, files: &[(&str, &str)], wanted: &str) {
    let (service, said) = converted(labels, traefik, files);
    let row = format!("{labels:.300} {traefik}\n{service}\n{said}");
    if let Some(text) = wanted.strip_prefix("refused: ") {
        assert!(service.is_null() && said.contains(text), "{row}");
        return;
    }
    let (routes, warning) = wanted.split_once(" # ").unwrap_or((wanted, ""));
    let mut routes: Vec<Value> = serde_yaml::from_str(&format!("[{routes}]")).unwrap();
    for route in routes.iter_mut().filter(|route| route.get("host").is_none()) {
        route["host"] = json!("a.test");
    }
    for route in &mut routes {
        if route.get("redirect_to").is_none() && route["protocol"] != "tcp" {
            route["timeout"] = json!("1h0m0s");
        }
    }
    assert!(!service.is_null() && said.contains(warning), "{row}");
    assert_eq!(
        service["routes"].as_array().cloned().unwrap_or_default(),
        routes,
        "{row}"
    );
}

/// Checks rows of two lines: the labels, and the result.
fn check_labels(rows: &str) {
    let lines: Vec<&str> = rows.trim().lines().map(str::trim).collect();
    for row in lines.chunks(2) {
        check(row[0], "", &[], row[1]);
    }
}

/// The keys of a Traefik with a public entry point `e`, and with further flags.
fn traefik_with(flags: &str) -> String {
    format!("ports: ['443:443'], command: '--providers.docker --entrypoints.e.address=:443 {flags}'")
}

#[test]
fn labels_become_keys_of_routes() {
    check_labels(
        r"
        m.basicauth.users=a:b; m.basicauth.removeheader=true
            {auth: {basic: m-users}, headers: {request: {authorization: ''}}}
        m.headers.frameDeny=true; m.headers.customFrameOptionsValue=SAMEORIGIN; m.headers.customResponseHeaders.Server=
            {headers: {response: {x-frame-options: SAMEORIGIN, server: ''}}}
        m.headers.referrerPolicy=no-referrer; n.headers.referrerPolicy=origin; r.middlewares=m,n
            {headers: {response: {referrer-policy: no-referrer}}}
        m.headers.stsSeconds=30; m.headers.stsPreload=true
            {hsts: {max_age: 30s, preload: true}}
        m.headers.accessControlAllowOriginList=*; m.headers.accessControlAllowCredentials=true
            {cors: {origins: ['*'], methods: [GET, HEAD, POST], headers: [Accept]}}
        m.compress=true
            {compress: true}
        m.compress.excludedContentTypes=text/html
            {} # all texts or none
        m.ratelimit.average=5
            {rate_limit: {average: 5, period: 1s, burst: 1}}
        m.buffering.maxRequestBodyBytes=2000
            {max_body: '2000'}
        m.errors.status=500-599; m.errors.service=s; m.errors.query=/{status}; s.server.port=81
            {port: 81, error_pages: [{status: 500-599, url: 'http://app:81/{status}'}]}
        m.addprefix.prefix=/x
            {add_prefix: /x}
        m.replacepathregex.regex=^/x/(.*); m.replacepathregex.replacement=/y/$1; r.rule=PathPrefix(`/x`)
            {host: '*', path: /x, strip_path: true, add_prefix: /y, headers: {request: {x-forwarded-prefix: ''}}} # get /y for /x itself
        m.replacepathregex.regex=^/x/(.*); m.replacepathregex.replacement=/y/$1; r.rule=Host(`a.test`) && PathPrefix(`/z`)
            {path: /z}
        m.replacepathregex.regex=/x/(.*); m.replacepathregex.replacement=/y/$1; r.rule=Host(`a.test`) && PathPrefix(`/z`)
            refused: only its own path
        m.stripprefix.prefixes=/x; r.rule=Host(`a.test`) && PathPrefix(`/x/api`)
            {path: /x/api, strip_path: true, add_prefix: /api, headers: {request: {x-forwarded-prefix: /x}}}
        r.rule=HostRegexp(`^.+\.a\.test$`)
            {host: '*.a.test'} # further labels
        r.entrypoints=websecure; q.rule=Host(`a.test`); q.entrypoints=web
            {} # redirects plain HTTP
        m.redirectregex.regex=^https://a.test/(.*); m.redirectregex.replacement=https://b.test/$1
            {redirect_to: b.test} # is temporary
        m.stripprefix.prefixes=/x,/y; n.ipallowlist.sourcerange=10.0.0.0/8; r.middlewares=m,n
            {allow: [10.0.0.0/8]}, {path: /x, strip_path: true, allow: [10.0.0.0/8]}, {path: /y, strip_path: true, allow: [10.0.0.0/8]}
        m.stripprefix.prefixes=/x/y; r.rule=Host(`a.test`) && !PathPrefix(`/x`); q.rule=Host(`a.test`) && PathPrefix(`/x`)
            {path: /x}, {}
        m.stripprefix.prefixes=/x/y; q.rule=Host(`a.test`) && PathPrefix(`/x/`); q.middlewares=n; n.basicauth.users=a:b
            refused: Traefik prefers
        m.redirectregex.regex=https://(.*)/.well-known/a; m.redirectregex.replacement=https://${1}/d; r.entrypoints=web
            {tls: 'off'}
        m.redirectregex.regex=https://(.*)/.well-known/(a|b); m.redirectregex.replacement=https://${1}/d
            {path: /.well-known/a, exact: true, redirect_to: 'https://a.test/d'}, {path: /.well-known/b, exact: true, redirect_to: 'https://a.test/d'}, {}
        m.redirectregex.regex=^(.*)/x$; m.redirectregex.replacement=$1/x/
            {} # end with the slash
        m.stripprefix.prefixes=/x; r.rule=Host(`a.test`) && PathPrefix(`/x`)
            {path: /x, strip_path: true} # redirects GET /x to /x/
        r.rule=Host(`a.test`) && Path(`/x`) && (ClientIP(`10.0.0.0/8`) || ClientIP(`11.0.0.0/8`))
            {path: /x, exact: true, allow: [10.0.0.0/8, 11.0.0.0/8]}
        r.rule=Host(`a.test`) && !PathPrefix(`/x`); q.rule=Host(`a.test`) && PathPrefix(`/x`)
            {path: /x}, {}
        r.priority=5; q.priority=5; q.rule=Host(`a.test`) && Path(`/x`)
            {path: /x, exact: true}, {} # same priority
        m.stripprefix.prefixes=/x; r.middlewares=m,n; r.rule=PathPrefix(`/x`); n.redirectregex.regex=^(.*)/x$; n.redirectregex.replacement=$1/x/
            {host: '*', path: /x, strip_path: true} # redirects GET /x to /x/
        m.addprefix.prefix=/y; r.middlewares=m,n; n.redirectregex.regex=^(.*)/x$; n.redirectregex.replacement=$1/x/
            {add_prefix: /y} # end with the slash
        s.sticky.cookie.sameSite=none
            {sticky: true} # SameSite=Lax
        s.server.scheme=https
            {task_tls: true} # checks the certificate
        tcp.routers.t.rule=HostSNI(`a.test`); tcp.routers.t.tls.passthrough=true
            {protocol: tcp, tls: passthrough}
    ",
    );
    let slash = "r.rule=PathPrefix(`/x`); r.middlewares=m,n; m.redirectregex.regex=^(.*)/x$; m.redirectregex.replacement=$1/x/; n.stripprefix.prefixes=/x";
    let (service, said) = converted(slash, "", &[]);
    assert!(!service.is_null() && !said.contains("/x/"), "{said}");
    let (service, _) = converted("m.forwardauth.address=http://app:81/check", "", &[]);
    assert_eq!(
        service["logins"],
        json!({"m": {"forward": "http://app:81/check"}})
    );
}

#[test]
fn the_usual_forward_logins_are_converted() {
    check_labels(
        r"
        m.forwardauth.address=http://app:9000/o/auth; port=9000; q.rule=Host(`a.test`) && PathPrefix(`/o/`)
            {path: /o, port: 9000}, {port: 9000, auth: {forward: 'http://app:9000/o/auth'}} # lowest port
        m.forwardauth.address=https://b.test/auth; sso; q.rule=Host(`b.test`); q.middlewares=n; n.headers.frameDeny=false; s.server.port=81
            {auth: {forward: 'http://sso:81/auth'}}
        m.forwardauth.address=https://b.test/auth; sso; q.rule=Host(`b.test`); q.middlewares=n; n.addprefix.prefix=/x; s.server.port=81
            refused: a login must be
        m.errors.status=401-403; m.errors.service=s; m.errors.query=/oauth2/sign_in?rd={url}; m.errors.statusRewrites.401=302; s.server.port=81
            {port: 81, error_pages: [{status: 401-403, url: 'http://app:81/oauth2/sign_in?rd={url}'}]}
        m.errors.status=400-499; m.errors.service=s; s.server.port=81
            {port: 81, error_pages: [{status: 400-499, url: 'http://app:81/'}]} # all clients get 302
        m.errors.status=401; m.errors.service=s; m.errors.statusRewrites.401=200
            refused: write 302
        r.rule=HostRegexp(`{sub:[A-Za-z0-9](?:[A-Za-z0-9\-]{0,61}[A-Za-z0-9])?}.a.test`); r.ruleSyntax=v2
            {host: '*.a.test'}
        r.entrypoints=web; r.middlewares=n,m; n.headers.customRequestHeaders.X-Forwarded-Proto=https; m.forwardauth.address=http://app:81/
            {tls: 'off', auth: {forward: 'http://app:81/'}, headers: {request: {x-forwarded-proto: https}}} # --trusted-proxies
        r.entrypoints=web; r.middlewares=n,m; n.headers.customRequestHeaders.X-Forwarded-Proto=https
            {tls: 'off', auth: {use: m}, headers: {request: {x-forwarded-proto: https}}} # --trusted-proxies
        m.forwardauth.address=http://server:9000/a; m.forwardauth.authResponseHeaders=X-A,X-B
            {auth: {use: m}} # logins: {m: {forward: 'http://server:9000/a', headers: [X-A, X-B]}}
        m.forwardauth.address=http://app:81/; s.passHostHeader=false
            {auth: {forward: 'http://app:81/'}, headers: {request: {host: app}}}
        m.forwardauth.address=https://c.test/auth; sso; q.rule=Host(`b.test`); s.server.port=81
            refused: a login must be
        m.forwardauth.address=https://b.test/auth; q.rule=Host(`b.test`); s.server.port=81
            refused: a login must be
        m.forwardauth.address=https://b.test/oauth2/auth; http.routers.w.rule=PathPrefix(`/oauth2/`); sso; q.rule=Host(`b.test`); s.server.port=81
            refused: a login must be
        m.forwardauth.address=http://app:81/; q.rule=PathPrefix(`/oauth2/`)
            {host: '*', path: /oauth2}, {auth: {forward: 'http://app:81/'}}, {path: /oauth2}
        m.forwardauth.address=http://app:81/; q.rule=PathPrefix(`/oauth2/`); q.priority=1
            {host: '*', path: /oauth2}, {auth: {forward: 'http://app:81/'}}
    ",
    );
}

#[test]
fn the_path_of_a_login_reaches_the_hosts_of_other_stacks() {
    let stack = |rule: &str| {
        let labels = json!({"traefik.http.routers.b.rule": rule});
        format!("services: {{b: {{image: x, labels: {labels}}}}}")
    };
    let (site, login) = (stack("Host(`b.test`)"), stack("PathPrefix(`/oauth2`)"));
    check(
        "q.rule=PathPrefix(`/oauth2`)",
        "",
        &[("/named/s.yml", site.as_str())],
        "{host: '*', path: /oauth2}, {}, {path: /oauth2}, {host: b.test, path: /oauth2}",
    );
    let files = [("/named/s.yml", login.as_str())];
    check(
        "r.middlewares=sso",
        "",
        &files,
        "{auth: {use: sso}} # for a.test/oauth2",
    );
    check("", "", &files, "{} # for a.test/oauth2");
    let blocker = stack("PathPrefix(`/private`)");
    check(
        "",
        "",
        &[("/named/s.yml", blocker.as_str())],
        "{maintenance: true} # may prefer",
    );
}

#[test]
fn a_protection_in_labels_is_never_dropped() {
    check_labels(
        r"
        r.middlewares=sso@docker
            {auth: {use: sso}} # stays closed
        m.forwardauth.address=http://elsewhere/
            {auth: {use: m}} # stays closed
        r.middlewares=sso@file
            {maintenance: true} # stays closed
        r.middlewares=sso,office
            {maintenance: true} # office is unknown
        r.entrypoints=vpn
            {maintenance: true} # another port
        r.tls.options=strict@file
            {maintenance: true} # certificates of clients
        m.redirectscheme.scheme=https; q.rule=Host(`a.test`) && PathPrefix(`/x`); q.tls=true
            {path: /x}
        m.redirectscheme.scheme=https; r.service=noop@internal
            refused: only redirects
        m.basicauth.users=a:b; r.rule=PathPrefix(`/admin/`); q.rule=Host(`a.test`)
            {host: '*', path: /admin, auth: {basic: m-users}}, {}, {path: /admin, auth: {basic: m-users}}
        r.rule=Host(`a.test`) && !PathPrefix(`/admin`)
            refused: leaves out /admin
        m.redirectregex.regex=^https://a.test/admin; m.redirectregex.replacement=https://a.test/no
            refused: can only redirect
        m.ipallowlist.sourcerange=10.0.0.0/8; q.rule=Host(`a.test`) && PathPrefix(`/pub/`)
            {path: /pub}, {allow: [10.0.0.0/8]} # both /pub and /pub/
        m.redirectregex.regex=^https://(.*)/admin$; m.redirectregex.replacement=https://a.test/no
            refused: can only redirect
        m.redirectregex.regex=/secret.txt$; m.redirectregex.replacement=https://a.test/no
            refused: can only redirect
        q.rule=Host(`a.test`); r.priority=100; http.routers.x.rule=Host(`a.test`) && PathPrefix(`/x`)
            refused: Traefik prefers
        r.rule=PathRegexp(`^/admin./`)
            refused: is a pattern
        m.redirectregex.regex=^https://a\.te(.*); m.redirectregex.replacement=https://b.te$1
            refused: can only redirect
        r.rule=Host(`*`)
            refused: may match nothing
        m.headers.allowedHosts=b.test
            refused: keeps clients from a.test
        m.basicauth.users=a:b; m.basicauth.headerField=X-User
            refused: cannot express
        m.plugin.guard.enabled=true
            refused: cannot express
        m.addprefix.prefix=/admin; n.forwardauth.address=http://app/; r.middlewares=m,n
            refused: list it first
        tcp.routers.t.rule=HostSNI(`a.test`); tcp.routers.t.tls=true; tcp.routers.t.middlewares=office@file
            refused: is unknown
    ",
    );
}

#[test]
fn each_static_setting_is_followed_or_refused() {
    let office = "n.ipallowlist.sourcerange=10.0.0.0/8";
    let zone = "--providers.docker.constraints=Label(`traefik.tags`,`a`)";
    for (labels, flags, wanted) in [
        ("", "--log.level=INFO --api", "{}"),
        ("", "--entrypoints.e.new=1", "refused: may protect"),
        ("", "--entrypoints.e.http.sanitizePath=true", "{}"),
        ("", "--entrypoints.e.http.sanitizePath=false", "{raw_path: true}"),
        ("", "--providers.redis", "refused: may protect"),
        (
            "",
            "\"--entryPoints=Name:e Auth.Basic.Users:a:b\"",
            "refused: may protect",
        ),
        ("", "--providers.docker.exposedByDefault=0", " # not enabled"),
        ("", zone, " # constraints"),
        ("tags=a", zone, "{}"),
        (
            office,
            "--entrypoints.e.http.middlewares n@docker",
            "{allow: [10.0.0.0/8]}",
        ),
        ("", "--configFile=/t.yml", "{maintenance: true} # static"),
        (
            "",
            "--providers.file.directory=/d",
            "{maintenance: true} # dynamic",
        ),
        (
            "s.server.scheme=https",
            "--serversTransport.insecureSkipVerify",
            "{task_tls: {insecure_skip_verify: true}}",
        ),
        (
            "",
            "--entrypoints.e.proxyProtocol.trustedIPs=::1",
            "{} # --proxy-protocol ::1",
        ),
        (
            "",
            "--entrypoints.e.forwardedHeaders.trustedIPs=::1",
            "{} # --trusted-proxies ::1 --proxies-read-http",
        ),
        (
            "",
            "--certificatesResolvers.a.acme.email=a@b",
            "{} # --acme letsencrypt --acme-email a@b",
        ),
        (
            "",
            "--serversTransport.forwardingTimeouts.responseHeaderTimeout=9s",
            "{} # timeout: 1h",
        ),
        ("", "--ping", "{} # --health-path"),
    ] {
        check(labels, &traefik_with(flags), &[], wanted);
    }
    for (port, wanted) in [
        ("10.8.0.1:443:443", "refused: one address"),
        ("443:443/udp", "refused: no published port"),
        ("8443:443", "{maintenance: true}"),
    ] {
        check("", &traefik_with("").replace("443:443", port), &[], wanted);
    }
}

#[test]
fn a_router_without_tls_stays_at_plain_http() {
    let secure = "q.rule=Host(`a.test`) && PathPrefix(`/x`); q.tls=true";
    for (labels, flags, wanted) in [
        ("", "", "{tls: 'off'}"),
        ("", "--entrypoints.e.http.tls", "{}"),
        ("", "--entrypoints.w.http.redirections.entrypoint.to=e", "{}"),
        (
            "m.headers.customRequestHeaders.X-Forwarded-Proto=https",
            "",
            "{tls: 'off', headers: {request: {x-forwarded-proto: https}}}",
        ),
        (secure, "", "{path: /x}, {} # redirects plain HTTP"),
    ] {
        let traefik = traefik_with(&format!("--entrypoints.w.address=:80 {flags}"));
        check(labels, &traefik.replace("['443", "['80:80', '443"), &[], wanted);
    }
}

#[test]
fn each_provider_reads_only_its_own_labels() {
    let (both, second) = (
        "deploy; q.rule=Host(`b.test`)",
        "{host: b.test} # app.labels: are left out",
    );
    let office = "deploy; n.ipallowlist.sourcerange=10.0.0.0/8";
    for (labels, flags, wanted) in [
        (both, "", "{} # deploy.labels: are left out"),
        (both, "--providers.docker.swarmMode", second),
        (both, "--providers.docker=false --providers.swarm", second),
        (both, "--providers.swarm", "{}, {host: b.test}"),
        (both, "--providers.swarm.exposedByDefault=false", "{}"),
        ("enable=false; deploy; enable=true", "", " # not enabled"),
        (
            "deploy; tags=a",
            "--providers.docker.constraints=Label(`traefik.tags`,`a`)",
            " # constraints",
        ),
        (
            &format!("r.middlewares=n; {office}"),
            "--providers.swarm",
            "{auth: {use: 'n'}}",
        ),
        (
            &format!("r.middlewares=n@swarm; {office}"),
            "--providers.swarm",
            "{allow: [10.0.0.0/8]}",
        ),
        ("frontend.rule=Host:a.test", "", " # this version"),
    ] {
        check(labels, &traefik_with(flags), &[], wanted);
    }
    let ignored = traefik_with("") + ", environment: [TRAEFIK_PROVIDERS_SWARM=true]";
    check(both, &ignored, &[], "{}");
    check(
        both,
        "",
        &[],
        "{maintenance: true}, {host: b.test, maintenance: true} # only one kind",
    );
    check("deploy; r.rule=Host(`a.test`)", "", &[], "{}");
}

#[test]
fn a_name_has_a_case_and_a_provider() {
    check_labels(
        r"
        n.compress=true; r.middlewares=n@docker
            {compress: true}
        n.compress=true; r.middlewares=n@swarm
            {maintenance: true}
        http.middlewares.sso.compress=true; r.middlewares=SSO
            {auth: {use: SSO}}
        http.middlewares.sso@file.compress=true; r.middlewares=sso@file
            {maintenance: true}
        n.ipallowlist.sourcerange=10.0.0.0/8; http.routers.R.middlewares=n
            {allow: [10.0.0.0/8]}
        http.middlewares.a-b.basicauth.users=a:b; http.middlewares.a_b.basicauth.users=c:d; r.middlewares=a-b; q.middlewares=a_b; q.rule=Host(`a.test`)
            refused: same host and path
    ",
    );
    check("r.entrypoints=E", &traefik_with(""), &[], "{maintenance: true}");
    let file = [("/named/d.yml", "tls: {options: {o: {sniStrict: true}}}")];
    check("r.tls.options=o@file", "", &file, "{}");
    check("r.tls.options=o", "", &file, "{maintenance: true}");
}

#[test]
fn a_rule_matches_what_it_matches_in_traefik() {
    check_labels(
        r"
        m.basicauth.users=a:b; r.rule=HostRegexp(`^a\.test$`)
            {auth: {basic: m-users}}
        m.basicauth.users=a:b; r.rule=HostRegexp(`.+`)
            {host: '*', auth: {basic: m-users}}
        m.basicauth.users=a:b; r.rule=HostRegexp(`a.test`); r.ruleSyntax=v2
            {auth: {basic: m-users}}
        m.basicauth.users=a:b; r.rule=HostRegexp(`a\.test$`)
            refused: also protects other names
        m.basicauth.users=a:b; r.rule=HostRegexp(`^.+\.a\.test`)
            refused: also protects other names
        r.middlewares=sso@file; r.rule=HostRegexp(`^a.test$`)
            refused: also protects other names
        r.rule=HostRegexp(`a\.test`)
            {} # serves only a.test
        r.rule=HostRegexp(`^a\.test$`); r.ruleSyntax=v2
            {maintenance: true} # another version
    ",
    );
    for (flags, wanted) in [
        ("", "{host: '*', maintenance: true}"),
        ("--core.defaultRuleSyntax=v2", "{host: '*'}"),
    ] {
        let stack = format!(
            "services: {{t: {{image: 'traefik:v3.1', {}}}}}",
            traefik_with(flags)
        );
        check(
            "r.rule=HostRegexp(`{any:.+}`)",
            "",
            &[("/named/s.yml", stack.as_str())],
            wanted,
        );
    }
}

#[test]
fn a_router_without_a_route_leaves_its_requests_to_no_other() {
    check_labels(
        r"
        r.entrypoints=web; q.entrypoints=web; q.rule=HostRegexp(`.+`); q.middlewares=n; n.redirectscheme.scheme=https
            {tls: 'off', maintenance: true} # redirects to HTTPS
        q.rule=Host(`a.test`) && PathPrefix(`/api`); q.service=api@internal
            {maintenance: true} # may prefer
    ",
    );
    let closed = "{maintenance: true} # may prefer";
    for (name, rule, wanted) in [
        ("b", "Host(`b.test`) && Method(`PUT`)", "{}"),
        ("b", "Host(`b.test`) || Method(`PUT`)", closed),
        ("b", "HostRegexp(`test`)", closed),
        ("a.test", "PathPrefix(`/admin`)", closed),
    ] {
        let text = format!("http: {{routers: {{{name}: {{rule: '{rule}', service: noop@internal}}}}}}");
        check("", "", &[("/named/d.yml", text.as_str())], wanted);
    }
    let labels = json!({
        "traefik.http.routers.b.rule": "Host(`a.test`) && PathPrefix(`/admin`)",
        "traefik.http.routers.b.service": "noop@internal"
    });
    let stack = format!("services: {{b: {{image: x, labels: {labels}}}}}");
    check("", "", &[("/named/s.yml", stack.as_str())], closed);
}

#[test]
fn the_labels_of_version_1_are_converted() {
    check_labels(
        r"
        frontend.rule=Host:a.test;PathPrefixStrip:/app; port=81; frontend.entryPoints=http,https; frontend.redirect.entryPoint=https; frontend.auth.basic.users=a:b
            {path: /app, strip_path: true, port: 81, auth: {basic: app-basicauth-users}}
        frontend.rule=Host:a.test; frontend.auth.digest.users=a:b:c
            refused: cannot express
    ",
    );
}

#[test]
fn a_prefix_left_to_another_service_keeps_its_protection() {
    let labels = json!({
        "traefik.http.routers.q.rule": "Host(`a.test`) && PathPrefix(`/admin`) && ClientIP(`10.0.0.0/8`)"
    });
    let two_services = format!("{}}}\n  admin: {{image: x, labels: {labels}", traefik_with(""));
    check(
        "r.rule=Host(`a.test`) && !PathPrefix(`/admin`)",
        &two_services,
        &[],
        "refused: /admin.php",
    );
}

#[test]
fn an_ignored_source_opens_no_entry_point() {
    let traefik = traefik_with("") + ", environment: ['TRAEFIK_ENTRYPOINTS_OLD_ADDRESS=:443']";
    check("r.entrypoints=old", &traefik, &[], "{maintenance: true}");
}

#[test]
fn mounted_and_named_files_are_read() {
    let flags = traefik_with("--providers.file.filename=/d.yml");
    let (near, far) = (
        format!("{flags}, volumes: ['./d.yml:/d.yml']"),
        format!("{flags}, volumes: ['/node/d.yml:/d.yml']"),
    );
    let office = "http: {middlewares: {o: {ipAllowList: {sourceRange: [10.0.0.0/8]}}}}";
    let (uses, allowed) = ("r.middlewares=o@file", "{allow: [10.0.0.0/8]}");
    check(uses, &near, &[("/src/d.yml", office)], allowed);
    check(uses, &far, &[("/named/d.yml", office)], allowed);
    check(uses, &far, &[("/node/d.yml", office)], "{maintenance: true}");
    let stack = format!(
        "services: {{t: {{image: traefik, {}}}}}",
        near.replace("./", "../other/")
    );
    check(
        uses,
        "",
        &[("/named/s.yml", stack.as_str()), ("/other/d.yml", office)],
        allowed,
    );
    check(
        "",
        &near,
        &[("/named/s.yml", stack.as_str())],
        "refused: second Traefik",
    );
    let toml = "[entryPoints.e]\naddress = ':443'\nhttp.middlewares = ['o@file']";
    check(
        "",
        "",
        &[("/named/t.toml", toml), ("/named/d.yml", office)],
        allowed,
    );
    for (text, wanted) in [
        (
            "tls: {options: {default: {clientAuth: {caFiles: [a]}}}}",
            "refused: certificates of clients",
        ),
        (
            "http: {routers: {b: {rule: 'PathPrefix(`/admin`)', service: noop@internal}}}",
            "{maintenance: true} # may prefer",
        ),
        (
            "tls: {stores: {default: {defaultCertificate: {certFile: a}}}}",
            "{} # --default-certificate",
        ),
        ("http: [", "{maintenance: true}"),
    ] {
        check("", &near, &[("/src/d.yml", text)], wanted);
    }
}

#[test]
fn the_work_of_a_conversion_is_bounded() {
    let routers = (0..2_000).map(|n| format!("http.routers.r{n}.rule=Host(`a`)"));
    check(
        &Vec::from_iter(routers).join("; "),
        "",
        &[],
        "refused: more than 2000 routes",
    );
    check(
        &format!("m.addprefix.prefix={}", "/a".repeat(40_000)),
        "",
        &[],
        "refused: bytes",
    );
    for text in [
        format!("log: [{}]", "{},".repeat(10_001)),
        format!("{}: 1", "a".repeat(513)),
    ] {
        check(
            "",
            "",
            &[("/named/t.yml", text.as_str())],
            "refused: more than 10000 settings",
        );
    }
    let endless = traefik_with("--providers.file.directory=/d") + ", volumes: ['./endless:/d']";
    check("", &endless, &[], "{maintenance: true} # more than 256 files");
}

#[test]
fn labels_that_no_service_reads_are_named() {
    let (traefik, caddy) = (
        "labels: {traefik.http.routers.r.rule: x}",
        "deploy: {labels: {caddy_0: a.test}}",
    );
    for (labels, other, wanted) in [
        (traefik, "x", Some("Traefik on app")),
        (traefik, "traefik", None),
        ("labels: {traefik.enable: 'false'}", "x", None),
        (caddy, "caddy", Some("Caddy on app")),
        (caddy, "x/caddy-docker-proxy", None),
    ] {
        let text = format!("services: {{app: {{image: x, {labels}}}, other: {{image: {other}}}}}");
        let said = loaded(text, &ListedFiles(&[])).unread_proxy_labels();
        assert_eq!(said.len(), wanted.iter().count(), "{said:?}");
        assert!(wanted.is_none_or(|text| said[0].contains(text)), "{said:?}");
    }
}
