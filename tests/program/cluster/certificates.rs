//! Routes get their certificates from pebble, the test authority of Let's Encrypt, and curl verifies them.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use hosts::Host;
use libtest_mimic::Failed;
use serde_json::json;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, text_of, until};
use crate::clean_env;

/// The failpoints of the first certificate, in their order.
const STEPS: [&str; 7] = [
    "acme.after_register",
    "acme.after_order",
    "acme.before_validate",
    "acme.during_validation",
    "acme.before_finalize",
    "acme.after_finalize",
    "acme.after_download",
];
/// The key of the external account `shop`.
const EAB_KEY: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";

/// pebble and its name server, on the machine outside the cluster.
pub(crate) struct Pebble<'a> {
    bed: &'a Bed,
    dir: PathBuf,
    address: Ipv4Addr,
    programs: Vec<Child>,
}

impl Drop for Pebble<'_> {
    fn drop(&mut self) {
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}

impl<'a> Pebble<'a> {
    /// Starts an authority for which all names lead to the last host.
    pub(crate) fn start(bed: &'a Bed, http_port: u16, valid_seconds: u64) -> Result<Self, Failed> {
        let last = bed.hosts.all().last().ok_or("no host")?.address();
        let ([a, b, c, _], dir) = (last.octets(), bed.hosts.dir().join("pebble"));
        let address = Ipv4Addr::new(a, b, c, 200);
        fs::create_dir_all(&dir)?;
        let mut pebble = Self {
            bed,
            dir,
            address,
            programs: Vec::new(),
        };
        pebble.run(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out own.pem -subj /CN=pebble \
             -addext subjectAltName=IP:{address} -addext basicConstraints=critical,CA:FALSE"
        ))?;
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:14000"), "managementListenAddress": format!("{address}:15000"),
            "certificate": "own.pem", "privateKey": "key.pem", "httpPort": http_port, "tlsPort": 443,
            "certificateValidityPeriod": valid_seconds,
            "externalAccountBindingRequired": true, "externalAccountMACKeys": {"shop": EAB_KEY},
        }});
        fs::write(pebble.dir.join("config.json"), config.to_string())?;
        let log = fs::File::create(pebble.dir.join("log"))?;
        for line in [
            format!("pebble-challtestsrv -http01= -https01= -tlsalpn01= -defaultIPv6= -defaultIPv4 {last}"),
            "pebble -config config.json -dnsserver 127.0.0.1:8053".into(),
        ] {
            let mut command = pebble.command(&line)?;
            command.stdout(log.try_clone()?).stderr(log.try_clone()?);
            let child = hosts::inside(&bed.hosts.outside(), || command.spawn())?;
            pebble
                .programs
                .push(child.map_err(|e| format!("{line}: {e}: `bash tests/run` installs pebble"))?);
        }
        pebble.eventually(&format!(
            "curl -sSf --cacert own.pem -o root.pem https://{address}:15000/roots/0"
        ))?;
        Ok(pebble)
    }

    fn command(&self, line: &str) -> Result<Command, Failed> {
        let words = shlex::split(line).ok_or("a quote is not closed")?;
        let mut command = clean_env::command(&words[0]);
        command
            .args(&words[1..])
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_AUTHZREUSE", "0"),
        ]);
        Ok(command)
    }

    fn run(&self, line: &str) -> Outcome {
        let mut command = self.command(line)?;
        let said = hosts::inside(&self.bed.hosts.outside(), || command.output())??;
        let failed = || format!("{line}: {}", String::from_utf8_lossy(&said.stderr)).into();
        said.status.success().then_some(()).ok_or_else(failed)
    }

    pub(crate) fn eventually(&self, line: &str) -> Outcome {
        until(line, PATIENCE, || {
            Ok(self.run(line).map_err(|failed| text_of(&failed)))
        })
        .map(drop)
    }

    /// Waits until every host serves a name with a certificate that the root in a file has signed.
    fn verifies(&self, root: &str, name: &str) -> Outcome {
        self.bed.hosts.all().iter().try_for_each(|host| {
            let address = host.address();
            self.eventually(&format!(
                "curl -sSf -m 10 --cacert {root} --connect-to ::{address}: https://{name}/"
            ))
        })
    }

    /// The command that makes it the authority of the cluster.
    pub(crate) fn update(&self) -> String {
        let (address, dir) = (self.address, self.dir.display());
        format!(
            "swarm update --acme https://{address}:14000/dir --acme-ca-cert {dir}/own.pem --acme-email ops@example.com \
             --acme-eab-kid shop --acme-eab-key {EAB_KEY}"
        )
    }

    fn issued(&self) -> Result<usize, Failed> {
        Ok(fs::read_to_string(self.dir.join("log"))?
            .matches("Issued certificate serial")
            .count())
    }
}

/// Starts the managers again, so that each dies at these steps.
fn restart(managers: &[Host], steps: &[&str]) -> Outcome {
    managers.iter().for_each(Host::kill);
    for host in managers {
        host.boot_with(&[("FAILPOINTS", &steps.join(";"))])?;
    }
    Ok(())
}

/// Each new leader continues the order of the dead one, so the authority issues one certificate.
pub(crate) fn one_certificate_is_issued_wherever_the_leader_dies(bed: &Bed) -> Outcome {
    let pebble = Pebble::start(bed, 80, 3600)?;
    let count = bed
        .nodes(1)?
        .values()
        .filter(|node| !node.manager.is_empty())
        .count();
    let (managers, workers) = bed.hosts.all().split_at(count);
    restart(managers, &STEPS)?;
    managers.iter().try_for_each(Host::answers)?;
    bed.settled(managers.len().try_into()?, workers.len().try_into()?)?;
    bed.ok(
        1,
        "service create -d --name web --route shop.test,port=8080 web:v1",
    )?;
    let line = pebble.update() + " --acme-check-dns=false";
    std::thread::scope(|scope| {
        // The command waits for the registration, and the leader dies of that.
        scope.spawn(|| bed.types(1, &line));
        STEPS.iter().enumerate().try_for_each(|(done, step)| {
            until(step, PATIENCE, || Ok(is(managers.iter().any(Host::died), true)))?;
            restart(managers, &STEPS[done + 1..])
        })
    })?;
    pebble.verifies("root.pem", "shop.test")?;
    equal("certificates", pebble.issued()?, 1)
}

/// The cluster signs until the authority does: by TLS-ALPN-01 if port 80 is closed, and by DNS-01 for a wildcard.
pub(crate) fn certificates_come_by_each_method_and_are_renewed(bed: &Bed) -> Outcome {
    let pebble = Pebble::start(bed, 81, 12)?;
    let dir = pebble.dir.display();
    let fails = |part: &str| {
        let events = || bed.ok(1, "events --since 10m --until 0s --filter type=certificate");
        until(part, PATIENCE, || {
            Ok(contains(&events()?, part).map_err(|failed| text_of(&failed)))
        })
    };
    bed.ok(
        1,
        "service create -d --name web --route shop.invalid,port=8080 web:v1",
    )?;
    fails("create")?;
    fs::write(pebble.dir.join("cluster.pem"), bed.ok(1, "route ca")?)?;
    pebble.verifies("cluster.pem", "shop.invalid")?;

    let untrusted = bed.types(
        1,
        &format!("swarm update --acme https://{}:14000/dir", pebble.address),
    )?;
    contains(&untrusted.all(), "--acme-ca-cert")?;
    bed.refused(
        1,
        &format!("swarm update --acme-ca-cert {dir}/config.json"),
        "no certificate",
    )?;
    bed.ok(1, &pebble.update())?;
    fails("--acme-check-dns=false")?;
    bed.ok(1, "swarm update --acme-check-dns=false")?;
    fails("HTTP-01 failed")?;
    pebble.verifies("cluster.pem", "shop.invalid")?;
    bed.ok(1, "route renew shop.invalid")?;
    pebble.verifies("root.pem", "shop.invalid")?;

    let script = format!(
        r#"[ $ACME_ACTION = present ] && path=set-txt || path=clear-txt
        wget -qO- --post-data "{{\"host\":\"$ACME_NAME.\",\"value\":\"$ACME_VALUE\"}}" http://{}:8055/$path"#,
        pebble.address
    );
    let wildcard = "service update -d --route-add *.apps.test,port=8080 web";
    bed.refused(1, wildcard, "--acme-dns-job")?;
    bed.ok(
        1,
        &format!("service create -d --name dns --replicas 0 web:v1 sh -c '{script}'"),
    )?;
    bed.ok(1, "swarm update --acme-dns-job dns")?;
    bed.ok(1, wildcard)?;
    pebble.verifies("root.pem", "one.apps.test")?;
    pebble.eventually("grep -q 'Removed DNS-01 TXT challenge for Host \"_acme-challenge.apps.test' log")?;
    let renewed = || {
        Ok(is(
            bed.host(1)
                .whole_log()
                .matches("got a certificate for shop.invalid")
                .count()
                > 1,
            true,
        ))
    };
    until("the certificate is renewed", PATIENCE, renewed)?;
    pebble.verifies("root.pem", "shop.invalid")
}

/// No service has a route, so the proxy runs only for the challenge.
pub(crate) fn the_port_for_users_gets_its_certificate(bed: &Bed) -> Outcome {
    let pebble = Pebble::start(bed, 80, 3600)?;
    let address = bed.host(1).address();
    let verifies = |root: &str| {
        pebble.eventually(&format!(
            "curl -sSf -m 10 --cacert {root} --connect-to ::{address}: https://prod.test:2378/login"
        ))
    };
    bed.ok(1, "swarm update --api-host prod.test")?;
    until("the cluster has an authority", PATIENCE, || {
        Ok(is(bed.types(1, "route ca")?.ok(), true))
    })?;
    fs::write(pebble.dir.join("cluster.pem"), bed.ok(1, "route ca")?)?;
    verifies("cluster.pem")?;
    bed.ok(1, &(pebble.update() + " --acme-check-dns=false"))?;
    verifies("root.pem")
}
