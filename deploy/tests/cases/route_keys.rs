//! The keys of a route mean the same in a file, in a flag and in an exported file, and wrong ones are refused.

use deploy::grammar::{parse_route, route_fields};
use model::check::{self, RouteMap};
use model::spec::{Reading, ServiceSpec, StackSpec};

use crate::FOLDER;
use crate::case::{Case, root};

fn stack(case: &Case, text: &str) -> StackSpec {
    let case = case.with_text(text);
    let mut compose = case.load(Reading::Swarm, FOLDER).expect(text);
    case.convert(&mut compose, Reading::Swarm, FOLDER)
        .expect(text)
        .stack
}

/// Keys in a file, and the fields of the flag.
#[rustfmt::skip]
const FORMS: &[(&str, &str)] = &[
    ("exact: true, compress: true, raw_path: true, add_prefix: /a/, max_body: 1m", "exact,compress,raw_path,add_prefix=/a,max_body=1m"),
    ("protocol: https", "task_tls"),
    ("protocol: http2, task_tls: {server_name: b, ca: s}", "protocol=http2,task_tls_server_name=b,task_tls_ca=s"),
    ("protocol: tcp, task_tls: {insecure_skip_verify: true}", "protocol=tcp,task_tls_insecure_skip_verify"),
    ("tls: passthrough", "protocol=tcp,tls=passthrough"),
    ("auth: {basic: s}, tls: {secret: s}, allow: 10.0.0.1", "basic_auth=s,tls_secret=s,allow=10.0.0.1"),
    (r#"headers: {request: {x-a: '$$b, "c"'}, response: {Server: null}}"#, r#"request_header="X-A: $b, ""c""",response_header=Server:"#),
    ("hsts: true, maintenance: false", "hsts"),
    ("hsts: {max_age: 0s, include_subdomains: true, preload: true}", "hsts_max_age=0s,hsts_include_subdomains,hsts_preload"),
    ("cors: '*'", "cors=*"),
    ("cors: ['http://b', 'http://c:81']", "cors=http://b,cors=http://c:81"),
    (
        "cors: {origins: 'http://b', methods: PUT, headers: A, expose: B, credentials: true, max_age: 1m}",
        "cors=http://b,cors_method=PUT,cors_header=A,cors_expose=B,cors_credentials,cors_max_age=1m",
    ),
    (
        "error_pages: [{status: 404, html: gone}, {status: '403,500-599', url: 'http://a/{status}'}]",
        r#"error_html=404:gone,error_url="403,500-599:http://st_a:80/{status}""#,
    ),
    ("maintenance: true", "maintenance"),
    ("maintenance: {html: closed, except: 10.0.0.0/8}", "maintenance_html=closed,maintenance_except=10.0.0.0/8"),
    ("rate_limit: 5/10m", "rate_limit=5/10m"),
    ("rate_limit: {average: 9, burst: 2}", "rate_burst=2,rate_limit=9/s"),
];

#[test]
fn a_file_a_flag_and_their_printed_forms_give_the_same_route() {
    let case = Case::all_in(&root().join("keys")).remove(0);
    let file = "services: {a: {image: x, routes: [{host: a.test, KEYS}]}}\nsecrets: {s: {external: true}}";
    for (keys, fields) in FORMS {
        let wanted = [parse_route(&format!("a.test,{fields}")).unwrap()];
        let read = stack(&case, &file.replace("KEYS", keys));
        assert_eq!(read.services[0].routes, wanted, "{keys}");
        let exported = deploy::export::stack_file(&read);
        assert_eq!(stack(&case, &exported).services[0].routes, wanted, "{exported}");
        let printed = format!("a.test,{}", route_fields(&wanted[0]).join(","));
        assert_eq!([parse_route(&printed).unwrap()], wanted, "{printed}");
    }
}

/// A service with routes that spaces separate.
fn routed(routes: &str) -> ServiceSpec {
    ServiceSpec {
        routes: routes.split(' ').map(|text| parse_route(text).unwrap()).collect(),
        ..ServiceSpec::default()
    }
}

fn assert_problem(routes: &str, wanted: &str) {
    let spec = routed(routes);
    let map = RouteMap::new(spec.routes.iter());
    assert!(
        map.problems(&spec, &spec.routes).is_empty(),
        "stored routes may stay"
    );
    let problems = check::routes(&spec).into_iter().chain(map.problems(&spec, &[]));
    let said: String = problems.map(|problem| problem.to_string()).collect();
    assert!(
        said.contains(wanted) && said.is_empty() == wanted.is_empty(),
        "{routes:.200}: {said}"
    );
}

#[test]
fn keys_that_cannot_work_are_refused() {
    for (routes, wanted) in [
        ("a a,exact *", ""),
        ("a,request_header=Host:b:81,request_header=X-Forwarded-For:", ""),
        ("a,request_header=Host:", "cannot be removed"),
        ("a,request_header=X:b\r\nY:c", "control character"),
        ("a,response_header=X:b\0", "control character"),
        ("a,response_header=X\nY:b", "not the name"),
        ("a,request_header=Content-Length:1", "only the proxy"),
        ("a,response_header=Connection:", "only the proxy"),
        ("a,hsts,response_header=Strict-Transport-Security:", "both set"),
        ("a,hsts_max_age=900000h", "100 years"),
        ("a,cors=*,cors_credentials", "act as your users"),
        ("a,cors=https://b/", "without a path"),
        ("a,cors_method=PUT", "no origin"),
        ("a,error_html=302:b", "400 to 599"),
        ("a,error_url=404:https://b/", "http://SERVICE"),
        ("a,error_url=404:http://b/{path}", "placeholder"),
        ("a,maintenance_html=\0", "control character"),
        ("a,rate_limit=0/s", "from 1 to"),
        ("a,rate_limit=1/0s", "shorter than"),
        ("a,rate_limit=1/h,rate_burst=1000000", "longer than a year"),
        ("a,max_body=0", "max_body is 0"),
        ("a,add_prefix=/b/../c", "add_prefix"),
        ("a/b,protocol=tcp", "path has no effect"),
        ("a,protocol=tcp,basic_auth=b", "auth has no effect"),
        ("a,tls=passthrough,rate_limit=1/s", "rate_limit has no effect"),
        ("a,protocol=tcp,tls=off", "TLS handshake"),
        ("192.0.2.1,protocol=tcp", "TLS handshake"),
        ("a,tls=passthrough,protocol=http1", "the protocol tcp"),
        ("a,protocol=tcp a/b", "gets all its connections"),
        ("*,tls_secret=b", "--default-certificate"),
        ("*.a,protocol=https", "add server_name"),
        ("a,task_tls_ca=b,task_tls_insecure_skip_verify", "remove one"),
        ("a,redirect_to=b,hsts", ""),
        ("a,redirect_to=b,raw_path", "reaches no task"),
        ("a,redirect_to=https://A:443/new?b", "in a circle"),
        ("a,redirect_to=b b,redirect_to=a", "in a circle"),
        ("a,redirect_to=a/new a/new", ""),
        ("a,exact,redirect_to=a/new", ""),
        ("a/old,redirect_to=a/older", ""),
        ("a,redirect_to=a:8443", ""),
        ("*.a,redirect_to=www.a", ""),
    ] {
        assert_problem(routes, wanted);
    }
}

#[test]
fn rules_have_bounds() {
    let many =
        |count: usize, text: &str| String::from_iter((0..count).map(|n| text.replace('#', &n.to_string())));
    let page = format!(",error_html=404:{}", "x".repeat(64 << 10));
    for (fields, wanted) in [
        (page.repeat(15), ""),
        (format!("{page}x"), "65536 bytes"),
        (page.repeat(16), "1048576 bytes"),
        (many(33, ",request_header=X#:a"), "32 headers"),
        (
            format!(",response_header=X:{}", "a".repeat(16 << 10)),
            "16384 bytes",
        ),
        (many(65, ",cors=http://a#"), "64 entries"),
        (many(65, ",error_html=404:a"), "64 pages"),
        (many(257, ",maintenance_except=::#"), "256 subnets"),
    ] {
        assert_problem(&format!("a{fields}"), wanted);
    }
    let spec = routed(&format!("a{page}"));
    let full = RouteMap::new(std::iter::repeat_n(&spec.routes[0], 256));
    assert!(
        full.problems(&spec, &[])[0]
            .to_string()
            .contains("of the cluster")
    );
}

#[test]
fn an_exported_file_admits_the_same_services() {
    let case = Case::all_in(&root().join("keys")).remove(0);
    for names in ["[]", "[b, other_c]"] {
        let file = "services: {a: {image: x, allow_from: NAMES}, b: {image: x}}";
        let read = stack(&case, &file.replace("NAMES", names));
        let again = stack(&case, &deploy::export::stack_file(&read));
        for (was, is) in read.services.iter().zip(&again.services) {
            assert_eq!(was.allow_from, is.allow_from, "{names}");
        }
    }
}

#[test]
fn the_tcp_ports_of_expose_are_read_and_exported() {
    let case = Case::all_in(&root().join("keys")).remove(0);
    let rows: [(&str, Vec<u16>); 5] = [
        ("[90, 80/tcp, 80-82]", vec![80, 81, 82, 90]),
        ("[53/udp, '80:80', junk, 0, 70000, 9-1]", vec![]),
        ("80", vec![]),
        ("[1-65535, 9000]", (1..=63).chain([9000]).collect()),
        (
            "[80], companions: [{name: b, image: x, expose: [81]}]",
            vec![80, 81],
        ),
    ];
    for (value, wanted) in rows {
        let read = stack(
            &case,
            &"services: {a: {image: x, expose: VALUE}}".replace("VALUE", value),
        );
        let again = stack(&case, &deploy::export::stack_file(&read));
        assert_eq!(read.services[0].exposed_ports, wanted, "{value}");
        assert_eq!(again.services[0].exposed_ports, wanted, "{value}");
    }
}
