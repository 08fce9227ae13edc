//! A network of one host has the addresses that its user chose, and its gateway leads to the host.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

use libtest_mimic::Failed;
use rustix::process::{Pid, Signal, kill_process};

use crate::Host;
use crate::check::{contains, equal};
use crate::wait::{PATIENCE, until};

/// Containers get addresses of the range, and reach a program of the host at the gateway.
pub(super) fn chosen_addresses(host: &mut Host) -> Result<(), Failed> {
    let listener = TcpListener::bind(("0.0.0.0", 0))?;
    let port = listener.local_addr()?.port();
    let program = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut client, _) = listener.accept()?;
        let mut request = [0; 1024];
        let _ = client.read(&mut request)?;
        client.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nhere\n")
    });
    host.types(
        "network create --driver bridge --subnet 10.77.0.0/24 --gateway 10.77.0.254 --ip-range 10.77.0.128/25 \
         --aux-address printer=10.77.0.128 lab",
    )?;
    let hosts = host.types("run --rm --network lab web:v1 cat /etc/hosts")?;
    contains(&hosts, "10.77.0.129")?;
    let page = host.types(&format!(
        "run --rm --network lab web:v1 wget -qO- http://10.77.0.254:{port}/"
    ))?;
    equal(page.as_str(), "here\n")?;
    program.join().map_err(|_| "the program of the host failed")??;
    // The exit code of `run` is 125 if there was no container.
    let taken = ["run", "--rm", "--network", "lab", "--ip", "10.77.0.254", "web:v1"];
    contains(&host.code(&taken, 125)?, "already in use")?;
    host.types("network rm lab").map(drop)
}

/// A container that starts earlier gets another address, even if it had the fixed one before.
pub(super) fn fixed_address(host: &mut Host) -> Result<(), Failed> {
    host.types("network create --driver bridge --subnet 10.77.0.0/24 lab")?;
    host.types("run -d --name early --network lab web:v1 sleep 1d")?;
    host.types("stop -t 0 early")?;
    host.types("create --name owner --network lab --ip 10.77.0.2 web:v1 sleep 1d")?;
    host.types("start early")?;
    host.types("run -d --name new --network lab web:v1 sleep 1d")?;
    host.types("start owner")?;
    contains(&host.types("exec owner cat /etc/hosts")?, "10.77.0.2\t")?;
    host.types("rm -f early new owner")?;
    host.types("network rm lab").map(drop)
}

pub(super) fn chosen_mtu(host: &mut Host) -> Result<(), Failed> {
    let create = "network create --driver bridge -o com.docker.network.driver.mtu";
    let wrong = format!("{create}=small lab");
    host.refused(&wrong.split(' ').collect::<Vec<_>>(), &["from 1280 to 65535"])?;
    host.types(&format!("{create}=1400 lab"))?;
    let mtu = host.types("run --rm --network lab web:v1 cat /sys/class/net/eth0/mtu")?;
    equal(mtu.as_str(), "1400\n")?;
    host.types("network rm lab").map(drop)
}

/// A container in the network of another one is reached again when that one has restarted.
pub(super) fn shared_network(host: &mut Host) -> Result<(), Failed> {
    host.types("run -d --name vpn web:v1 sleep 1d")?;
    host.types("run -d --name app --network container:vpn web:v1 httpd -f -h /www")?;
    host.types("restart -t 0 vpn")?;
    until(
        "the application answers at the address of the other container",
        || Ok(host.types("run --rm web:v1 wget -qO- http://vpn/").is_ok()),
    )?;
    host.types("rm -f app vpn").map(drop)
}

/// Names are answered while no daemon runs, and by the next daemon alone when it runs.
pub(super) fn names_without_daemon(host: &mut Host) -> Result<(), Failed> {
    host.types("run -d --name db web:v1 sleep 1d")?;
    let namespace = std::fs::read_dir(host.path("data/net/netns"))?.next();
    let namespace = namespace.ok_or("the container has no namespace")??.path();
    let claims = host.path("data/net/names");
    let is_answered = || -> Result<bool, Failed> {
        let ask = || {
            let socket = UdpSocket::bind("127.0.0.1:0")?;
            socket.connect("127.0.0.11:53")?;
            socket.set_read_timeout(Some(PATIENCE))?;
            socket.send(b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x02db\0\0\x01\0\x01")?;
            let mut answer = [0; 512];
            // The eighth byte is the number of records.
            socket.recv(&mut answer).map(|_| answer[7] == 1)
        };
        Ok(net::inside(&namespace, ask)??)
    };
    for _ in 0..2 {
        let mut daemon = host.daemon.take().ok_or("no daemon")?;
        kill_process(Pid::from_child(&daemon), Signal::TERM)?;
        daemon.wait()?;
        equal(("without a daemon", is_answered()?), ("without a daemon", true))?;
        host.boot()?;
        until("the stand-in is relieved", || {
            equal(is_answered()?, true)?;
            Ok(std::fs::read_dir(&claims)?.next().is_none())
        })?;
    }
    let claims = claims.display().to_string();
    until("the stand-in has ended", || {
        let mut lines = std::fs::read_dir("/proc")?
            .flatten()
            .map(|process| std::fs::read_to_string(process.path().join("cmdline")));
        Ok(!lines.any(|line| line.is_ok_and(|line| line.contains(&claims))))
    })?;
    equal(is_answered()?, true)?;
    host.types("rm -f db").map(drop)
}

pub(super) fn one_port_at_two_addresses(host: &mut Host) -> Result<(), Failed> {
    let sites = [("one", "127.0.0.1:18289"), ("two", "127.0.0.2:18289")];
    for (name, at) in sites {
        host.types(&format!(
            "run -d --name {name} --hostname site-{name} -p {at}:80 web:v1 httpd -f -h /etc"
        ))?;
    }
    for taken in ["127.0.0.2:18289:80", "18289:80"] {
        contains(
            &host.code(&["run", "--rm", "-p", taken, "web:v1", "true"], 125)?,
            "already allocated",
        )?;
    }
    let page = |at: &str| -> std::io::Result<String> {
        let mut server = TcpStream::connect(at)?;
        server.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(server)
    };
    for (name, at) in sites {
        until("the site answers", || Ok(page(at).is_ok()))?;
        contains(&page(at)?, &format!("site-{name}"))?;
        equal(page("127.0.0.3:18289").is_err(), true)?;
        host.types(&format!("rm -f {name}"))?;
        equal(page(at).is_err(), true)?;
    }
    Ok(())
}
