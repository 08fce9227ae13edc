//! A mode of the test application: a reverse proxy that learns its routes from the Docker Engine API, as Traefik does.
//!
//! A service with the label `proxy.host` gets the requests for this host name. `proxy.port` is the port of its tasks.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;

/// Time between two looks at the services. Traefik looks every 15 s.
const POLL: Duration = Duration::from_millis(100);
/// Maximum time for an answer of the API, and for a connection to a task.
const PATIENCE: Duration = Duration::from_secs(2);
/// Maximum size of the first line and the headers of a request, in bytes.
const HEAD_MAX: u64 = 64 << 10;
/// The port of tasks whose service has no label `proxy.port`.
const DEFAULT_PORT: u16 = 80;
/// The tasks that should run, and the networks of the cluster, as queries of the API.
const RUNNING: &str = "/v1.24/tasks?filters=%7B%22desired-state%22%3A%7B%22running%22%3Atrue%7D%7D";
const NETWORKS: &str = "/v1.24/networks?filters=%7B%22scope%22%3A%7B%22swarm%22%3Atrue%7D%7D";

/// Options of the proxy.
#[derive(clap::Args, Clone)]
pub(crate) struct ProxyArgs {
    /// Be a reverse proxy for the services with a label proxy.host, found over this socket of the Docker Engine API
    #[arg(long, value_name = "SOCKET", requires = "proxy_network")]
    proxy: Option<PathBuf>,
    /// Network over which the proxy reaches the services
    #[arg(long, value_name = "NETWORK", requires = "proxy")]
    proxy_network: Option<String>,
}

/// Host name → addresses of the tasks behind it.
type Routes = BTreeMap<String, Vec<SocketAddr>>;

/// The proxy with its present routes.
#[derive(Default)]
pub(crate) struct Proxy {
    routes: Mutex<Routes>,
    /// Number of requests, which chooses the task of the next one.
    requests: AtomicUsize,
}

/// Asks the API for something, and returns the JSON of the answer.
fn ask(socket: &PathBuf, path: &str) -> io::Result<Value> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    // With HTTP/1.0, the answer comes as a whole and ends with the connection.
    write!(stream, "GET {path} HTTP/1.0\r\nHost: docker\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if head.split(' ').nth(1) != Some("200") {
        return Err(io::Error::other(format!("GET {path}: {body}")));
    }
    Ok(serde_json::from_str(body)?)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Finds the routes in the answers of the API. `network` is the name of the network that the proxy shares with the services.
fn find_routes(services: &Value, tasks: &Value, networks: &Value, network: &str) -> Routes {
    let network = items(networks).iter().find(|n| n["Name"] == network);
    let Some(network) = network.map(|n| &n["Id"]) else {
        return Routes::new();
    };
    let address = |task: &Value, port: u16| {
        let attachments = items(&task["NetworksAttachments"]);
        let here = attachments.iter().find(|a| a["Network"]["ID"] == *network)?;
        let address = here["Addresses"][0].as_str()?.split('/').next()?;
        Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, port))
    };
    let route = |service: &Value| {
        let labels = &service["Spec"]["Labels"];
        let host = labels["proxy.host"].as_str()?.to_ascii_lowercase();
        let port = labels["proxy.port"].as_str().and_then(|port| port.parse().ok());
        let tasks = items(tasks).iter();
        let tasks = tasks.filter(|t| t["ServiceID"] == service["ID"] && t["Status"]["State"] == "running");
        let addresses = tasks.filter_map(|task| address(task, port.unwrap_or(DEFAULT_PORT)));
        Some((host, addresses.collect()))
    };
    items(services).iter().filter_map(route).collect()
}

/// Reads the first line and the headers of a request. Returns the host name, and what the task gets: it closes the connection after its
/// answer, so that the proxy need not find the end of the answer.
fn read_head(reader: &mut impl BufRead) -> io::Result<(String, String)> {
    let mut reader = reader.take(HEAD_MAX);
    let (mut host, mut head, mut line) = (String::new(), String::new(), String::new());
    while reader.read_line(&mut line)? > 2 {
        let (name, value) = line.split_once(':').unwrap_or((&line, ""));
        match name.to_ascii_lowercase().as_str() {
            "connection" => {}
            name => {
                if name == "host" {
                    let value = value.trim();
                    value.split(':').next().unwrap_or(value).clone_into(&mut host);
                }
                head.push_str(&line);
            }
        }
        line.clear();
    }
    head.push_str("Connection: close\r\n\r\n");
    Ok((host.to_ascii_lowercase(), head))
}

fn refuse(client: &mut TcpStream, status: &str, why: &str) -> io::Result<()> {
    write!(
        client,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{why}",
        why.len()
    )
}

impl Proxy {
    /// Starts to follow the services, if the options ask for a proxy.
    pub(crate) fn start(args: &ProxyArgs) -> Option<Arc<Self>> {
        let (socket, network) = (args.proxy.clone()?, args.proxy_network.clone()?);
        let proxy = Arc::new(Self::default());
        let follower = proxy.clone();
        std::thread::spawn(move || {
            match ask(&socket, "/version") {
                Ok(version) => println!("follows the services of {}", version["Version"]),
                Err(error) => println!("{}: {error}", socket.display()),
            }
            loop {
                match follower.follow(&socket, &network) {
                    Ok(()) => {}
                    // The routes stay as they are while the daemon restarts.
                    Err(error) => println!("{}: {error}", socket.display()),
                }
                std::thread::sleep(POLL);
            }
        });
        Some(proxy)
    }

    /// Takes the present routes from the API.
    fn follow(&self, socket: &PathBuf, network: &str) -> io::Result<()> {
        let services = ask(socket, "/v1.24/services")?;
        let (tasks, networks) = (ask(socket, RUNNING)?, ask(socket, NETWORKS)?);
        let found = find_routes(&services, &tasks, &networks, network);
        let mut routes = self.routes.lock();
        if *routes != found {
            println!("routes: {found:?}");
            *routes = found;
        }
        Ok(())
    }

    /// Passes one request to a task, and its answer to the client.
    pub(crate) fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client.try_clone()?);
        let (host, head) = read_head(&mut reader)?;
        let routes = self.routes.lock();
        let Some(tasks) = routes.get(&host).cloned() else {
            drop(routes);
            return refuse(&mut client, "404 Not Found", "no service has this host name\n");
        };
        drop(routes);
        let first = self.requests.fetch_add(1, Ordering::Relaxed) % tasks.len().max(1);
        // A task that ended a moment ago refuses the connection, and the next one gets the request.
        let in_turn = tasks.iter().cycle().skip(first).take(tasks.len());
        let task = in_turn.filter_map(|task| TcpStream::connect_timeout(task, PATIENCE).ok());
        let Some(mut task) = { task }.next() else {
            return refuse(&mut client, "502 Bad Gateway", "no task of the service answers\n");
        };
        task.write_all(head.as_bytes())?;
        let mut to_task = task.try_clone()?;
        std::thread::spawn(move || io::copy(&mut reader, &mut to_task));
        io::copy(&mut task, &mut client)?;
        // This also ends the thread that waits for more of the request.
        client.shutdown(Shutdown::Both)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn routes_follow_labels_and_running_tasks() {
        let services = json!([
            {"ID": "a", "Spec": {"Labels": {"proxy.host": "Shop.test", "proxy.port": "8080"}}},
            {"ID": "b", "Spec": {"Labels": {"proxy.host": "new.test"}}},
            {"ID": "c", "Spec": {"Labels": null}},
        ]);
        let task = |service: &str, state: &str, address: &str| {
            let networks = json!([
                {"Network": {"ID": "other"}, "Addresses": ["10.9.0.9/24"]}, {"Network": {"ID": "edge"}, "Addresses": [address]},
            ]);
            json!({"ServiceID": service, "Status": {"State": state}, "NetworksAttachments": networks})
        };
        let tasks = json!([
            task("a", "running", "10.0.0.2/24"),
            task("a", "running", "10.0.0.3/24"),
            task("a", "starting", "10.0.0.4/24"),
            task("b", "pending", "10.0.0.5/24"),
            task("c", "running", "10.0.0.6/24"),
        ]);
        let networks = json!([{"Name": "x", "Id": "other"}, {"Name": "proxy_edge", "Id": "edge"}]);
        let expected = [
            ("shop.test", vec!["10.0.0.2:8080", "10.0.0.3:8080"]),
            ("new.test", vec![]),
        ];
        let expected = expected.map(|(host, tasks)| {
            let tasks = tasks.iter().map(|task| task.parse().expect("an address"));
            (host.to_owned(), tasks.collect())
        });
        assert_eq!(
            find_routes(&services, &tasks, &networks, "proxy_edge"),
            expected.into()
        );
        assert_eq!(
            find_routes(&services, &tasks, &networks, "missing"),
            Routes::new()
        );
    }

    #[test]
    fn a_task_gets_the_request_with_one_change() {
        let request = "GET / HTTP/1.1\r\nHost: Shop.test:80\r\nConnection: keep-alive\r\nA: b\r\n\r\nrest";
        let mut reader = request.as_bytes();
        let (host, head) = read_head(&mut reader).expect("a request");
        assert_eq!(host, "shop.test");
        assert_eq!(
            head,
            "GET / HTTP/1.1\r\nHost: Shop.test:80\r\nA: b\r\nConnection: close\r\n\r\n"
        );
        assert_eq!(reader, b"rest");
    }
}
