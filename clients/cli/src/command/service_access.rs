//! The options of `service create` and `service update` that say who reaches a service: its routes, its logins, and `allow_from`.

use client::stack::Disk;
use deploy::grammar;
use model::spec::{Route, RouteAuth, RouteProtocol, RouteTls, ServiceSpec};

use crate::client::Fail;

/// The value of `--allow-from` that stands for no service.
const NOBODY: &str = "none";

fn parse_route(text: &str) -> Result<Route, model::InvalidValue> {
    grammar::parse_route_with_files(text, Some(&Disk))
}

/// The names that a text can mean: the text itself, as lists show it, and then that of the route which it describes.
fn parse_route_names(text: &str) -> Result<[String; 2], String> {
    Ok([text.to_owned(), grammar::parse_route(text)?.name()])
}

// Options of `service create`.
#[derive(clap::Args)]
#[command(next_display_order = None)]
pub(super) struct AccessArgs {
    /// Serve the service over HTTPS under a host name, on every node (repeatable). Optional fields follow after commas: port=PORT
    /// [default: the only port that the image exposes], protocol=http1|http2|https|tcp, strip_path, sticky, redirect_to=HOST|URL,
    /// timeout=DURATION, allow=SUBNET, basic_auth=SECRET, forward_auth=URL, forward_header=NAME, tls=auto|off and tls_secret=SECRET.
    /// More fields: exact, tls=passthrough, request_header=NAME:VALUE, response_header=NAME:VALUE, hsts, cors=ORIGIN, compress,
    /// error_file=STATUS:PATH, error_url=STATUS:URL, maintenance, rate_limit=100/s, max_body=SIZE, raw_path and add_prefix=PATH. Put a
    /// value with a comma in double quotes. "Keys of routes" in the manual has all fields
    #[arg(long, value_name = "HOST[/PATH][,FIELD]", value_parser = parse_route)]
    route: Vec<Route>,
    /// Define a login that routes of all services can use with their field login=NAME (repeatable). Its fields are
    /// basic_auth=SECRET, or forward_auth=URL and forward_header=NAME
    #[arg(long, value_name = "NAME,FIELD", value_parser = grammar::parse_login)]
    login: Vec<(String, RouteAuth)>,
    /// Let only the tasks of this service connect over the networks (repeatable); none: no service. Routes and published ports stay
    /// open [default: all members of the networks]
    #[arg(long, value_name = "SERVICE")]
    allow_from: Vec<String>,
}

impl AccessArgs {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        spec.routes.clone_from(&self.route);
        spec.logins.extend(self.login.iter().cloned());
        allow(&self.allow_from, spec);
    }
}

// Options of `service update`.
#[derive(clap::Args, Default)]
#[command(next_display_order = None)]
pub(super) struct AccessChanges {
    /// Add a route, as --route of `rswarm service create`; it replaces a route with the same host and path. The port with its protocol,
    /// the tls, the login and the allow of that route stay if you give none. To drop them, give --route-rm too (repeatable)
    #[arg(long, value_name = "HOST[/PATH][,FIELD]", value_parser = AddedRoute::parse)]
    route_add: Vec<AddedRoute>,
    /// Remove a route (repeatable)
    #[arg(long, value_name = "HOST[/PATH]", value_parser = parse_route_names)]
    route_rm: Vec<[String; 2]>,
    /// Define a login, as --login of `rswarm service create`; it replaces a login with the same name (repeatable)
    #[arg(long, value_name = "NAME,FIELD", value_parser = grammar::parse_login)]
    login_add: Vec<(String, RouteAuth)>,
    /// Remove a login; routes that still use it admit nobody (repeatable)
    #[arg(long, value_name = "NAME")]
    login_rm: Vec<String>,
    /// Let the tasks of this service connect; the first such service shuts out all others; none: start with no service (repeatable)
    #[arg(long, value_name = "SERVICE")]
    allow_from_add: Vec<String>,
    /// Stop the tasks of this service from connecting; after the last one, no service can connect (repeatable)
    #[arg(long, value_name = "SERVICE")]
    allow_from_rm: Vec<String>,
    /// Let all members of the networks connect again
    #[arg(long, conflicts_with_all = ["allow_from_add", "allow_from_rm"])]
    allow_from_all: bool,
}

impl AccessChanges {
    /// A removal that finds nothing is an error: the user believes that a way in is closed.
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), Fail> {
        let place = |routes: &[Route], name: &str| routes.iter().position(|route| route.name() == name);
        for [written, gone] in &self.route_rm {
            let Some(found) = place(&spec.routes, written).or_else(|| place(&spec.routes, gone)) else {
                return Err(Fail::new(format!(
                    "--route-rm {written}: the service has no such route: `rswarm route ls` shows the routes"
                )));
            };
            spec.routes.remove(found);
        }
        for new in &self.route_add {
            match place(&spec.routes, &new.route.name()) {
                Some(found) => spec.routes[found] = new.in_place_of(&spec.routes[found]),
                None => spec.routes.push(new.route.clone()),
            }
        }
        for gone in &self.login_rm {
            if spec.logins.remove(gone).is_none() {
                return Err(Fail::new(format!(
                    "--login-rm {gone}: the service defines no such login: `rswarm service inspect --pretty` shows its logins"
                )));
            }
        }
        spec.logins.extend(self.login_add.iter().cloned());
        for gone in &self.allow_from_rm {
            let why = match &mut spec.allow_from {
                Some(allowed) if allowed.contains(gone) => {
                    allowed.retain(|name| name != gone);
                    continue;
                }
                Some(allowed) => format!("the service allows only [{}]", allowed.join(", ")),
                None => "the service allows all: name those that may connect with --allow-from-add".into(),
            };
            return Err(Fail::new(format!("--allow-from-rm {gone}: {why}")));
        }
        allow(&self.allow_from_add, spec);
        if self.allow_from_all {
            spec.allow_from = None;
        }
        Ok(())
    }
}

/// The value of `--route-add`.
#[derive(Clone)]
struct AddedRoute {
    route: Route,
    /// Whether a field says how the proxy speaks to the tasks, even if it names the default.
    names_protocol: bool,
    /// The same for how clients speak to the proxy.
    names_tls: bool,
}

impl AddedRoute {
    fn parse(text: &str) -> Result<Self, model::InvalidValue> {
        let fields = grammar::fields(text);
        Ok(Self {
            route: parse_route(text)?,
            names_protocol: fields
                .iter()
                .any(|(key, _)| key == "protocol" || key.starts_with("task_tls")),
            names_tls: fields.iter().any(|(key, _)| key == "tls" || key == "tls_secret"),
        })
    }

    /// A route loses its port, `tls`, login or `allow` only by words that say so.
    fn in_place_of(&self, old: &Route) -> Route {
        let mut new = self.route.clone();
        if !self.names_tls {
            new.tls.clone_from(&old.tls);
        }
        if new.tls == RouteTls::Passthrough && !self.names_protocol {
            new.protocol = RouteProtocol::Tcp;
        }
        if new.port == 0 && new.redirect_to.is_empty() {
            if self.names_protocol || [&new.tls, &old.tls].contains(&&RouteTls::Passthrough) {
                new.port = old.port;
            } else {
                new.take_port_of(old);
            }
        }
        new.auth = new.auth.or_else(|| old.auth.clone());
        if new.allow.is_empty() {
            new.allow.clone_from(&old.allow);
        }
        new
    }
}

fn allow(services: &[String], spec: &mut ServiceSpec) {
    for name in services {
        let allowed = spec.allow_from.get_or_insert_default();
        if name != NOBODY && !allowed.contains(name) {
            allowed.push(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn a_replaced_route_keeps_the_guards_that_the_command_does_not_name() {
        for (flags, wanted) in [
            (
                "--route-add a.test,sticky",
                "a.test,sticky,basic_auth=a,allow=10.0.0.0/8",
            ),
            ("--route-add a.test,login=b", "a.test,login=b,allow=10.0.0.0/8"),
            (
                "--route-add a.test,allow=8.0.0.0/8",
                "a.test,basic_auth=a,allow=8.0.0.0/8",
            ),
            ("--route-rm a.test --route-add a.test", "a.test"),
        ] {
            let mut spec = ServiceSpec {
                routes: vec![parse_route("a.test,hsts,basic_auth=a,allow=10.0.0.0/8").unwrap()],
                ..ServiceSpec::default()
            };
            let command = AccessChanges::augment_args(clap::Command::new("update").no_binary_name(true));
            let changes = AccessChanges::from_arg_matches(&command.get_matches_from(flags.split(' ')));
            assert!(changes.unwrap().apply(&mut spec).is_ok());
            assert_eq!(spec.routes, [parse_route(wanted).unwrap()], "{flags}");
        }
    }

    #[test]
    fn each_update_changes_only_what_it_names() {
        let mut spec = ServiceSpec::default();
        for (flags, wanted) in [
            ("--allow-from-rm a", None),
            ("--login-add a,basic_auth=b", Some(" None")),
            ("--login-rm a", Some(" None")),
            ("--login-rm a", None),
            (
                "--route-add a/x$ --route-add a/x,exact",
                Some("a/x$/:0 a/x$:0 None"),
            ),
            ("--route-rm a/x$", Some("a/x$/:0 None")),
            ("--route-rm a/x$", Some(" None")),
            (
                "--route-add a.test --route-add a.test/x",
                Some("a.test:0 a.test/x:0 None"),
            ),
            ("--route-add A.test/,port=1", Some("a.test:1 a.test/x:0 None")),
            ("--route-rm a.test/y", None),
            (
                "--route-rm a.test --allow-from-add a",
                Some("a.test/x:0 Some([\"a\"])"),
            ),
            ("--allow-from-rm b", None),
            ("--route-rm a.test/x --allow-from-rm a", Some(" Some([])")),
            ("--allow-from-all", Some(" None")),
            ("--allow-from-add none", Some(" Some([])")),
        ] {
            let command = AccessChanges::augment_args(clap::Command::new("update").no_binary_name(true));
            let changes = AccessChanges::from_arg_matches(&command.get_matches_from(flags.split(' ')));
            let got = changes.unwrap().apply(&mut spec).ok().map(|()| {
                let routes = spec.routes.iter().map(|r| format!("{}:{}", r.name(), r.port));
                format!("{} {:?}", Vec::from_iter(routes).join(" "), spec.allow_from)
            });
            assert_eq!(got.as_deref(), wanted, "{flags}");
        }
    }

    #[test]
    fn a_replaced_route_keeps_its_tls() {
        for (old, added, wanted) in [
            ("a,tls=off,maintenance", "a,login=b", "a,tls=off,login=b"),
            ("a,tls=off", "a,tls=auto", "a"),
            ("a,tls=off", "a,tls_secret=b", "a,tls_secret=b"),
            ("a,tls_secret=b", "a,sticky", "a,tls_secret=b,sticky"),
            ("a,tls=passthrough", "a,port=82", "a,tls=passthrough,port=82"),
        ] {
            let new = AddedRoute::parse(added)
                .unwrap()
                .in_place_of(&parse_route(old).unwrap());
            assert_eq!(new, parse_route(wanted).unwrap(), "{old}, then {added}");
        }
    }

    #[test]
    fn a_replaced_route_keeps_its_port_with_the_protocol() {
        let old = parse_route("a,port=81,protocol=https,maintenance").unwrap();
        for (added, wanted) in [
            ("a,sticky", "a,sticky,port=81,protocol=https"),
            ("a,protocol=http1", "a,port=81"),
            ("a,tls=passthrough", "a,port=81,tls=passthrough"),
            ("a,port=82", "a,port=82"),
            ("a,redirect_to=b", "a,redirect_to=b"),
        ] {
            let new = AddedRoute::parse(added).unwrap().in_place_of(&old);
            assert_eq!(new, parse_route(wanted).unwrap(), "{added}");
        }
    }
}
