//! People and pipelines log in at a real provider of OpenID Connect: PyPI's `oidc-provider-mock`, outside of the cluster.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use libtest_mimic::Failed;
use serde_json::{Value, json};

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, fail, text_of, until};
use crate::clean_env;

pub(crate) const SCENARIO: &str = "people and pipelines log in by OpenID Connect";

/// Serves the provider with TLS. It checks the secret and the redirect URL of a registered client.
const PROVIDER: &str = "import uvicorn, oidc_provider_mock as mock; uvicorn.run(mock.app(), \
    interface='wsgi', host='0.0.0.0', port=9400, ssl_keyfile='key.pem', ssl_certfile='issuer.pem')";

/// The folder into which `tests/run` installs the provider.
pub(crate) fn packages() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/python-oidc")
}

/// A program that ends with the scenario.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A machine outside of the cluster, with the provider, a browser and the command line.
struct Laptop<'a> {
    bed: &'a Bed,
    dir: PathBuf,
    issuer: String,
    /// URL of the port for users, at a manager that is not the leader.
    url: String,
}

impl Laptop<'_> {
    fn command(&self, line: &str) -> Result<Command, Failed> {
        let words = shlex::split(line).ok_or("a quote is not closed")?;
        let mut command = clean_env::command(if words[0] == "rswarm" {
            env!("CARGO_BIN_EXE_rswarm")
        } else {
            &words[0]
        });
        command
            .args(&words[1..])
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command.env("HOME", &self.dir).env("PYTHONPATH", packages());
        Ok(command)
    }

    fn spawn(&self, command: &mut Command) -> Result<Background, Failed> {
        Ok(Background(hosts::inside(&self.bed.hosts.outside(), || {
            command.spawn()
        })??))
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn ok(&self, line: &str) -> Result<String, Failed> {
        let mut command = self.command(line)?;
        let said = hosts::inside(&self.bed.hosts.outside(), || command.output())??;
        match said.status.success() {
            true => Ok(String::from_utf8(said.stdout)?),
            false => fail(format!(
                "`{line:.200}` failed: {}",
                String::from_utf8_lossy(&said.stderr)
            )),
        }
    }

    fn refused(&self, line: &str, part: &str) -> Outcome {
        match self.ok(line) {
            Ok(out) => fail(format!("`{line}` was to be refused with \"{part}\":\n{out}")),
            Err(failed) => contains(&text_of(&failed), part),
        }
    }

    fn eventually(&self, line: &str) -> Outcome {
        until(line, PATIENCE, || {
            Ok(self.ok(line).map(drop).map_err(|failed| text_of(&failed)))
        })
        .map(drop)
    }

    /// A request of the browser whose cookies are in the file `jar`.
    fn browse(&self, jar: &str, rest: &str) -> Result<String, Failed> {
        self.ok(&format!(
            "curl -sS -m 30 --cacert roots.pem -b {jar} -c {jar} {rest}"
        ))
    }

    fn redirect(&self, jar: &str, rest: &str) -> Result<String, Failed> {
        self.browse(jar, &format!("-o /dev/null -w %{{redirect_url}} {rest}"))
    }

    fn send_json(&self, method: &str, path: &str, body: &Value) -> Result<String, Failed> {
        fs::write(self.dir.join("body"), body.to_string())?;
        self.browse(
            "setup",
            &format!(
                "-f -X {method} -H Content-Type:application/json -d @body {}{path}",
                self.issuer
            ),
        )
    }

    /// Logs in at the provider as `user`. Returns the URL with which the browser comes back.
    fn visit_provider(&self, user: &str) -> Result<String, Failed> {
        let page = self.redirect(user, &format!("{}/login/start?provider=corp", self.url))?;
        contains(&page, "code_challenge_method=S256")?;
        self.redirect(user, &format!("-d sub={user} {page}"))
    }

    /// Writes an identity token of the user `job` for this audience to the file `jwt`.
    fn write_id_token(&self, audience: &str) -> Outcome {
        let (issuer, client) = (
            &self.issuer,
            format!("client_id={audience}&redirect_uri=https://ci.invalid/"),
        );
        let back = self.redirect(
            "job",
            &format!("-d sub=job {issuer}/oauth2/authorize?response_type=code&scope=openid&{client}"),
        )?;
        let (_, code) = back.split_once('?').ok_or("the provider gave no code")?;
        let answer = self.browse(
            "job",
            &format!(
                "-d grant_type=authorization_code&client_secret=s&{client}&{code} {issuer}/oauth2/token"
            ),
        )?;
        let token = serde_json::from_str::<Value>(&answer)?["id_token"]
            .as_str()
            .map(str::to_owned);
        Ok(fs::write(self.dir.join("jwt"), token.ok_or(answer)?)?)
    }
}

/// Starts the provider, and makes it the issuer `corp` for people and `ci` for pipelines.
fn set_up(bed: &Bed, manager: u8) -> Result<(Laptop<'_>, Background), Failed> {
    let host = bed.host(manager).address();
    let ([a, b, c, _], dir) = (host.octets(), bed.hosts.dir().join("laptop"));
    let address = Ipv4Addr::new(a, b, c, 200);
    let (issuer, url) = (format!("https://{address}:9400"), format!("https://{host}:2378"));
    fs::create_dir_all(&dir)?;
    let laptop = Laptop {
        bed,
        dir: dir.clone(),
        issuer: issuer.clone(),
        url: url.clone(),
    };
    laptop.ok(&format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out issuer.pem -subj /CN=issuer \
         -addext subjectAltName=IP:{address} -addext basicConstraints=critical,CA:FALSE"
    ))?;
    let mut command = laptop.command(&format!("python3 -c \"{PROVIDER}\""))?;
    let provider = laptop.spawn(command.stdout(Stdio::null()))?;
    bed.ok(manager, &format!("swarm update --api-host {host}"))?;
    until("the cluster has an authority", PATIENCE, || {
        let said = bed.types(manager, "route ca")?;
        fs::write(
            dir.join("roots.pem"),
            fs::read_to_string(dir.join("issuer.pem"))? + &said.out,
        )?;
        Ok(if said.ok() { Ok(()) } else { Err(said.err) })
    })?;
    laptop.eventually(&format!(
        "curl -sSf --fail-early --cacert roots.pem {issuer}/jwks {url}/login"
    ))?;

    let client = laptop.send_json(
        "POST",
        "/oauth2/clients",
        &json!({"redirect_uris": [format!("{url}/login/callback")]}),
    )?;
    let (client, dir) = (serde_json::from_str::<Value>(&client)?, dir.display());
    fs::write(
        laptop.dir.join("secret"),
        client["client_secret"].as_str().unwrap_or_default(),
    )?;
    bed.refused(manager, &format!("issuer add ci --url {issuer}"), "certificate")?;
    let add = format!("issuer add --url {issuer} --ca-cert {dir}/issuer.pem");
    bed.ok(manager, &format!("{add} ci"))?;
    let added = bed.types(
        manager,
        &format!(
            "{add} corp --client-id {} --client-secret-file {dir}/secret",
            client["client_id"]
        ),
    )?;
    contains(&added.err, &format!("{url}/login/callback"))?;
    Ok((laptop, provider))
}

fn a_person_logs_in(laptop: &Laptop<'_>) -> Outcome {
    let url = &laptop.url;
    let groups: Vec<String> = (1..1000)
        .map(|n| format!("team-{n}"))
        .chain(["shop".into()])
        .collect();
    laptop.send_json(
        "PUT",
        "/users/ann",
        &json!({"email": "ann@example.com", "email_verified": true, "groups": groups}),
    )?;
    laptop.send_json(
        "PUT",
        "/users/bob",
        &json!({"preferred_username": "<b>ann@example.com"}),
    )?;
    let page = laptop.browse("bob", &laptop.visit_provider("bob")?)?;
    contains(&page, "rswarm grant add ROLE:STACK --issuer corp --claim sub=bob")?;

    let back = laptop.visit_provider("ann")?;
    laptop.visit_provider("bob")?;
    contains(&laptop.browse("bob", &back)?, "does not belong to the login")?;
    laptop.browse("ann", &back)?;
    contains(
        &laptop.browse("ann", &format!("{url}/services"))?,
        "corp:ann@example.com",
    )?;

    let mut login = laptop.spawn(
        laptop
            .command(&format!("rswarm auth login {url} --ca-file roots.pem"))?
            .stderr(Stdio::piped()),
    )?;
    let mut lines = BufReader::new(login.0.stderr.take().ok_or("no pipe")?).lines();
    let line = lines.next().ok_or("auth login showed no code")??;
    contains(&line, &format!("{url}/login/device"))?;
    let code = line.rsplit(' ').next().unwrap_or_default().to_lowercase();
    laptop.browse(
        "ann",
        &format!("-f -H Origin:{url} -d code={code} {url}/login/device"),
    )?;
    until("the command line is logged in", PATIENCE, || {
        Ok(login.0.try_wait()?.map(drop).ok_or_else(|| "it waits".to_owned()))
    })?;
    contains(&laptop.ok("rswarm auth status")?, "operate:shop")
}

pub(crate) fn people_and_pipelines_log_in(bed: &Bed) -> Outcome {
    // No container runs, so the hosts need no images.
    let manager = 2;
    bed.ok(1, "swarm init")?;
    bed.join(manager, bed.ok(1, "swarm join-token -q manager")?.trim())?;
    bed.settled(2, 0)?;
    let (laptop, provider) = set_up(bed, manager)?;
    bed.ok(
        manager,
        "grant add operate:shop --issuer corp --claim groups=shop",
    )?;
    let grant = bed.ok(
        manager,
        "grant add deploy:shop --issuer ci --claim project_id=4711",
    )?;
    laptop.send_json("PUT", "/users/job", &json!({"project_id": 4711}))?;
    a_person_logs_in(&laptop)?;

    let login = format!(
        "rswarm auth login {} --ca-file roots.pem --id-token-file jwt",
        laptop.url
    );
    laptop.write_id_token("https://other.example.com")?;
    laptop.refused(&login, "is for the audience")?;
    laptop.write_id_token(&laptop.url)?;
    laptop.ok(&login)?;
    contains(&laptop.ok("rswarm auth status")?, "deploy:shop")?;
    let audit = bed.ok(manager, "audit --format json")?;
    [
        "no grant matches corp:_b_ann@example.com#",
        "is for the audience",
        "ci:job",
    ]
    .iter()
    .try_for_each(|part| contains(&audit, part))?;

    // The next leader knows that the identity token is spent, and finishes a login that has begun.
    let back = laptop.visit_provider("bob")?;
    bed.ok(manager, "node demote h1")?;
    bed.settled_as(manager, &["h2"], 1)?;
    bed.ok(manager, "grant add read:shop --issuer corp --claim sub=bob")?;
    laptop.refused(&login, "works only once")?;
    laptop.browse("bob", &back)?;
    bed.ok(manager, &format!("grant rm {}", grant.trim()))?;
    laptop.refused("rswarm service ls", "were removed")?;

    drop(provider);
    let services = format!("-f {}/services", laptop.url);
    contains(&laptop.browse("bob", &services)?, "corp:_b_ann@example.com#")?;
    bed.ok(manager, "issuer rm corp ci")?;
    equal(
        "tokens and grants",
        bed.ok(manager, "token ls -q")? + &bed.ok(manager, "grant ls -q")?,
        String::new(),
    )
}
