//! A network of one host has the addresses that its user chose, and its gateway leads to the host.

use std::io::{Read, Write};
use std::net::TcpListener;

use libtest_mimic::Failed;

use crate::Host;
use crate::check::{contains, equal};
use crate::wait::until;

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
